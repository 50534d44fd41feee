//! Compares the sites of one namespace by digests of their visible data.
//!
//! Invariant: sites are said to differ only if every shard's feed was settled and acknowledged by all peers, and was at the same
//! position before the first digest and after the last.

use crate::recovery::probe_leader;
use api::SiteComparison::{self, Busy, Differed, Equal, Incomplete};
use cluster::NamespaceId;
use command::SlotRange;
use futures_util::future::{join_all, try_join_all};
use host::{Json, Node, clock, tasks};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// Asks a shard's leader for its position.
static POSITION: Json<u32, Outcome<Position>> = Json::new("site-position");
/// Asks it for the digest at that position.
static DIGEST: Json<Position, Outcome<u64>> = Json::new("site-digest");
/// A process reads one shard at a time.
static SCANS: Semaphore = Semaphore::const_new(1);

/// How long the sites get to catch up: several exchanges of reports.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POSITION_TIMEOUT: Duration = Duration::from_secs(5);
/// Enough for the largest shard. The loss of a leader is noticed sooner, by its position.
const DIGEST_TIMEOUT: Duration = Duration::from_hours(1);

/// The error is `Busy` or `Incomplete`.
type Outcome<T> = Result<T, SiteComparison>;

/// The end of a feed that is settled, and that all other sites have acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    site: NamespaceId,
    shard: u32,
    leader: u64,
    term: u64,
    /// The version of its list of sites.
    version: u32,
    slots: (u16, u16),
    last: u64,
}

pub fn start(node: &Arc<Node>) {
    node.calls.serve_call(node, &POSITION, async |node, _, shard| {
        // A deposed leader would report an old position.
        probe_leader(&node, shard).await.map_err(|_| Incomplete)?;
        own_position(&node, shard)
    });
    node.calls.serve_call(node, &DIGEST, async |node, _, position| {
        let permit = SCANS.acquire().await;
        tasks::blocking(move || {
            let _permit = permit;
            own_digest(&node, position)
        })
        .await
    });
}

/// Waits a little for the sites to catch up, and compares them.
pub async fn compare(node: &Node, namespace: NamespaceId, name: &str) -> SiteComparison {
    let deadline = Instant::now() + CATCH_UP_TIME;
    loop {
        match stable_digests(node, namespace).await {
            Ok(digests) if digests.values().min() == digests.values().max() => return Equal,
            Ok(digests) => {
                tracing::error!("the sites of namespace {name} differ; their digests by site ID are {digests:?}");
                return Differed;
            }
            Err(obstacle) if Instant::now() >= deadline => return obstacle,
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// The digest of each site, if nothing changes meanwhile.
async fn stable_digests(node: &Node, namespace: NamespaceId) -> Outcome<BTreeMap<NamespaceId, u64>> {
    let before = positions(node, namespace).await?;
    let reads = Vec::from_iter(before.iter().map(|position| async move {
        node.calls.call_node(NodeId(position.leader), &DIGEST, position, DIGEST_TIMEOUT).await.ok_or(Incomplete)?
    }));
    let mut reads = std::pin::pin!(try_join_all(reads));
    loop {
        let finished = tokio::time::timeout(POLL_INTERVAL, &mut reads).await;
        if positions(node, namespace).await? != before {
            return Err(Busy);
        }
        let Ok(digests) = finished else { continue };
        let mut sums = BTreeMap::new();
        for (position, digest) in before.iter().zip(digests?) {
            sums.entry(position.site).and_modify(|sum| *sum = digest.wrapping_add(*sum)).or_insert(digest);
        }
        return Ok(sums);
    }
}

/// The positions of all shards of the attached sites.
async fn positions(node: &Node, namespace: NamespaceId) -> Outcome<Vec<Position>> {
    let table = node.shared.table();
    let sites = table.map.sites(namespace).ok_or(Incomplete)?;
    let calls = Vec::from_iter(sites.attached().flat_map(|(site, _)| table.shards_of(site)).map(|shard| async move {
        let leader = shard.leader().ok_or(Incomplete)?;
        node.calls.call_node(leader, &POSITION, &shard.id.0, POSITION_TIMEOUT).await.ok_or(Incomplete)?
    }));
    let answers = join_all(calls).await;
    // An absent site makes the others look busy.
    if answers.contains(&Err(Incomplete)) {
        return Err(Incomplete);
    }
    let mut positions = answers.into_iter().collect::<Outcome<Vec<_>>>()?;
    positions.sort_by_key(|position| (position.site, position.slots));
    let is_whole = sites.attached().all(|(site, _)| has_each_slot_once(&positions, site));
    if is_whole && positions.iter().all(|position| position.version == sites.version) {
        Ok(positions)
    } else {
        Err(Busy)
    }
}

/// False during a split. The positions are sorted.
fn has_each_slot_once(positions: &[Position], site: NamespaceId) -> bool {
    let mut ranges = positions.iter().filter(|position| position.site == site).map(|position| position.slots);
    ranges.try_fold(0, |next, (start, end)| (start == next).then_some(end + 1)) == Some(SlotRange::ALL.end + 1)
}

fn own_position(node: &Node, shard: u32) -> Outcome<Position> {
    let handle = node.shared.table().shards.get(&ShardId(shard)).cloned();
    let handle = handle.filter(|it| it.leader() == Some(node.id) && !it.is_quarantined()).ok_or(Incomplete)?;
    let status = handle.site_status.lock().clone().ok_or(Busy)?;
    let mut peers = status.peers(clock::wall().0);
    let is_acknowledged = peers.all(|peer| peer.acked == Some(status.last) && status.has_same_list(peer.site));
    if !status.is_settled || status.is_rolled_back() || !is_acknowledged {
        return Err(Busy);
    }
    let state::sites::Membership { site, version, slots, .. } = *status.membership();
    let slots = (slots.start as u16, slots.end as u16);
    Ok(Position { site, shard, leader: node.id.0, term: handle.term(), version, slots, last: status.last })
}

/// Blocks on the disk.
fn own_digest(node: &Node, Position { shard, slots: (start, end), last, .. }: Position) -> Outcome<u64> {
    let handle = node.shared.table().shards.get(&ShardId(shard)).cloned().ok_or(Incomplete)?;
    let snapshot = handle.local.as_ref().ok_or(Incomplete)?.replica.snapshot();
    match snapshot.and_then(|snapshot| state::sites::digest(&snapshot, SlotRange { start, end }, last)) {
        Ok(digest) => digest.ok_or(Busy),
        Err(error) => {
            tracing::warn!(shard, %error, "a shard cannot be read to compare sites");
            Err(Incomplete)
        }
    }
}
