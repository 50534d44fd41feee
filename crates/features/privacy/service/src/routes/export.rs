//! Pages of a subject's data, shard by shard. Each key is read linearizably, but the export is no snapshot.

use super::values::{self, Values};
use super::{ask_shard, audit_start, choose_namespace, current_map, identify, invalid, policy, serves, targets_in};
use api::{Error, ErrorCode, ExportSubject, SubjectListing, SubjectPage};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use cluster::ClusterMap;
use host::Node;
use host::admin::Scope;
use privacy::{Action, Binary, Found, Target};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A page ends after the key with which it reaches this size.
const PAGE_BYTES: usize = 4 << 20;
/// It also ends after this time, well before a client gives up.
const PAGE_TIME: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Cursor {
    shard: u32,
    slots: (u16, u16),
    from: Option<Binary>,
    /// The version of the namespace's list of sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sites: Option<u32>,
}

impl Cursor {
    fn encode(map: &ClusterMap, target: &Target, from: Option<Binary>) -> String {
        let json = serde_json::to_vec(&Cursor {
            shard: target.shard,
            slots: target.slots,
            from,
            sites: sites_version(map, target),
        });
        BASE64_URL_SAFE_NO_PAD.encode(json.expect("numbers and strings have a JSON form"))
    }

    /// The target at which the export goes on, and the position in it.
    fn locate(map: &ClusterMap, text: &str, targets: &[Target]) -> Result<(usize, Option<Binary>), Error> {
        let cursor = BASE64_URL_SAFE_NO_PAD.decode(text).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let Cursor { shard, slots, from, sites } = cursor.ok_or_else(|| invalid("the cursor is malformed"))?;
        let at = targets
            .iter()
            .position(|target| (target.shard, target.slots) == (shard, slots) && sites_version(map, target) == sites);
        let why = "a shard was split, merged or deleted during the export, or a site has changed; begin it again";
        Ok((at.ok_or_else(|| Error::new(ErrorCode::Conflict, why))?, from))
    }
}

fn sites_version(map: &ClusterMap, target: &Target) -> Option<u32> {
    Some(map.sites(map.shards.get(&target.shard)?.namespace)?.version)
}

pub async fn page(node: &Arc<Node>, scope: &Scope, request: ExportSubject) -> Result<SubjectPage, Error> {
    identify(node, &request.subject).await?;
    collect(node, scope, request, Values::Included).await
}

pub async fn listing(node: &Arc<Node>, scope: &Scope, request: ExportSubject) -> Result<SubjectListing, Error> {
    let (pseudonym, namespace) = (identify(node, &request.subject).await?, request.namespace.clone());
    let SubjectPage { items, next } = collect(node, scope, request, Values::Omitted).await?;
    let mut holds = policy::get(node, scope).holds;
    holds.retain(|hold| {
        hold.pseudonym == pseudonym && (hold.namespace.is_none() || namespace.is_none() || hold.namespace == namespace)
    });
    Ok(SubjectListing { items, next, holds })
}

async fn collect(
    node: &Arc<Node>,
    scope: &Scope,
    request: ExportSubject,
    values: Values,
) -> Result<SubjectPage, Error> {
    let (ExportSubject { subject, namespace, cursor }, map) = (request, current_map(node).await?);
    let mut targets = targets_in(&map, choose_namespace(node, &map, scope, namespace)?.as_deref());
    // A key is listed by the last site that has it, which should be a serving one.
    targets.sort_by_cached_key(|target| (target.namespace.clone(), serves(&map, target)));
    let (mut at, mut from) = cursor.map_or(Ok((0, None)), |text| Cursor::locate(&map, &text, &targets))?;
    audit_start(node).await?;
    let (mut items, mut bytes, deadline) = (Vec::new(), 0, Instant::now() + PAGE_TIME);
    let mut has_advanced = false;
    let is_full = |bytes| bytes >= PAGE_BYTES || Instant::now() >= deadline;
    while let Some(target) = targets.get(at).filter(|_| !is_full(bytes)) {
        let answer = ask_shard(node, target, &subject, Action::Find(from)).await?;
        from = answer.next;
        for (position, found) in answer.found {
            if has_advanced && is_full(bytes) {
                from = Some(position);
                break;
            }
            has_advanced = true;
            if is_in_later_site(node, target, &targets[at + 1..], &found).await? {
                continue;
            }
            if let Some((item, size)) = values::read(node, target, found, values).await? {
                items.push(item);
                bytes += size;
            }
        }
        at += usize::from(from.is_none());
    }
    Ok(SubjectPage { items, next: targets.get(at).map(|target| Cursor::encode(&map, target, from)) })
}

/// Whether a site that is yet to be listed has the key too. One that is listed already may have got it only since.
async fn is_in_later_site(node: &Node, target: &Target, later: &[Target], found: &Found) -> Result<bool, Error> {
    let (Some(_), Found::Redis { db, key, .. }) = (&target.site, found) else { return Ok(false) };
    let slot = command::slot_of(&key.0).0;
    for other in later {
        let is_owner = other.namespace == target.namespace && (other.slots.0..=other.slots.1).contains(&slot);
        if is_owner && values::exists(node, other, *db, &key.0).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
