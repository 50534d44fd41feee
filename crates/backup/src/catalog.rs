//! The contents of a round: what was uploaded since the previous one, and all that a job needs to go on.
//!
//! These types are the stored format, in JSON. Fields may be added; anything else needs a new `FORMAT`.

use crate::layout;
use cluster::NamespaceId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Every shard is empty at this index.
pub const EMPTY_INDEX: u64 = 1;

/// A longer span without a restore point is a gap.
pub const GAP_MS: u64 = 15_000;

/// An entry of a shard's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// Its term, or 0 for the start of a log.
    pub term: u64,
}

/// A data object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Object {
    pub round: u64,
    /// Random, so that no two attempts write the same name.
    pub token: u64,
    pub stored_bytes: u64,
    pub raw_bytes: u64,
}

impl Object {
    pub fn name(&self, timeline: &str) -> String {
        layout::data(timeline, self.round, self.token)
    }
}

/// A key range of a shard. A shard's chunks are listed in key order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chunk {
    pub shard: u32,
    /// The entry as of which it was read.
    pub index: u64,
    /// Whether the shard ends with it.
    pub last: bool,
    pub object: Object,
}

/// Log entries of some shards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogObject {
    /// By shard: the index before the first entry, and the last entry.
    pub spans: BTreeMap<u32, (u64, u64)>,
    pub object: Object,
}

/// A shard's place in a cut: its number, its index, and its first and last slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CutShard(pub u32, pub u64, pub u16, pub u16);

/// A restore point: one log position for each shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cut {
    pub time_ms: u64,
    /// The namespaces whose slots were all covered.
    pub namespaces: BTreeMap<NamespaceId, Vec<CutShard>>,
    /// Whether no namespace is missing.
    pub complete: bool,
    /// The cluster map, if it differs from that of the previous cut or a full backup has begun since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map: Option<String>,
}

/// A full backup. Its chunks are listed in the rounds from its first to the next one's first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Full {
    /// The round that was open when it began.
    pub first_round: u64,
    /// No object that it needs is named after an earlier round.
    pub oldest_object: u64,
    /// When it began.
    pub started_ms: u64,
    /// The first time that it restores; `None` while it is incomplete.
    pub from_ms: Option<u64>,
    /// The size of its records.
    pub raw_bytes: u64,
    /// The size in the store of its chunks and of the log up to the next full backup.
    pub stored_bytes: u64,
    /// The names of the master keys of those objects.
    pub keys: BTreeSet<String>,
}

/// A timeline as of a round. It is in the round's header, and readable without a key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    /// Whether a schedule wrote it. Retention removes only such timelines.
    pub scheduled: bool,
    /// The namespaces that were chosen; empty for the whole cluster.
    pub namespaces: BTreeSet<String>,
    /// The full backups that retention has kept, oldest first. The last may be incomplete.
    pub fulls: Vec<Full>,
    /// The newest cut with every namespace.
    pub until_ms: u64,
    /// The newest cut.
    pub latest_ms: u64,
    /// The time by which retention goes. It follows the cuts, but not a clock that jumps ahead.
    pub retention_ms: u64,
    /// The latest spans of more than 15 seconds between two cuts with every namespace.
    pub pauses: Vec<(u64, u64)>,
    /// Why the job's previous timeline ended, if there was one.
    pub gap: Option<String>,
    /// The URL of the subject keys that it is sealed with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
    /// The privacy rules that it is sealed by.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_rules: Option<SealedRules>,
}

/// The data objects from a round on were sealed by all privacy rules up to an ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SealedRules {
    /// The ID.
    pub last_rule: u64,
    /// The round.
    pub from_round: u64,
}

impl Summary {
    /// The first and the last time that can be restored.
    #[must_use]
    pub fn window(&self) -> Option<(u64, u64)> {
        Some((self.fulls.first()?.from_ms?, self.until_ms))
    }

    /// The size of its data objects.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.fulls.iter().fold(0, |sum, full| sum.saturating_add(full.stored_bytes))
    }

    /// The names of the master keys that its objects need.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<&str> {
        self.fulls.iter().flat_map(|full| &full.keys).map(String::as_str).collect()
    }
}

/// How far one shard has come.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Track {
    /// The log is archived up to here; `None` until the shard's first mark.
    pub archived: Option<Position>,
    /// The key at which the newest full backup goes on, in Base64; `None` when it has all records.
    pub next_key: Option<String>,
    /// The highest index of a chunk of that backup.
    pub top: u64,
    /// The shard's estimated size, and how much of that is left to copy.
    pub estimate: Option<(u64, u64)>,
    /// The shard's latest recovery from one survivor.
    pub recovered: Option<u32>,
}

/// The body of a round.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Round {
    pub chunks: Vec<Chunk>,
    pub logs: Vec<LogObject>,
    /// Oldest first. Everything that they need is listed here or in earlier rounds.
    pub cuts: Vec<Cut>,
    pub tracks: BTreeMap<u32, Track>,
}
