//! What was done, and what was not moved and why.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use state::rdb::Malformed;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Why a key is not moved.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Reason {
    /// Its value belongs to a module.
    #[error("values of the module type {0} are not served")]
    Module(String),
    /// It is a module's auxiliary data, not a key.
    #[error("auxiliary data of the module type {0} is not supported")]
    ModuleNote(String),
    /// Modules attached metadata to keys. The keys themselves are moved.
    #[error("metadata that modules attached to keys is not served")]
    KeyMetadata,
    /// The file is that of a node which was receiving slots.
    #[error(
        "the rest of the slots that this Valkey node was importing; their keys here may be outdated, so finish the migration first"
    )]
    SlotMigration,
    /// Its type, as TYPE names it, is built into the source but not into Polder.
    #[error("values of the type {0} are not served")]
    Type(String),
    /// Its database has a number that the target does not know.
    #[error("databases beyond the target's setting `databases` are not served")]
    Database,
    /// Its database is not 0, and the target is the sharded port.
    #[error("the sharded port serves database 0 only")]
    Sharded,
    /// A command of an append-only file, by its name, could not be applied to it.
    #[error("{0} in the append-only file was not applied: {1}")]
    Command(String, String),
    /// Its name has so many bytes.
    #[error("names of keys have 4 MiB at most, this one {0}")]
    KeyTooLong(u64),
    /// It holds a string of so many bytes.
    #[error("values and elements have 64 MiB at most, this one holds {0} bytes")]
    StringTooLong(u64),
    /// A part that has to be written at once is too large.
    #[error("more than 64 MiB of it would have to be written at once")]
    TooLarge,
    /// The target has sites, which cannot merge its type.
    #[error("an available namespace holds no lists, streams or fields with a TTL")]
    UnmergeableType,
    /// The target has sites, which cannot merge so large an element.
    #[error("an available namespace holds values, fields and members of at most 8 MiB")]
    UnmergeableSize,
    /// Its bytes make no value.
    #[error("its value is malformed")]
    Malformed,
    /// The source or the target said so.
    #[error("{0}")]
    Refused(String),
}

impl Reason {
    /// The reason for a type that only the source has, by the name that TYPE gives it.
    pub(crate) fn foreign_type(name: String) -> Reason {
        // Names of module types have exactly nine characters.
        if name.len() == 9 { Reason::Module(name) } else { Reason::Type(name) }
    }

    /// Whether it is about a key, and not about other content of the source.
    fn is_about_key(&self) -> bool {
        !matches!(self, Reason::ModuleNote(_) | Reason::KeyMetadata | Reason::SlotMigration)
    }
}

/// The remark on streams with idempotent producers.
pub const PRODUCERS_DROPPED: &str =
    "streams arrive without their idempotency IDs and settings: XADD IDMP and XCFGSET are not served";

impl From<Malformed> for Reason {
    fn from(malformed: Malformed) -> Reason {
        match malformed {
            Malformed::TooLarge => Reason::TooLarge,
            Malformed::Type(_) => Reason::Refused(malformed.to_string()),
            Malformed::Envelope | Malformed::Value => Reason::Malformed,
        }
    }
}

/// Keys that are named for each reason; all are counted.
const NAMED_MAX: usize = 20;

/// Keys of a reason that are told apart; beyond them, one that is read again counts again.
const SEEN_MAX: usize = 1_000_000;

/// Reasons that are told apart: texts of servers may hold anything.
const REASONS_MAX: usize = 100;

/// Characters that are shown of a key.
const KEY_SHOWN: usize = 80;

/// Keys with the same outcome.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Keys {
    /// How many there are.
    pub count: u64,
    /// The names of some, with their databases.
    pub named: Vec<String>,
    /// Hashes of those that were counted: a key that is read again is the same key.
    #[serde(skip)]
    seen: HashSet<u64>,
}

/// What was done.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Keys that were written, each counted once.
    pub keys: u64,
    /// Times that a key was written again, because it changed in a live source.
    #[serde(default)]
    pub updates: u64,
    /// Whether nothing was written: the counts are those of what was read.
    #[serde(default)]
    pub dry_run: bool,
    /// Bytes of keys and values that were written; of a large value that was there, only what differed.
    pub bytes: u64,
    /// Libraries of functions that were written.
    pub libraries: u64,
    /// Users and roles that were imported.
    #[serde(default)]
    pub users: u64,
    /// Keys that had expired.
    pub expired: u64,
    /// Keys that were compared at the end.
    pub compared: u64,
    /// What was not moved, by reason.
    pub not_moved: BTreeMap<String, Keys>,
    /// What was not moved and is no key, each with its reason.
    #[serde(default)]
    pub omitted: BTreeSet<String>,
    /// Keys that differ at the end.
    pub different: Keys,
    /// Facts for the user that do not make the import incomplete.
    #[serde(default)]
    pub remarks: BTreeSet<String>,
}

impl Keys {
    pub(crate) fn add(&mut self, db: u32, key: &Bytes) {
        if self.seen.len() < SEEN_MAX && !key.is_empty() && !self.seen.insert(fingerprint(db, key)) {
            return;
        }
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(shown(db, key));
        }
    }
}

fn fingerprint(db: u32, key: &Bytes) -> u64 {
    let mut hasher = DefaultHasher::new();
    (db, key).hash(&mut hasher);
    hasher.finish()
}

/// A key for people: its first characters, with its database.
fn shown(db: u32, key: &[u8]) -> String {
    let text = key[..key.len().min(KEY_SHOWN)].escape_ascii();
    let more = if key.len() > KEY_SHOWN { "…" } else { "" };
    format!("{db}: {text}{more}")
}

impl Report {
    /// Notes that a key is not moved.
    pub fn refuse(&mut self, db: u32, key: &Bytes, reason: &Reason) {
        let mut text = reason.to_string();
        if !reason.is_about_key() {
            if self.omitted.len() < REASONS_MAX {
                self.omitted.insert(text);
            }
            return;
        }
        if self.not_moved.len() >= REASONS_MAX && !self.not_moved.contains_key(&text) {
            text = "other reasons".to_owned();
        }
        self.not_moved.entry(text).or_default().add(db, key);
    }

    /// Whether a key is among those that are not moved.
    pub(crate) fn has_refused(&self, db: u32, key: &Bytes) -> bool {
        self.not_moved.values().any(|keys| keys.seen.contains(&fingerprint(db, key)))
    }

    /// Whether everything was moved, and nothing differs.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.not_moved.is_empty() && self.omitted.is_empty() && self.different.count == 0
    }

    /// The report for people.
    #[must_use]
    pub fn render(&self) -> String {
        let verb = if self.dry_run { "read (dry run)" } else { "written" };
        let keys = |count| format!("{count} key{}", if count == 1 { "" } else { "s" });
        let mut out = format!("{} {verb}, {} bytes", keys(self.keys), self.bytes);
        let more = [
            ("updates of keys that changed", self.updates),
            ("libraries of functions", self.libraries),
            ("users and roles", self.users),
            ("keys that had expired", self.expired),
        ];
        for (what, count) in more.into_iter().filter(|(_, count)| *count > 0) {
            let _ = write!(out, "; {what}: {count}");
        }
        if self.compared > 0 {
            let _ = write!(out, "; {} compared, {} differ", keys(self.compared), self.different.count);
        }
        out.push('\n');
        for remark in &self.remarks {
            let _ = writeln!(out, "note: {}", printable(remark));
        }
        for what in &self.omitted {
            let _ = writeln!(out, "\nnot moved: {}", printable(what));
        }
        for (reason, keys) in &self.not_moved {
            render(&mut out, &format!("not moved: {}", printable(reason)), keys);
        }
        if self.different.count > 0 {
            render(
                &mut out,
                "still different after they were copied again; if the source or the target is written to, stop that and import again",
                &self.different,
            );
        }
        out
    }
}

/// Text that comes from a source, with its control characters escaped.
fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

fn render(out: &mut String, what: &str, keys: &Keys) {
    let _ = writeln!(out, "\n{what} ({} {})", keys.count, if keys.count == 1 { "key" } else { "keys" });
    for name in &keys.named {
        let _ = writeln!(out, "    {name}");
    }
    if keys.count > keys.named.len() as u64 {
        let _ = writeln!(out, "    …");
    }
}
