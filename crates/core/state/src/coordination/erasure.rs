//! Reads, deletions and compactions on behalf of privacy rules. They are not subject to the keyspace's users or quota.

use super::keyspace::Keyspace;
use super::revision::Revision;
use crate::records::coordination::{Change, HEAD_KEY, deleted_key, revision_key};
use crate::staging::{Staging, decode_number};
use bytes::Bytes;
use storage::{EngineError, View};

/// The present value of a key.
///
/// # Errors
/// When the engine cannot read.
pub fn value_of(view: &dyn View, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
    Ok(Keyspace::open(view)?.get(key)?.map(|stored| stored.value))
}

/// Deletes keys in one revision, and returns how many existed.
pub(crate) fn delete_keys<'k>(
    staging: &mut Staging<'_>,
    keys: impl Iterator<Item = &'k Bytes>,
) -> Result<u64, EngineError> {
    let (mut revision, mut deleted) = (Revision::begin(staging)?, 0);
    for key in keys {
        if let Some(before) = revision.present(key)? {
            revision.delete(key, &before)?;
            deleted += 1;
        }
    }
    revision.commit();
    Ok(deleted)
}

/// The revision of a key's last deletion, unless compaction has removed its record.
pub(crate) fn deleted_in(staging: &Staging<'_>, key: &[u8]) -> Result<Option<i64>, EngineError> {
    staging.get(&deleted_key(key))?.map(|value| decode_number(&value).map(u64::cast_signed)).transpose()
}

/// The oldest revision whose changes are stored, and their keys.
pub(crate) fn oldest_changes(staging: &Staging<'_>) -> Result<(i64, Vec<Bytes>), EngineError> {
    let revision = Keyspace::open(staging)?.head.collected;
    let changes = Change::decode_all(&staging.get(&revision_key(revision))?.unwrap_or_default())?;
    Ok((revision, changes.into_iter().map(|change| change.key).collect()))
}

/// Compacts past a revision, so that none of its records stay. If it is the newest, an empty revision is added first.
pub(crate) fn compact_past(staging: &mut Staging<'_>, revision: i64) -> Result<(), EngineError> {
    let mut head = Keyspace::open(staging)?.head;
    if revision > head.revision {
        return Err(EngineError::Damaged(format!(
            "a record has the revision {revision}, beyond the head's {}",
            head.revision
        )));
    }
    if head.revision == revision {
        head.revision += 1;
        let marker = Bytes::copy_from_slice(&revision_key(head.revision));
        head.bytes += marker.len() as u64;
        staging.put(marker, Bytes::new());
    }
    head.compacted = head.compacted.max(revision + 1);
    staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    Ok(())
}
