//! Remembers the spilled keys, because a Sub record does not name its key, and writes the commands for changed keys.
//!
//! Invariant: a database's `homes` and `collections` have the same keys: the spilled ones that the replica holds, except for detached
//! strings without patches.

use super::entry::{Changes, Entry, HomeKey, Parts, home_key};
use super::{Change, Commands, Discontinuity, Translated, copy};
use crate::records::{Name, Part, Record, Type};
use crate::streams::KnownGroups;
use crate::{hashes, lists, sets, streams, strings, zsets};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A larger staged copy is not kept, so its adoption is a discontinuity.
const STAGED_BYTES_MAX: usize = 64 << 20;
/// The memory that a staged record takes besides its bytes.
const STAGED_RECORD_BYTES: usize = 96;

#[derive(Default)]
pub(super) struct Catalog(BTreeMap<u16, Database>);

#[derive(Default)]
struct Database {
    homes: BTreeMap<Bytes, HomeKey>,
    collections: BTreeMap<HomeKey, Collection>,
    /// The detached strings that had expired at the snapshot, and have not changed since.
    omitted: BTreeSet<Bytes>,
    /// `None` for a copy of which records are missing.
    staged: BTreeMap<HomeKey, Option<Staged>>,
}

struct Collection {
    name: Name,
    record: Record,
    groups: KnownGroups,
}

/// The records of a copy that no key has adopted yet.
#[derive(Default)]
struct Staged {
    parts: Parts,
    bytes: usize,
}

impl Catalog {
    /// Takes a part of an outline.
    pub(super) fn load(&mut self, entry: Entry<'_>) -> Translated {
        for (db, Changes { keys, parts, staged }) in entry.databases {
            let database = self.0.entry(db).or_default();
            database
                .staged
                .extend(staged.into_iter().filter(|(_, is_staged)| *is_staged).map(|(home, _)| (home, None)));
            for (name, record) in keys.into_iter().filter_map(|(name, record)| Some((name, record?))) {
                // An outline has a key without a home only to name a detached string that the snapshot omits.
                if record.home()?.is_none() {
                    database.omitted.insert(copy(name.user()));
                }
                database.remember(name, &record, KnownGroups::default())?;
            }
            for (home, parts) in parts {
                let Some(collection) = database.collections.get_mut(&home) else { continue };
                parts.of(Part::Group).try_for_each(|(name, value)| collection.groups.note(name, value))?;
            }
        }
        Ok(())
    }

    pub(super) fn swap(&mut self, a: u16, b: u16) {
        let (first, second) = (self.0.remove(&a), self.0.remove(&b));
        self.0.extend(first.map(|database| (b, database)).into_iter().chain(second.map(|database| (a, database))));
    }

    pub(super) fn flush(&mut self, db: u16) {
        self.0.remove(&db);
    }

    pub(super) fn translate(&mut self, entry: Entry<'_>, out: &mut Commands) -> Translated {
        for (db, changes) in entry.databases {
            out.select(db);
            self.0.entry(db).or_default().translate(changes, out)?;
        }
        Ok(())
    }
}

impl Database {
    fn translate(&mut self, Changes { keys, mut parts, staged }: Changes, out: &mut Commands) -> Translated {
        for (home, _) in staged.iter().filter(|(_, is_staged)| *is_staged) {
            self.staged.entry(*home).or_insert_with(|| Some(Staged::default()));
        }
        let earlier = self.release(&keys)?;
        rename(&keys, &earlier, out);
        for ((name, record), old) in keys.into_iter().zip(earlier) {
            let was_omitted = self.omitted.remove(name.user());
            let Some(record) = record else {
                out.push(&[b"DEL", name.user()]);
                continue;
            };
            let parts = match record.home()?.map(home_key) {
                Some(home) => self.adopt(home, parts.remove(&home).unwrap_or_default())?,
                None => Parts::default(),
            };
            if was_omitted && parts.0.is_empty() && record.home()?.is_some() {
                return Err(Discontinuity::Rewritten);
            }
            let (old, mut groups) = old.map(|old| (Some(old.record), old.groups)).unwrap_or_default();
            write(Change { name: &name, old: old.as_ref(), new: &record, parts: &parts }, &mut groups, out)?;
            self.remember(name, &record, groups)?;
        }
        for (home, parts) in parts {
            if let Some(Collection { name, record, groups }) = self.collections.get_mut(&home) {
                write(Change { name, old: Some(record), new: record, parts: &parts }, groups, out)?;
            } else if let Some(copy) = self.staged.get_mut(&home) {
                *copy = copy.take().and_then(|copy| copy.with(parts));
            }
        }
        for (home, _) in staged.iter().filter(|(_, is_staged)| !*is_staged) {
            self.staged.remove(home);
        }
        Ok(())
    }

    /// Forgets the collections of the changed keys. Returns for each key the one that it has now, if the replica holds that.
    fn release(&mut self, keys: &[(Name, Option<Record>)]) -> Result<Vec<Option<Collection>>, Discontinuity> {
        let mut released = BTreeMap::new();
        for home in keys.iter().filter_map(|(name, _)| self.homes.remove(name.user())) {
            released.extend(self.collections.remove_entry(&home));
        }
        let homes = keys.iter().map(|(_, record)| record.as_ref().map_or(Ok(None), Record::home));
        homes.map(|home| Ok(home?.and_then(|home| released.remove(&home_key(home))))).collect()
    }

    /// The changed parts of a collection, on top of those that were staged for it.
    fn adopt(&mut self, home: HomeKey, parts: Parts) -> Result<Parts, Discontinuity> {
        let Some(staged) = self.staged.remove(&home) else { return Ok(parts) };
        let mut all = staged.ok_or(Discontinuity::Rewritten)?.parts;
        all.0.extend(parts.0);
        Ok(all)
    }

    fn remember(&mut self, name: Name, record: &Record, groups: KnownGroups) -> Translated {
        if let Some(home) = record.home()?.map(home_key)
            && strings::is_remembered(&name, record)?
        {
            self.homes.insert(copy(name.user()), home);
            let record = Record { head: record.head, body: copy(&record.body) };
            self.collections.insert(home, Collection { name, record, groups });
        }
        Ok(())
    }
}

impl Staged {
    fn with(mut self, parts: Parts) -> Option<Staged> {
        for (key, value) in parts.0 {
            self.bytes += STAGED_RECORD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
            self.parts.0.insert(copy(&key), value.as_deref().map(copy));
        }
        (self.bytes <= STAGED_BYTES_MAX).then_some(self)
    }
}

/// Gives collections their new names. Several go through temporary names, because they may take each other's.
fn rename(keys: &[(Name, Option<Record>)], earlier: &[Option<Collection>], out: &mut Commands) {
    let moves = keys.iter().zip(earlier).filter_map(|((name, _), old)| Some((old.as_ref()?.name.user(), name.user())));
    match &moves.filter(|(from, to)| from != to).collect::<Vec<_>>()[..] {
        [(from, to)] => out.push(&[b"RENAME", from, to]),
        moves => {
            (0..).zip(moves).for_each(|(number, (from, _))| out.push(&[b"RENAME", from, &out.marker(number)]));
            (0..).zip(moves).for_each(|(number, (_, to))| out.push(&[b"RENAME", &out.marker(number), to]));
        }
    }
}

/// Writes the commands for a key's value and expiry.
fn write(mut change: Change<'_>, groups: &mut KnownGroups, out: &mut Commands) -> Translated {
    let (key, head) = (change.name.user(), change.new.head);
    if head.kind == Type::String
        && let Some(value) = strings::whole_value(change)?
    {
        match head.expire_ms {
            Some(at) => out.push(&[b"SET", key, &value, b"PXAT", at.to_string().as_bytes()]),
            None => out.push(&[b"SET", key, &value]),
        }
        return Ok(());
    }
    if head.kind == Type::String && strings::replicate_patches(change, out)? {
        if change.old.is_none_or(|old| old.head.expire_ms != head.expire_ms) {
            write_expiry(change, out);
        }
        return Ok(());
    }
    if head.kind == Type::String && strings::has_shrunk(change)? {
        change.old = None;
    }
    if change.old.is_none() {
        out.push(&[b"DEL", key]);
    }
    match head.kind {
        Type::String => strings::replicate(change, out),
        Type::List => lists::replicate(change, out),
        Type::Set => sets::replicate(change, out),
        Type::SortedSet => zsets::replicate(change, out),
        Type::Hash => hashes::replicate(change, out),
        Type::Stream => streams::replicate(change, groups, out),
    }?;
    if head.expire_ms != change.old.and_then(|old| old.head.expire_ms) {
        write_expiry(change, out);
    }
    Ok(())
}

fn write_expiry(change: Change<'_>, out: &mut Commands) {
    match change.new.head.expire_ms {
        Some(at) => out.push(&[b"PEXPIREAT", change.name.user(), at.to_string().as_bytes()]),
        None => out.push(&[b"PERSIST", change.name.user()]),
    }
}
