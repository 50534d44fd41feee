//! The contents of a round: what was uploaded since the previous one, and all that a job needs to go on.
//!
//! These types are the stored format, in JSON. Fields may be added; anything else needs a new `FORMAT`.

use crate::{KeyUse, layout};
use cluster::{HistoryId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::lineage::Point;
pub use storage::source::Position;

/// Every shard is empty at this index.
pub const EMPTY_INDEX: u64 = 1;

/// A longer span without a restore point is a gap.
pub const GAP_MS: u64 = 15_000;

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
    /// Set if the leaders were in several regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regional: Option<Regional>,
}

/// How a cut was divided among regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Regional {
    /// The shards that were held together.
    pub groups: Vec<BTreeSet<u32>>,
    /// Every group was held at some instant within so long before the cut's time.
    pub spread_ms: u64,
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
    /// When each master key was last used.
    #[serde(default, skip_serializing_if = "KeyUse::is_empty")]
    pub key_use: KeyUse,
    /// The URL of the subject keys that it is sealed with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
    /// The privacy rules that it is sealed by.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_rules: Option<SealedRules>,
    /// The first round whose objects are all sealed with a key for each subject and namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_by_namespace: Option<u64>,
    /// The starts of those `pauses` in which the clock stepped ahead, while the cuts went on.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub clock_steps: BTreeSet<u64>,
    /// The rounds before this one are merged into packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged_round: Option<u64>,
    /// The latest proof of restorability that succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    /// The full backups that have lost objects, by their first round.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<u64, Loss>,
    /// The point of its cluster's lineage under which the round was written. Needs `Feature::Lineage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Point>,
    /// The other histories at the destination that the cluster has dismissed, each up to a time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dismissed: BTreeMap<HistoryId, u64>,
}

/// A successful reading of the newest full backup and its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proof {
    /// When it ended.
    pub time_ms: u64,
    /// The first round of that full backup.
    pub full: u64,
    /// The stored size of the data that it decoded.
    pub decoded_bytes: u64,
    /// The stored size of the data that a restore needs. All of that exists.
    pub needed_bytes: u64,
    /// All that it fetched, including the catalog and an older full backup.
    pub read_bytes: u64,
}

/// An object of a full backup or of its log is missing or damaged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// When that was found.
    pub found_ms: u64,
    /// Which object, and what is wrong with it.
    pub why: String,
}

/// The first and the last of the times that a loss affects, and the loss.
pub type LostSpan = (u64, u64, Loss);

/// The data objects from a round on were sealed by all privacy rules up to an ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SealedRules {
    /// The ID.
    pub last_rule: u64,
    /// The round.
    pub from_round: u64,
}

impl Summary {
    /// The first and the last time that was archived.
    #[must_use]
    pub fn window(&self) -> Option<(u64, u64)> {
        Some((self.fulls.first()?.from_ms?, self.until_ms))
    }

    /// Whether a time lies inside one of the `pauses`.
    pub(crate) fn is_paused_at(&self, time_ms: u64) -> bool {
        self.pauses.iter().any(|(from, until)| *from < time_ms && time_ms < *until)
    }

    /// Each complete full backup, with the first and the last time that is restored from it.
    pub(crate) fn spans(&self) -> Vec<(&Full, u64, u64)> {
        let starts = self.fulls.iter().filter_map(|full| Some((full, full.from_ms?)));
        let ends = starts.clone().skip(1).map(|(_, next)| next.saturating_sub(1)).chain([self.until_ms]);
        starts.zip(ends).map(|((full, from), until)| (full, from, until)).collect()
    }

    /// The newest part of the window in which no object is known to be lost.
    #[must_use]
    pub fn intact_window(&self) -> Option<(u64, u64)> {
        let spans = self.spans();
        let mut runs = spans.rsplit(|(full, ..)| self.losses.contains_key(&full.first_round));
        runs.find_map(|run| Some((run.first()?.1, run.last()?.2)))
    }

    /// The parts of the window in which a restore may fail, oldest first.
    #[must_use]
    pub fn lost_spans(&self) -> Vec<LostSpan> {
        let spans = self.spans().into_iter();
        spans
            .filter_map(|(full, from, until)| Some((from, until, self.losses.get(&full.first_round)?.clone())))
            .collect()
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
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Track {
    /// The log is archived up to here; `None` until the shard's first mark.
    pub archived: Option<Position>,
    /// The timestamp of that entry, if the replica could read it. Earlier releases leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_ms: Option<u64>,
    /// The key at which the newest full backup goes on, in Base64; `None` when it has all records.
    pub next_key: Option<String>,
    /// The highest index of a chunk of that backup.
    pub top: u64,
    /// The term of that entry. Earlier releases leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_term: Option<u64>,
    /// The timestamp of that entry, like `archived_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_ms: Option<u64>,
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
