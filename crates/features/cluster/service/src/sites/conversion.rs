//! Looks for data that cannot merge, before a strong namespace gets sites.
//!
//! This is no guarantee: clients write meanwhile, and the search is bounded. What it misses becomes the site's `obstacle`.

use api::{Error, ErrorCode};
use futures_util::future::try_join_all;
use host::control::namespaces::catch_up;
use host::{Json, Node, clock};
use serde::{Deserialize, Serialize};
use state::records::{self, Kind, Record, Type};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use stdx::ShardId;
use storage::View;

/// Asks a shard's leader to [`inspect`] it.
pub static CALL: Json<u32, Option<Contents>> = Json::new("site-conversion");
/// The search ends after this time, well before a client gives up.
const SEARCH_TIME: Duration = Duration::from_secs(20);

/// The first thing in a shard that cannot merge.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Contents {
    Mergeable,
    List,
    Stream,
    FieldTtl,
}

/// Refuses a namespace that holds such data. The error names no key, since an operator may lack the right to read it.
pub async fn check(node: &Node, name: &str) -> Result<(), Error> {
    let (map, table) = (catch_up(node).await, node.shared.table());
    let strong = map.namespace(name).filter(|(_, it)| it.layout.is_redis() && it.sites.is_none() && !it.is_built_in());
    // The command itself is refused for any other.
    let Some((id, _)) = strong else { return Ok(()) };
    let checks = table.shards_of(id).map(|shard| async move {
        let contents = async { node.calls.call_node(shard.leader()?, &CALL, &shard.id.0, 2 * SEARCH_TIME).await? };
        let unknown = || Error::new(ErrorCode::Unavailable, format!("the leader of {} does not answer", shard.id));
        let (what, remedy) = match contents.await.ok_or_else(unknown)? {
            Contents::Mergeable => return Ok(()),
            Contents::List => ("lists", "delete or move them; `SCAN 0 TYPE list` finds them in each database"),
            Contents::Stream => ("streams", "delete or move them; `SCAN 0 TYPE stream` finds them in each database"),
            Contents::FieldTtl => ("hash fields with a TTL", "remove the TTLs with HPERSIST"),
        };
        Err(Error::new(
            ErrorCode::Conflict,
            format!("namespace {name} holds {what}, which sites cannot merge: {remedy}"),
        ))
    });
    try_join_all(Vec::from_iter(checks)).await.map(drop)
}

/// Searches this node's replica; `None` if it has none that can be read. Blocks on the disk.
pub fn inspect(node: &Node, shard: u32) -> Option<Contents> {
    let shard = node.shared.table().shards.get(&ShardId(shard))?.clone();
    let (view, slots) = (shard.local.as_ref()?.replica.long_read_view(), shard.extent().slots);
    // Flushed databases and slots that a split gave away are deleted in the background.
    let is_live = |key: &[u8]| {
        let is_flushed = |keyspace| matches!(view.get(&records::garbage_keyspace(keyspace)), Ok(Some(_)));
        records::slot_of_record(key).is_some_and(|slot| (slots.start..=slots.end).contains(&slot.0))
            && !records::keyspace_of_record(key).is_some_and(is_flushed)
    };
    let (started, now_ms, mut found) = (Instant::now(), clock::wall().0, Contents::Mergeable);
    let visit: storage::Visit<'_> = &mut |key, value| {
        let record = Record::decode(value).ok().filter(|record| !record.expired(now_ms));
        found = match record.map(|record| (record.head.kind, record.head.fields)) {
            Some((Type::List, _)) if is_live(key) => Contents::List,
            Some((Type::Stream, _)) if is_live(key) => Contents::Stream,
            Some((_, Some(_))) if is_live(key) => Contents::FieldTtl,
            _ if started.elapsed() < SEARCH_TIME => return ControlFlow::Continue(()),
            _ => Contents::Mergeable,
        };
        ControlFlow::Break(())
    };
    view.scan(&[Kind::Meta as u8], &[Kind::Meta as u8 + 1], visit).ok()?;
    Some(found)
}
