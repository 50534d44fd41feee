//! Turns one shard's batches from a backup into batches for the temporary store: opens parcels, and marks what shredded ones held.
//!
//! A key may have been stored in the clear before it had a rule or a tag. That value must not stand in for later, shredded changes.

use crate::key_store::{KeyStore, SubjectKeys};
use crate::names::{self, is};
use crate::parcel::{self, Opened, Opener};
use crate::rebuild;
use crate::redact::redact;
use crate::subjects::{UsedRules, erased_ids, subjects_of};
use backup::Error;
use bytes::Bytes;
use privacy::Pattern;
use state::records::Kind;
use std::collections::BTreeSet;
use stdx::WallMs;
use storage::{Batch, EngineError, Op};

/// The key store as a restore has read it.
pub struct Keys<'a> {
    store: &'a KeyStore,
    keys: SubjectKeys,
    opener: Opener,
    pub rules: UsedRules,
}

impl Keys<'_> {
    pub fn read(store: &KeyStore) -> Result<Keys<'_>, Error> {
        // The rules are stored before the keys change, so these are at least as new as the keys.
        let (keys, rules) = (store.read()?, store.rules()?);
        Ok(Keys { store, opener: Opener::new(keys.clone()), keys, rules })
    }

    pub fn is_shredded_since(&self, namespace: &str, subject: &[u8], time: WallMs) -> bool {
        let mut ids = [None, Some(namespace)].into_iter().flat_map(|scope| erased_ids(self.store, scope, subject));
        ids.any(|id| self.keys.shredded(id) >= Some(time))
    }
}

/// See the module.
pub struct Unsealer {
    /// The name of the shard's namespace.
    pub namespace: String,
    /// When the full backup began.
    started: WallMs,
    /// The rules of the erasures since then; none if the backup is not sealed.
    patterns: Vec<Pattern>,
    /// The tagged keys whose latest change is shredded, by the keys of their Tag records.
    pub lost: BTreeSet<Bytes>,
    /// Whether anything of an erased subject was skipped.
    pub has_skipped: bool,
}

impl Unsealer {
    pub fn new(namespace: String, started: WallMs, patterns: Vec<Pattern>) -> Unsealer {
        Unsealer { namespace, started, patterns, lost: BTreeSet::new(), has_skipped: false }
    }

    pub fn unseal<E: From<Error> + From<EngineError>>(
        &mut self,
        mut keys: Option<&mut Keys<'_>>,
        batch: Batch,
    ) -> Result<Batch, E> {
        let mut ops = Vec::with_capacity(batch.ops.len());
        for op in batch.ops {
            match (op, &mut keys) {
                (Op::Put(key, value), keys) if key == parcel::KEY => {
                    let keys =
                        keys.as_mut().ok_or_else(|| Error::SubjectKeys("the backup needs its subject keys".into()))?;
                    self.add_parcel(keys.opener.open(value)?, &mut ops);
                }
                (Op::Put(key, _), Some(keys)) if self.is_erased(keys, &key) => {
                    self.has_skipped = true;
                    ops.push(Op::Delete(key));
                }
                (op, _) => redact(op)?.into_iter().for_each(|op| self.add(op, &mut ops)),
            }
        }
        Ok(Batch { ops })
    }

    fn add_parcel(&mut self, parcel: Opened, ops: &mut Vec<Op>) {
        match parcel {
            Opened::Changes(changes) => changes.ops.into_iter().for_each(|op| self.add(op, ops)),
            Opened::Shredded(contents) => {
                self.has_skipped = true;
                ops.extend(contents.collections.iter().map(rebuild::mark_incomplete));
                ops.extend(contents.tags.into_iter().map(rebuild::mark_erased_tag));
                self.lost.extend(contents.tagged_keys);
            }
        }
    }

    fn add(&mut self, op: Op, ops: &mut Vec<Op>) {
        if let Op::Put(key, _) = &op
            && !self.lost.is_empty()
            && !is(key, Kind::Former)
            && let Some(tag) = names::tag_of(key)
        {
            self.lost.remove(&tag);
        }
        ops.push(op);
    }

    /// Whether a record from before its rule belongs to a subject who has been erased since.
    fn is_erased(&self, keys: &Keys<'_>, record: &[u8]) -> bool {
        let mut subjects = names::key_of(record).into_iter().flat_map(|key| subjects_of(&self.patterns, key));
        subjects.any(|subject| keys.is_shredded_since(&self.namespace, subject, self.started))
    }
}
