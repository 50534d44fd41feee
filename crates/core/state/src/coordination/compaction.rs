//! Compaction. A request sets the compacted revision at once. Older history is then deleted in steps, each with a cost
//! proportional to the records that it deletes.

use super::keyspace::Keyspace;
use super::revision::size;
use super::{header, refuse};
use crate::records::coordination::{Change, HEAD_KEY, deleted_key, former_key, revision_key, revision_of};
use crate::records::damaged;
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::{CompactionRequest, CompactionResponse};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use storage::EngineError;

/// A key counts as one more record for every so many bytes, which bounds a step in bytes.
const KEY_BYTES: usize = 256;

/// Sets the compacted revision: earlier revisions become unreadable.
pub(crate) fn compact(staging: &mut Staging<'_>, request: &CompactionRequest) -> Outcome<CompactionResponse> {
    let mut head = Keyspace::open(staging)?.head;
    match request.revision {
        revision if revision <= head.compacted => return refuse(Error::Compacted),
        revision if revision > head.revision => return refuse(Error::FutureRevision),
        revision => head.compacted = revision,
    }
    staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    Ok(CompactionResponse { header: header(head.revision) })
}

/// Deletes about `max` records of compacted history. Returns whether more are left.
///
/// A revision's changes name the versions that they replaced, so no search is needed. The changes of the compacted
/// revision itself stay, because watchers may start there. So do the versions that it wrote and deleted again, until
/// the next compaction.
pub(crate) fn collect(staging: &mut Staging<'_>, max: usize) -> Result<bool, EngineError> {
    let mut head = Keyspace::open(staging)?.head;
    let mut deleted = 0;
    let mut transient_keys = transient_keys(staging, head.collected)?;
    while head.collected < head.compacted && deleted < max {
        let (revision, record) = revision_after(staging, head.collected)?;
        let changes = Change::decode_all(&record)?;
        transient_keys.drain(..).for_each(|key| staging.delete(former_key(&key, head.collected)));
        let written: BTreeSet<Bytes> = changes.iter().filter(|c| !c.deleted).map(|c| c.key.clone()).collect();
        for Change { key, deleted: gone, replaced, freed } in changes {
            if replaced == revision {
                transient_keys.push(key.clone());
            } else if replaced != 0 {
                staging.delete(former_key(&key, replaced));
            }
            if gone {
                // If a transaction wrote the key again, this record belongs to the new version.
                if !written.contains(&key) {
                    staging.delete(former_key(&key, revision));
                }
                let at = deleted_key(&key);
                // A later deletion of the same key may have overwritten the record.
                if staging.get(&at)?.as_deref() == Some(&revision.to_be_bytes()) {
                    staging.delete(at);
                }
            }
            head.bytes = head.bytes.saturating_sub(freed);
            deleted += 3 + key.len() / KEY_BYTES;
        }
        let before = revision_key(head.collected);
        head.bytes = head.bytes.saturating_sub(size(&before, &record));
        staging.delete(Bytes::copy_from_slice(&before));
        (head.collected, deleted) = (revision, deleted + 1);
    }
    if deleted > 0 {
        staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    }
    Ok(head.collected < head.compacted)
}

/// The next revision and its record. A restore skips revisions, and marks the end of the gap with one that has no changes.
fn revision_after(staging: &Staging<'_>, revision: i64) -> Result<(i64, Bytes), EngineError> {
    let next = revision_key(revision + 1);
    let mut found = staging.get(&next)?.map(|record| (revision + 1, record));
    if found.is_none() {
        staging.scan(&next, &revision_key(i64::MAX), &mut |key, record| {
            found = revision_of(key).filter(|_| record.is_empty()).map(|marker| (marker, Bytes::new()));
            ControlFlow::Break(())
        })?;
    }
    found.ok_or_else(|| damaged("a revision that was not compacted is missing"))
}

/// The keys that a revision wrote and deleted again.
fn transient_keys(staging: &Staging<'_>, revision: i64) -> Result<Vec<Bytes>, EngineError> {
    let Some(record) = staging.get(&revision_key(revision))? else { return Ok(Vec::new()) };
    let changes = Change::decode_all(&record)?;
    Ok(changes.into_iter().filter(|change| change.replaced == revision).map(|change| change.key).collect())
}
