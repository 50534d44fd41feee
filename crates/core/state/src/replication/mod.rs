//! Turns a namespace's log entries into Redis commands, for a Redis or Valkey that follows it as a replica.
//!
//! ```text
//!   snapshot ──▶ outline ──▶ Catalog: the name and the Meta record of each spilled key
//!   log entry ─▶ Entry ──────▶ │ ──▶ MULTI, the commands that make the same change, EXEC
//! ```
//!
//! The translation reads no stored state, so the entries can come from the log of any replica.
//!
//! Invariants:
//! - The followed shards hold disjoint slots. Only changes in a shard's own slots become commands, so the copies of a split or a merge
//!   make none.
//! - A shard takes over slots only once the entry in which another gave them up is translated.
//! - What no command can express is a [`Discontinuity`], after which the translator must not be used.

mod catalog;
mod commands;
mod entry;

pub(crate) use commands::Commands;
pub(crate) use entry::Parts;
pub use entry::is_translated;

use crate::directory::Keyspaces;
use crate::export::needs_valkey;
use crate::records::{Name, Record};
use crate::reply::Stop;
use crate::scripting::library_code;
use bytes::Bytes;
use catalog::Catalog;
use command::export::{ExportOptions, RdbFormat};
use command::{SLOT_COUNT, SlotRange};
use entry::Entry;
use std::collections::BTreeMap;
use stdx::ShardId;
use storage::{Batch, EngineError};

/// Why a replica needs a new snapshot. No text names a key.
#[derive(Debug, thiserror::Error)]
pub enum Discontinuity {
    /// Each shard does that at another point of the stream.
    #[error("a database was flushed or swapped on several shards")]
    Remapped,
    /// A replica that lacks it would run the commands in another database. It refuses a snapshot that names it.
    #[error("a database above 15 is used for the first time")]
    NewDatabase,
    /// The entry does not have all that the commands need.
    #[error("a large key was moved or rewritten")]
    Rewritten,
    /// The next snapshot is refused with the details.
    #[error("the replica's version cannot hold {0}")]
    Unsupported(&'static str),
    /// A record does not decode.
    #[error(transparent)]
    Damaged(#[from] EngineError),
}

impl From<Stop> for Discontinuity {
    fn from(stop: Stop) -> Discontinuity {
        match stop {
            Stop::Engine(error) => error.into(),
            Stop::Reply(_) => Discontinuity::Rewritten,
        }
    }
}

pub(crate) type Translated = Result<(), Discontinuity>;

/// One entry's change of one key.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) name: &'a Name,
    /// The same collection before the entry. With `None`, the replica lacks the key, and `parts` must be complete.
    pub(crate) old: Option<&'a Record>,
    pub(crate) new: &'a Record,
    pub(crate) parts: &'a Parts,
}

/// A followed shard, as of its last translated entry.
struct Cursor {
    keyspaces: Keyspaces,
    slots: SlotRange,
    /// False while the new shard of a split has not logged that it owns `slots`.
    is_open: bool,
}

/// The translation for one replica.
pub struct Translator {
    shards: BTreeMap<ShardId, Cursor>,
    catalog: Catalog,
    /// The snapshot has shown that the replica has this many.
    databases: u16,
    /// The code of each function library.
    libraries: BTreeMap<Bytes, Bytes>,
    out: Commands,
}

impl Translator {
    /// No key or list element may begin with `marker`, so it should be random.
    #[must_use]
    pub fn new(options: ExportOptions, marker: String) -> Translator {
        let out = Commands::new(options, marker);
        Translator {
            shards: BTreeMap::new(),
            catalog: Catalog::default(),
            databases: 0,
            libraries: BTreeMap::new(),
            out,
        }
    }

    /// Takes the next part of the [outline](crate::export::ShardExport::outline) of a shard's snapshot.
    ///
    /// # Errors
    /// A record does not decode.
    pub fn load(&mut self, shard: ShardId, slots: SlotRange, part: &Batch) -> Result<(), Discontinuity> {
        let cursor =
            self.shards.entry(shard).or_insert(Cursor { keyspaces: Keyspaces::default(), slots, is_open: true });
        let entry = Entry::of(part, &cursor.keyspaces, slots)?;
        cursor.keyspaces = entry.keyspaces.clone();
        self.databases = self.databases.max(entry.keyspaces.databases());
        for (name, value) in entry.libraries.iter().filter(|_| slots.start == 0) {
            self.libraries
                .extend(value.map(|value| library_code(name, value)).transpose()?.map(|code| (copy(name), code)));
        }
        self.catalog.load(entry)
    }

    /// The shards whose entries are wanted. A split adds one, whose log may be read from any entry before it owns its slots.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.shards.keys().copied()
    }

    /// Whether every slot is followed. That is briefly false while slots pass between shards.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let held = self.shards.values().filter(|cursor| cursor.is_open).map(|cursor| cursor.slots);
        held.map(|slots| slots.end + 1 - slots.start).sum::<u16>() == SLOT_COUNT
    }

    /// Appends the commands for a shard's next entry to `stream`. Returns false, and changes nothing, if entries of another shard must
    /// come first.
    ///
    /// # Errors
    /// The replica needs a new snapshot.
    pub fn translate(&mut self, shard: ShardId, batch: &Batch, stream: &mut Vec<u8>) -> Result<bool, Discontinuity> {
        let Some(cursor) = self.shards.get_mut(&shard) else { return Ok(true) };
        let entry = Entry::of(batch, &cursor.keyspaces, cursor.slots)?;
        if !cursor.is_open {
            cursor.is_open = entry.held == Some(cursor.slots);
            return Ok(true);
        }
        let (before, slots, held) = (cursor.keyspaces.clone(), cursor.slots, entry.held.unwrap_or(cursor.slots));
        let is_contested = |(id, other): (&ShardId, &Cursor)| {
            *id != shard && other.slots.start.max(held.start) <= other.slots.end.min(held.end)
        };
        if held != slots && self.shards.iter().any(is_contested) {
            return Ok(false);
        }
        let keyspaces = entry.keyspaces.clone();
        if keyspaces.databases() > self.databases {
            return Err(Discontinuity::NewDatabase);
        }
        if let Some(given) = entry.given {
            self.shards.insert(given.to, Cursor { keyspaces: keyspaces.clone(), slots: given.slots, is_open: false });
        }
        self.remap(before, &keyspaces, slots)?;
        if slots.start == 0 {
            self.change_libraries(&entry.libraries)?;
        }
        self.catalog.translate(entry, &mut self.out)?;
        self.out.finish_entry(stream);
        if held == SlotRange::NONE {
            self.shards.remove(&shard);
        } else {
            self.shards.insert(shard, Cursor { keyspaces, slots: held, is_open: true });
        }
        Ok(true)
    }

    /// Swaps and flushes databases, until each has the keyspace that `wanted` gives it.
    fn remap(&mut self, mut current: Keyspaces, wanted: &Keyspaces, slots: SlotRange) -> Translated {
        let databases = 0..wanted.databases();
        if databases.clone().all(|db| current.get(db) == wanted.get(db)) {
            return Ok(());
        }
        if slots != SlotRange::ALL {
            return Err(Discontinuity::Remapped);
        }
        for db in databases.clone() {
            if let Some(other) = databases.clone().find(|other| *other != db && current.get(*other) == wanted.get(db)) {
                current.set(other, current.get(db));
                current.set(db, wanted.get(db));
                self.catalog.swap(db, other);
                self.out.push(&[b"SWAPDB", db.to_string().as_bytes(), other.to_string().as_bytes()]);
            }
        }
        for db in databases.filter(|db| current.get(*db) != wanted.get(*db)) {
            self.catalog.flush(db);
            self.out.select(db);
            self.out.push(&[b"FLUSHDB"]);
        }
        Ok(())
    }

    /// Every shard logs a change of a library. As in the snapshot, only the shard of slot 0 counts.
    fn change_libraries(&mut self, changes: &[(&[u8], Option<&Bytes>)]) -> Translated {
        let mut loaded = Vec::new();
        for (name, value) in changes {
            let code = value.map(|value| library_code(name, value)).transpose()?;
            if code.as_ref() == self.libraries.get(*name) {
                continue;
            }
            // All go first, because a function may have moved between them.
            if self.libraries.remove(*name).is_some() {
                self.out.push(&[b"FUNCTION", b"DELETE", name]);
            }
            loaded.extend(code.map(|code| (copy(name), code)));
        }
        for (name, code) in loaded {
            if needs_valkey(&code) && self.out.options.target.format != RdbFormat::Valkey80 {
                return Err(Discontinuity::Unsupported("a library that calls server.register_function"));
            }
            self.out.push(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]);
            self.libraries.insert(name, code);
        }
        Ok(())
    }
}

/// A copy that does not keep an entry's buffer alive.
fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
