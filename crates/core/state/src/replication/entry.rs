//! Sorts the changes of a log entry by what they mean to a replica.

use crate::directory::{self, DATABASES_MAX, Keyspaces};
use crate::records::{self, Garbage, Home, Kind, Name, Part, Record, damaged};
use crate::split::{self, Given};
use bytes::Bytes;
use command::SlotRange;
use std::collections::BTreeMap;
use storage::{Batch, EngineError, Op};
use xxhash_rust::xxh3::xxh3_64;

/// The length of a Sub key before its part byte: the kind, the keyspace and the home.
const SUB_PREFIX_BYTES: usize = 1 + 4 + Home::LEN;
/// The other parts are indexes.
const TRANSLATED_PARTS: [Part; 7] =
    [Part::Member, Part::Element, Part::Entry, Part::Group, Part::Consumer, Part::Pending, Part::Fragment];

/// A collection's home slot and version.
pub(super) type HomeKey = (u16, u64);

pub(super) fn home_key(home: Home) -> HomeKey {
    (home.slot, home.version)
}

/// Whether a [`Translator`](super::Translator) needs this change.
#[must_use]
pub fn is_translated(op: &Op) -> bool {
    // Range deletions remove only garbage.
    let (Op::Put(key, _) | Op::Delete(key)) = op else { return false };
    let is = |kind: Kind| key.first() == Some(&(kind as u8));
    let has_part = |part: Part| key.get(SUB_PREFIX_BYTES) == Some(&(part as u8));
    [Kind::Meta, Kind::Directory, Kind::Garbage, Kind::Library, Kind::Split].into_iter().any(is)
        || is(Kind::Sub) && TRANSLATED_PARTS.into_iter().any(has_part)
}

/// Changed Sub records of one collection, by their key from the part byte on. `None` is a deletion.
#[derive(Default)]
pub(crate) struct Parts(pub(super) BTreeMap<Bytes, Option<Bytes>>);

impl Parts {
    /// The changes of one part, in the order of their suffixes.
    pub(crate) fn of(&self, part: Part) -> impl Iterator<Item = (&[u8], Option<&Bytes>)> + Clone {
        let changes = self.0.iter().filter(move |(key, _)| key.first() == Some(&(part as u8)));
        changes.map(|(key, value)| (&key[1..], value.as_ref()))
    }
}

/// The changes of one database.
#[derive(Default)]
pub(super) struct Changes {
    /// In the entry's order. `None` is a deletion.
    pub(super) keys: Vec<(Name, Option<Record>)>,
    pub(super) parts: BTreeMap<HomeKey, Parts>,
    /// Whether a collection is now a staged copy, which is filled over several entries before a key adopts it.
    pub(super) staged: Vec<(HomeKey, bool)>,
}

/// One log entry.
pub(super) struct Entry<'a> {
    /// The shard's keyspaces after the entry.
    pub(super) keyspaces: Keyspaces,
    /// Its slots after the entry, if the entry sets them.
    pub(super) held: Option<SlotRange>,
    pub(super) given: Option<Given>,
    /// Each library's name and record.
    pub(super) libraries: Vec<(&'a [u8], Option<&'a Bytes>)>,
    pub(super) databases: BTreeMap<u16, Changes>,
}

impl<'a> Entry<'a> {
    /// Leaves out the records outside `slots`, and those of flushed databases.
    pub(super) fn of(batch: &'a Batch, keyspaces: &Keyspaces, slots: SlotRange) -> Result<Entry<'a>, EngineError> {
        let changes = last_changes(batch);
        let (keyspaces, libraries, databases) = (keyspaces.clone(), Vec::new(), BTreeMap::new());
        let mut entry = Entry { keyspaces, held: None, given: None, libraries, databases };
        // The keyspaces come first, since they apply to all records of the entry.
        for (key, value) in changes.iter().copied().filter(|(key, _)| key[0] < Kind::Meta as u8) {
            entry.note_shard_record(key, value)?;
        }
        for (key, value) in
            changes.into_iter().filter(|(key, _)| records::slot_of_record(key).is_some_and(|slot| slots.contains(slot)))
        {
            entry.note_key_record(key, value)?;
        }
        Ok(entry)
    }

    fn note_shard_record(&mut self, key: &'a Bytes, value: Option<&'a Bytes>) -> Result<(), EngineError> {
        self.libraries.extend(key.strip_prefix(&records::library_range().0).map(|name| (name, value)));
        let Some(value) = value else { return Ok(()) };
        if let Some((db, keyspace)) = directory::decode(key, value).filter(|(db, _)| *db < DATABASES_MAX) {
            self.keyspaces.set(db, keyspace);
        }
        self.held = split::held_after(key, value).or(self.held);
        self.given = split::given_after(key, value)?.or(self.given);
        Ok(())
    }

    fn note_key_record(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), EngineError> {
        let keyspace = records::keyspace_of_record(key);
        let Some((db, _)) = (0..).zip(self.keyspaces.iter()).find(|(_, own)| Some(*own) == keyspace) else {
            return Ok(());
        };
        let changes = self.databases.entry(db).or_default();
        if key[0] == Kind::Meta as u8 {
            changes.keys.push((records::meta_of_locator(db, &key[1..]), value.map(Record::decode).transpose()?));
        } else if key[0] == Kind::Sub as u8 {
            changes.parts.entry(home_of(key)?).or_default().0.insert(key.slice(SUB_PREFIX_BYTES..), value.cloned());
        } else if let Some(Garbage::Collection(prefix)) = Garbage::of_key(key) {
            changes.staged.push((home_of(&prefix)?, value.is_some_and(|origin| !origin.is_empty())));
        }
        Ok(())
    }
}

/// The last change of each record, in the batch's order.
fn last_changes(batch: &Batch) -> Vec<(&Bytes, Option<&Bytes>)> {
    let translated = batch.ops.iter().filter(|op| is_translated(op)).map(|op| match op {
        Op::Put(key, value) => Some((key, Some(value))),
        Op::Delete(key) => Some((key, None)),
        _ => None,
    });
    let mut changes = Vec::from_iter(translated);
    // Keys share long prefixes, so their hashes compare faster.
    let keys = changes.iter().zip(0..).filter_map(|(change, at)| change.map(|(key, _)| (xxh3_64(key), key, at)));
    let mut keys: Vec<(u64, &Bytes, usize)> = keys.collect();
    keys.sort_unstable();
    for pair in keys.windows(2).filter(|pair| (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1)) {
        changes[pair[0].2] = None;
    }
    changes.into_iter().flatten().collect()
}

fn home_of(sub_key: &[u8]) -> Result<HomeKey, EngineError> {
    let home = sub_key.get(SUB_PREFIX_BYTES - Home::LEN..).ok_or_else(|| damaged("a Sub key is cut short"))?;
    Home::decode(home).map(home_key)
}
