//! Finds the subject that a change belongs to.
//!
//! A Meta or etcd record has its key's name. A Sub record names only its collection, and a session's data only its handle, so their
//! owner comes from the Meta record or the session's record: the latest one in the batches, or else the one in the replica.

use crate::redact::is;
use crate::subjects::Subjects;
use crate::tree::SubjectId;
use bytes::Bytes;
use state::records::coordination::{Current, Former, current_key, former_key, user_key};
use state::records::{Kind, Record, user_key_of_meta};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use storage::{Batch, EngineError, Op, View};

/// Keyspace, home slot and version: what the keys of a collection's Sub records have after their kind.
pub type Collection = [u8; COLLECTION_BYTES];
pub const COLLECTION_BYTES: usize = 14;
const KEYSPACE_BYTES: usize = 4;
const KEYSPACE_AND_SLOT_BYTES: usize = 6;

/// `None` for what belongs to no subject.
pub type Owner = Option<SubjectId>;

pub fn collection_of_sub(key: &[u8]) -> Option<Collection> {
    key.get(1..=COLLECTION_BYTES).filter(|_| is(key, Kind::Sub))?.try_into().ok()
}

/// The collection whose Sub record a change writes.
pub fn collection_of(op: &Op) -> Option<Collection> {
    let (Op::Put(key, _) | Op::Delete(key)) = op else { return None };
    collection_of_sub(key)
}

/// The collection that a Meta record points to.
pub fn collection_of_meta(key: &[u8], value: &Bytes) -> Option<Collection> {
    let home = Record::decode(value).ok()?.home().ok()??;
    [key.get(1..=KEYSPACE_BYTES)?, &home.encode()].concat().try_into().ok()
}

/// The etcd key of a Current or a Former record.
pub fn etcd_key(record: &[u8]) -> Option<&[u8]> {
    if is(record, Kind::Former) {
        return record.get(1 + size_of::<u32>()..record.len().checked_sub(size_of::<i64>())?);
    }
    is(record, Kind::Current).then(|| user_key(record))
}

/// The etcd value in a Current or a Former record, if it holds one.
fn etcd_value(record: &[u8], value: &Bytes) -> Option<Bytes> {
    if is(record, Kind::Former) {
        return Some(Former::decode(value).ok()?.stored?.value);
    }
    if let Ok(Current::Inline(stored)) = Current::decode(value) { Some(stored.value) } else { None }
}

/// If a put holds a session's record: that record's etcd key, and the session's owner.
pub fn session_in(subjects: &Subjects, record: &[u8], value: &Bytes) -> Option<(String, Owner)> {
    let key = etcd_key(record)?;
    let [record_key, _] = sessions::keys_of_session(key).filter(|[own, _]| own.as_bytes() == key)?;
    let user = sessions::user_of_record(&etcd_value(record, value)?);
    Some((record_key, user.map(|user| subjects.id(user.as_bytes()))))
}

/// The owner of a Meta or etcd record by the rules.
pub fn named_owner(subjects: &Subjects, record: &[u8]) -> Owner {
    subjects.of_key(if is(record, Kind::Meta) { user_key_of_meta(record) } else { etcd_key(record)? })
}

/// The owners of the changes in one shard's batches.
pub struct Owners<'a> {
    subjects: &'a Subjects,
    view: &'a dyn View,
    collections: BTreeMap<Collection, Owner>,
    sessions: BTreeMap<String, Owner>,
}

impl<'a> Owners<'a> {
    /// `view` is the shard as of the last of the batches, or later.
    pub fn new(subjects: &'a Subjects, view: &'a dyn View, batches: &[Batch]) -> Result<Owners<'a>, EngineError> {
        let mut owners = Owners { subjects, view, collections: BTreeMap::new(), sessions: BTreeMap::new() };
        if subjects.has_rules() {
            let mut wanted = BTreeSet::new();
            for batch in batches {
                owners.learn(batch);
                wanted
                    .extend(batch.ops.iter().filter_map(collection_of).filter(|c| !owners.collections.contains_key(c)));
            }
            // A collection is in its home slot unless it was renamed.
            for prefix_bytes in [KEYSPACE_AND_SLOT_BYTES, KEYSPACE_BYTES] {
                let prefixes: BTreeSet<_> =
                    wanted.iter().map(|collection| collection[..prefix_bytes].to_vec()).collect();
                prefixes.iter().try_for_each(|prefix| owners.search(prefix, &mut wanted))?;
            }
        }
        Ok(owners)
    }

    /// Reads Meta records for the collections that are wanted.
    fn search(&mut self, prefix: &[u8], wanted: &mut BTreeSet<Collection>) -> Result<(), EngineError> {
        let start = [&[Kind::Meta as u8], prefix].concat();
        self.view.scan(&start, &state::records::successor(&start), &mut |key, value| {
            if let Some(found) = collection_of_meta(key, value).filter(|collection| wanted.remove(collection)) {
                self.collections.insert(found, named_owner(self.subjects, key));
            }
            if wanted.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    }

    /// Must be shown each batch before [`Owners::of`] is asked about its changes.
    pub fn learn(&mut self, batch: &Batch) {
        for op in &batch.ops {
            let Op::Put(key, value) = op else { continue };
            if is(key, Kind::Meta) {
                let collection = collection_of_meta(key, value);
                self.collections.extend(collection.map(|collection| (collection, named_owner(self.subjects, key))));
            }
            self.sessions.extend(session_in(self.subjects, key, value));
        }
    }

    pub fn of(&self, op: &Op) -> Result<Owner, EngineError> {
        let (Op::Put(key, _) | Op::Delete(key)) = op else { return Ok(None) };
        if let Some(collection) = collection_of_sub(key) {
            let unknown = self.subjects.has_rules().then_some(SubjectId::UNKNOWN);
            return Ok(self.collections.get(&collection).copied().unwrap_or(unknown));
        }
        match etcd_key(key).and_then(sessions::keys_of_session) {
            // A handle names nobody, and a revocation must be restored whatever was shredded.
            Some(_) if matches!(op, Op::Delete(_)) => Ok(None),
            Some([record, _]) => self.of_session(&record),
            None => Ok(named_owner(self.subjects, key)),
        }
    }

    fn of_session(&self, record: &str) -> Result<Owner, EngineError> {
        if let Some(owner) = self.sessions.get(record) {
            return Ok(*owner);
        }
        let mut key = current_key(record.as_bytes());
        let mut value = self.view.get(&key)?;
        if let Some(Current::Outside(stored, _)) = value.as_ref().map(Current::decode).transpose()? {
            key = former_key(record.as_bytes(), stored.modified);
            value = self.view.get(&key)?;
        }
        let found = value.and_then(|value| session_in(self.subjects, &key, &value));
        Ok(found.map_or(Some(SubjectId::UNKNOWN), |(_, owner)| owner))
    }
}
