//! Finds the subject that a change belongs to.
//!
//! A Meta or etcd record has its key's name, which a rule or else a tag gives to a subject. A Sub record names only its collection,
//! and a session's data only its handle. Tags, Meta records and sessions' records are looked for in the batches, then in the replica.

use crate::names::{self, Collection, KEYSPACE_BYTES, collection_of, collection_of_meta, collection_of_sub, is};
use crate::parcel::Seal;
use crate::subjects::{Seals, subjects_of};
use bytes::Bytes;
use privacy::Pattern;
use state::records::Kind;
use state::records::privacy::Tag;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use storage::{Batch, EngineError, Op, View};

const KEYSPACE_AND_SLOT_BYTES: usize = KEYSPACE_BYTES + 2;

/// `None` for what belongs to no subject.
pub type Owner = Option<Seal>;

/// The owners of the changes in one shard's batches.
pub struct Owners<'a> {
    seals: Seals<'a>,
    patterns: &'a [Pattern],
    view: &'a dyn View,
    has_tags: bool,
    tags: BTreeMap<Bytes, Owner>,
    collections: BTreeMap<Collection, Owner>,
    sessions: BTreeMap<String, Owner>,
}

impl<'a> Owners<'a> {
    /// `view` is the shard as of the last of the batches, or later.
    pub fn new(
        seals: Seals<'a>,
        patterns: &'a [Pattern],
        view: &'a dyn View,
        batches: &[Batch],
    ) -> Result<Owners<'a>, EngineError> {
        let mut ops = batches.iter().flat_map(|batch| &batch.ops);
        let has_tags = names::has_tags(view)? || ops.any(|op| matches!(op, Op::Put(key, _) if is(key, Kind::Tag)));
        let (tags, collections, sessions) = Default::default();
        let mut owners = Owners { seals, patterns, view, has_tags, tags, collections, sessions };
        if owners.has_owned_keys() {
            let mut wanted = BTreeSet::new();
            for batch in batches {
                owners.learn(batch)?;
                wanted.extend(batch.ops.iter().filter(|op| !names::deletes_fragment(op)).filter_map(collection_of));
            }
            wanted.retain(|collection| !owners.collections.contains_key(collection));
            let staged = if wanted.is_empty() { Vec::new() } else { names::staged_copies(view)? };
            for (copy, key) in staged.into_iter().filter(|(copy, _)| wanted.remove(copy)) {
                owners.collections.insert(copy, owners.of_key(&key)?);
            }
            let mut copies = if wanted.is_empty() { Vec::new() } else { names::unfinished_copies(view)? };
            copies.retain(|(copy, _)| wanted.remove(copy));
            wanted.extend(copies.iter().map(|(_, original)| original));
            // A collection is in its home slot unless it was renamed.
            for prefix_bytes in [KEYSPACE_AND_SLOT_BYTES, KEYSPACE_BYTES] {
                let prefixes: BTreeSet<_> =
                    wanted.iter().map(|collection| collection[..prefix_bytes].to_vec()).collect();
                prefixes.iter().try_for_each(|prefix| owners.search(prefix, &mut wanted))?;
            }
            for (copy, original) in copies {
                let owner = owners.collections.get(&original).copied();
                owners.collections.extend(owner.map(|owner| (copy, owner)));
            }
        }
        Ok(owners)
    }

    fn has_owned_keys(&self) -> bool {
        self.has_tags || !self.patterns.is_empty()
    }

    /// Reads Meta records for the collections that are wanted.
    fn search(&mut self, prefix: &[u8], wanted: &mut BTreeSet<Collection>) -> Result<(), EngineError> {
        let (start, mut found) = ([&[Kind::Meta as u8], prefix].concat(), Vec::new());
        self.view.scan(&start, &state::records::successor(&start), &mut |key, value| {
            if let Some(collection) = collection_of_meta(key, value).filter(|collection| wanted.remove(collection)) {
                found.push((collection, key.to_vec()));
            }
            if wanted.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        for (collection, key) in found {
            self.collections.insert(collection, self.of_key(&key)?);
        }
        Ok(())
    }

    /// Must be shown each batch before [`Owners::of`] is asked about its changes.
    pub fn learn(&mut self, batch: &Batch) -> Result<(), EngineError> {
        for op in &batch.ops {
            if let Op::Put(key, _) | Op::Delete(key) = op
                && is(key, Kind::Tag)
            {
                self.tags.insert(key.clone(), self.of(op)?);
            }
        }
        for op in &batch.ops {
            let Op::Put(key, value) = op else { continue };
            if let Some(collection) = collection_of_meta(key, value) {
                self.collections.insert(collection, self.of_key(key)?);
            } else if let Some((copy, key)) = names::staged_copy(key, value) {
                self.collections.insert(copy, self.of_key(key)?);
            } else if let Some([record, _]) = names::session_of(key)
                && names::key_of(key) == Some(record.as_bytes())
                && let Some(value) = names::etcd_value(key, value)
            {
                self.sessions.insert(record, self.of_session_record(&value));
            }
        }
        Ok(())
    }

    pub fn of(&self, op: &Op) -> Result<Owner, EngineError> {
        let key = match op {
            Op::Put(key, value) if is(key, Kind::Tag) => return self.of_tag(value),
            Op::Put(key, value) => names::staged_copy(key, value).map_or(&key[..], |(_, future_key)| future_key),
            Op::Delete(_) if names::deletes_fragment(op) => return Ok(None),
            Op::Delete(key) => &key[..],
            Op::DeleteRange(..) => return Ok(None),
        };
        if let Some(collection) = collection_of_sub(key) {
            let unknown = || self.has_owned_keys().then(|| self.seals.of_unknown());
            return Ok(self.collections.get(&collection).copied().unwrap_or_else(unknown));
        }
        match names::session_of(key) {
            // A handle names nobody, and a revocation must be restored whatever was shredded.
            Some(_) if matches!(op, Op::Delete(_)) => Ok(None),
            Some([record, _]) => self.of_session(&record),
            None => self.of_key(key),
        }
    }

    /// For a Meta or Current record that has an owner: the key of its Tag record, unless the owner is that of a rule or a session.
    pub fn deciding_tag(&self, record: &[u8]) -> Option<Bytes> {
        let is_key = self.has_tags && !is(record, Kind::Former) && names::session_of(record).is_none();
        (is_key && self.by_rule(record).is_none()).then(|| names::tag_of(record))?
    }

    fn by_rule(&self, record: &[u8]) -> Owner {
        subjects_of(self.patterns, names::key_of(record)?).next().map(|subject| self.seals.of(subject))
    }

    fn of_key(&self, record: &[u8]) -> Result<Owner, EngineError> {
        let by_rule = self.by_rule(record);
        let tag = (by_rule.is_none() && self.has_tags).then(|| names::tag_of(record)).flatten();
        let Some(tag) = tag else { return Ok(by_rule) };
        match self.tags.get(&tag) {
            Some(owner) => Ok(*owner),
            None => self.view.get(&tag)?.map_or(Ok(None), |value| self.of_tag(&value)),
        }
    }

    fn of_tag(&self, value: &Bytes) -> Result<Owner, EngineError> {
        Ok(Some(self.seals.of(&Tag::decode(value)?.subject)))
    }

    fn of_session(&self, record: &str) -> Result<Owner, EngineError> {
        if let Some(owner) = self.sessions.get(record) {
            return Ok(*owner);
        }
        let value = names::read_etcd_value(self.view, record.as_bytes())?;
        Ok(value.map_or(Some(self.seals.of_unknown()), |value| self.of_session_record(&value)))
    }

    fn of_session_record(&self, value: &[u8]) -> Owner {
        sessions::user_of_record(value).map(|user| self.seals.of(user.as_bytes()))
    }
}
