//! Compares a drill's shards with those that were backed up.

use super::{ask, invalid, running};
use api::{CompareDrill, ComparedPage, Error, ErrorCode, Opaque};
use bytes::Bytes;
use cluster::{Refusal, RestoreMessage, RestorePurpose, RestoreStep};
use command::Reply;
use host::Node;
use host::control::namespaces::catch_up;
use state::restore::DigestPage;
use std::collections::BTreeSet;
use stdx::ShardId;

pub(super) async fn compare(node: &Node, id: u32, request: CompareDrill) -> Result<ComparedPage, Error> {
    let CompareDrill { copy, original, from } = request;
    let map = catch_up(node).await;
    let is_drill = running(&map, id)?.purpose == RestorePurpose::Drill;
    if !is_drill || map.shards.get(&copy).is_none_or(|shard| shard.restore != Some(id)) {
        return Err(invalid(format!("`copy`: drill {id} has no shard {copy}")));
    }
    if original == ShardId::SYSTEM.0 || !map.shards.contains_key(&original) {
        return Err((&Refusal::NoShard(original)).into());
    }
    let from = Bytes::from(from.0);
    let (copy, original) = tokio::try_join!(page(node, copy, &from), page(node, original, &from))?;
    let next = copy.next.iter().chain(&original.next).min();
    let keys = copy.hashes.keys().chain(original.hashes.keys());
    let keys: BTreeSet<&Bytes> = keys.filter(|key| next.is_none_or(|next| *key < next)).collect();
    let different = keys.iter().filter(|key| copy.hashes.get(**key) != original.hashes.get(**key));
    let different: Vec<_> = different.map(|key| Opaque(key.to_vec())).collect();
    let (equal, next) = ((keys.len() - different.len()) as u64, next.map(|key| Opaque(key.to_vec())));
    Ok(ComparedPage { equal, different, index: original.index, next })
}

async fn page(node: &Node, shard: u32, from: &Bytes) -> Result<DigestPage, Error> {
    let malformed = || Error::new(ErrorCode::Internal, format!("the hashes of shard {shard} do not decode"));
    match ask(node, ShardId(shard), RestoreMessage { step: RestoreStep::Digest, payload: from.clone() }).await? {
        Reply::Bulk(page) => DigestPage::decode(page).map_err(|_| malformed()),
        _ => Err(malformed()),
    }
}
