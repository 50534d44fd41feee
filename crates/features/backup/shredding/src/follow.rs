//! Opens the log of a backup as it is written, for a standby.
//!
//! An erasure archives its deletions under the subject's key, and destroys that key a moment later. So a reader keeps superseded keys
//! in memory until it has passed the erasure. One that lacks them cannot tell what was deleted, and has to replay the whole backup.

use crate::key_store::{KeyStore, SubjectKeys};
use crate::names::{Collection, collection_of, collection_of_meta};
use crate::parcel::{self, Opened, Opener};
use crate::rebuild::incomplete_key;
use crate::redact::redact;
use backup::Error;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use stdx::WallMs;
use storage::{Batch, EngineError, Op};

/// An erasure's time is taken before its keys are stored, and uploads use the old ones meanwhile.
const SHREDDING_MS: u64 = 5_000;
/// Versions of the keys that are kept. Beyond this the oldest is dropped.
const VERSIONS_MAX: usize = 64;

/// See the module.
#[derive(Default)]
pub struct LogOpener {
    /// Oldest first.
    versions: VecDeque<(SubjectKeys, Opener)>,
}

impl LogOpener {
    /// Reads the current keys, and forgets those that no entry after `reached` needs. Returns the time of the latest erasure.
    ///
    /// # Errors
    /// The keys cannot be read.
    pub fn refresh(&mut self, store: &KeyStore, reached: WallMs) -> Result<Option<WallMs>, Error> {
        let keys = store.read()?;
        if self.versions.back().is_none_or(|(newest, _)| !newest.is_same(&keys)) {
            self.versions.push_back((keys.clone(), Opener::new(keys.clone())));
        }
        let passed = Some(WallMs(reached.0.saturating_sub(SHREDDING_MS)));
        while self.versions.len() > VERSIONS_MAX
            || self.versions.get(1).is_some_and(|(next, _)| next.last_shredded() < passed)
        {
            self.versions.pop_front();
        }
        Ok(keys.last_shredded())
    }

    /// An entry's changes, without derived records; `None` if some were sealed with a key that is gone.
    ///
    /// # Errors
    /// The entry is malformed, or these are not its keys.
    pub fn open<E: From<Error> + From<EngineError>>(&mut self, entry: Batch) -> Result<Option<Batch>, E> {
        let mut ops = Vec::with_capacity(entry.ops.len());
        for op in entry.ops {
            match op {
                Op::Put(key, value) if key == parcel::KEY => match self.open_parcel(&value)? {
                    Some(changes) => ops.extend(changes.ops),
                    None => return Ok(None),
                },
                op => ops.extend(redact(op)?),
            }
        }
        Ok(Some(Batch { ops }))
    }

    fn open_parcel(&mut self, parcel: &Bytes) -> Result<Option<Batch>, Error> {
        for (age, (_, opener)) in self.versions.iter_mut().rev().enumerate() {
            match opener.open(parcel.clone()) {
                Ok(Opened::Changes(changes)) => return Ok(Some(changes)),
                Ok(Opened::Shredded(_)) => {}
                // Its key was created and destroyed between two versions.
                Err(Error::SubjectKeys(_)) if age > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// The collections that a replay has left out of a shard because they were shredded in part. Later edits must not bring them back.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct IncompleteCollections(BTreeSet<Collection>);

impl IncompleteCollections {
    /// Takes a batch that [`crate::replay`] has given.
    pub fn observe(&mut self, batch: &Batch) {
        for op in &batch.ops {
            if let Op::Delete(key) = op {
                self.0.extend(collection_of(op).filter(|collection| incomplete_key(collection) == key));
            }
        }
    }

    /// Removes them from a later entry.
    pub fn filter(&self, entry: &mut Batch) {
        if self.0.is_empty() {
            return;
        }
        entry.ops.retain(|op| collection_of(op).is_none_or(|collection| !self.0.contains(&collection)));
        for op in &mut entry.ops {
            if let Op::Put(key, value) = op
                && collection_of_meta(key, value).is_some_and(|collection| self.0.contains(&collection))
            {
                *op = Op::Delete(key.clone());
            }
        }
    }
}
