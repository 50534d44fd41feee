//! Writes keys with the revisions that they had in another store.
//!
//! A **load** writes versions from the past. It makes no events, so it first compacts all history. A **replay** continues the history
//! with the other store's revisions.
//!
//! Invariants:
//! - A load writes only after the history is deleted, since that may name the same versions.
//! - No key has a revision beyond the head's.
//! - After a replay, no watcher can start at a revision whose changes were loaded.

use super::keyspace::Keyspace;
use super::revision::Revision;
use super::write::REVISION_BYTES_MAX;
use super::{Limits, atomically, compaction, header, lease, refuse};
use crate::ctx::Ctx;
use crate::records::coordination::{Change, HEAD_KEY, Stored, lease_key, revision_key};
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use etcd::etcdserverpb::{ImportRequest, ImportResponse};
use etcd::mvccpb::event::EventType;
use etcd::mvccpb::{Event, KeyValue};
use etcd::{Error, IMPORTED_GAP_MAX};

/// The highest revision that JSON's numbers hold exactly.
const REVISION_MAX: i64 = 1 << 53;
/// About how many records of the history one load deletes.
const COLLECTED_MAX: usize = 50_000;

const MALFORMED: &str = "Polder: the revisions or leases of this import are out of range or out of order";

/// Validates a request, independently of the stored state.
fn check(request: &ImportRequest) -> Outcome<()> {
    let ImportRequest { changes, revision, after, leases } = request;
    let is_valid = |change: &Event| {
        change.kv.as_ref().is_some_and(|kv| {
            let is_version =
                (1..=kv.mod_revision).contains(&kv.create_revision) && (1..REVISION_MAX).contains(&kv.version);
            !kv.key.is_empty()
                && (after.saturating_add(1)..=*revision).contains(&kv.mod_revision)
                && (is_version || change.r#type() == EventType::Delete)
        })
    };
    let is_history = || {
        let revisions = || [*after].into_iter().chain(changes.iter().map(revision_of)).chain([*revision]);
        after < revision
            && revisions().zip(revisions().skip(1)).all(|(from, to)| (from..=from + IMPORTED_GAP_MAX).contains(&to))
    };
    let are_leases_valid = leases.iter().all(|lease| lease.id != 0 && lease.ttl <= lease::TTL_S_MAX);
    let are_in_range = (1..=REVISION_MAX).contains(revision) && (0..=REVISION_MAX).contains(after);
    if are_in_range && are_leases_valid && changes.iter().all(is_valid) && (*after == 0 || is_history()) {
        return Ok(());
    }
    crate::reply::fail(MALFORMED)
}

fn revision_of(change: &Event) -> i64 {
    change.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(super) fn import(ctx: &mut Ctx<'_>, request: &ImportRequest, limits: &Limits) -> Outcome<ImportResponse> {
    check(request)?;
    let mut new_leases = 0;
    for lease in &request.leases {
        new_leases += u64::from(ctx.get(&lease_key(lease.id))?.is_none());
    }
    if Keyspace::open(ctx.staging()?)?.head.leases + new_leases > limits.leases {
        return refuse(Error::TooManyRequests);
    }
    let is_done =
        atomically(ctx, |staging| if request.after == 0 { load(staging, request) } else { replay(staging, request) })?;
    for lease in request.leases.iter().filter(|_| is_done) {
        if ctx.get(&lease_key(lease.id))?.is_none() {
            lease::grant(ctx, lease, limits)?;
        }
    }
    Ok(ImportResponse { header: header(Keyspace::open(ctx.staging()?)?.head.revision), is_done })
}

fn load(staging: &mut Staging<'_>, request: &ImportRequest) -> Outcome<bool> {
    let mut head = Keyspace::open(staging)?.head;
    let is_marked = staging.get(&revision_key(head.revision))?.is_some_and(|changes| changes.is_empty());
    if !(is_marked && head.compacted == head.revision && head.revision == request.revision) {
        // A watcher that is up to date notices a compaction only if it has missed a revision.
        head.revision = request.revision.max(head.revision + 2);
        head.compacted = head.revision;
        let marker = Bytes::copy_from_slice(&revision_key(head.revision));
        head.bytes += marker.len() as u64;
        staging.put(marker, Bytes::new());
        staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    }
    if compaction::collect(staging, COLLECTED_MAX)? {
        return Ok(false);
    }
    let mut revision = Revision::begin(staging)?;
    for (kv, version) in request.changes.iter().filter_map(version_of) {
        revision.overwrite(&kv.key, version)?;
    }
    revision.commit_head();
    Ok(true)
}

fn replay(staging: &mut Staging<'_>, request: &ImportRequest) -> Outcome<bool> {
    let mut head = Keyspace::open(staging)?.head;
    if head.revision != request.after {
        return Ok(head.revision == request.revision && is_last_revision(staging, request)?);
    }
    let follows_load = head.compacted == head.revision;
    let mut changes = request.changes.iter().filter_map(version_of).peekable();
    for number in request.after + 1..=request.revision {
        let mut revision = Revision::begin(staging)?;
        while let Some((kv, version)) = changes.next_if(|(kv, _)| kv.mod_revision == number) {
            match (version, revision.present(&kv.key)?) {
                (Some(version), before) => revision.put_version(&kv.key, version, before.as_ref()),
                (None, Some(before)) => revision.delete(&kv.key, &before)?,
                (None, None) => {}
            }
            if revision.effects_bytes() > REVISION_BYTES_MAX {
                return refuse(Error::RequestTooLarge);
            }
        }
        revision.commit_always();
    }
    if follows_load {
        head = Keyspace::open(staging)?.head;
        head.compacted = request.after + 1;
        staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    }
    Ok(true)
}

/// Whether the keyspace's last revision is the request's, which is then a repetition.
fn is_last_revision(staging: &Staging<'_>, request: &ImportRequest) -> Outcome<bool> {
    let space = Keyspace::open(staging)?;
    let written = Change::decode_all(&staging.get(&revision_key(request.revision))?.unwrap_or_default())?;
    let mut wanted =
        request.changes.iter().filter_map(version_of).filter(|(kv, _)| kv.mod_revision == request.revision);
    for change in &written {
        let Some((kv, version)) = wanted.next() else { return Ok(false) };
        let stored = if change.deleted { None } else { space.written(&change.key, request.revision)? };
        if kv.key != change.key || version != stored {
            return Ok(false);
        }
    }
    Ok(wanted.next().is_none() && space.head.compacted <= request.after + 1)
}

/// A change's key, and its new version unless it is a deletion.
fn version_of(change: &Event) -> Option<(&KeyValue, Option<Stored>)> {
    let kv @ KeyValue { create_revision, mod_revision, version, value, lease, .. } = change.kv.as_ref()?;
    let stored = || Stored {
        modified: *mod_revision,
        created: *create_revision,
        version: *version,
        lease: *lease,
        value: value.clone(),
    };
    Some((kv, (change.r#type() == EventType::Put).then(stored)))
}
