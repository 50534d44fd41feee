//! The replicated log: one per worker, shared by all its groups, in preallocated segment files.
//!
//! ```text
//!   WriteSet ─ append ─▶ round: record record … commit ─ write_at ─▶ current segment ─ sync ─▶ visible to LogReader
//!                                                                          │ full
//!   00000004.log  00000005.log  00000006.log ◀──────── rotate ─────────────┘
//!     └── reclaim: copy the few live entries into the current segment, raise `base`, recycle the file ──▶ 00000007.free
//! ```
//!
//! Invariants:
//! - A round is atomic and never spans segments. A segment is synced before the next one is written.
//! - Segments are freed oldest first. So a record that voids others (a replaced suffix, a start, a removal) is never freed before them,
//!   and need not be kept for its own sake.
//! - `base` ≤ the segment of every live record ≤ the current segment.
//! - A file is named `NNNNNNNN.log` only after its header is durable, and loses that name before it is overwritten.
//! - Before a round counts as synced, the head marker names its segment: losing the newest segment is damage, not a shorter log.
//! - Every read verifies checksums. Synced bytes that do not verify are damage, never a torn tail.
//! - New entries are encrypted with the active key. A file holds nothing under an older key than the one in its header, so it is
//!   recycled only while that key is active. A key that is missing or wrong is never reported as damage.
//!
//! Not here: what an entry means, when to compact, threads.

mod ahead;
mod format;
mod head;
mod index;
mod pool;
mod purge;
mod reader;
mod reclaim;
mod recover;
mod replay;
mod runs;
mod scan;
mod seal;
mod writer;

#[cfg(test)]
mod tests;

pub use pool::Preparer;
pub use reader::LogReader;
pub use reclaim::Reclaimed;
pub use writer::LogWriter;

use crate::disk::Disk;
use bytes::Bytes;
use encryption::{KeyError, Keys, NoKeys};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use stdx::ShardId;

/// Opens logs.
pub struct Log;

impl Log {
    /// Opens the log in `disk`, creating it if absent, and recovers all synced rounds. The writer belongs to one thread; readers may be
    /// cloned into any.
    ///
    /// # Errors
    /// `Newer` and `Foreign` for a segment of a later format or another log; `Full` when the first segment does not fit; `Io`. Damage
    /// is no error, but is reported in `Recovered`: unaffected groups continue.
    pub fn open<D: Disk>(disk: D, options: LogOptions) -> Result<(LogWriter<D>, LogReader<D>, Recovered), LogError> {
        Log::open_with_keys(disk, options, Arc::new(NoKeys))
    }

    /// As [`Log::open`], for a log whose entries are encrypted while `keys` has an active key.
    ///
    /// # Errors
    /// As `open`, and `Key` when a segment needs a key that is missing.
    pub fn open_with_keys<D: Disk>(
        disk: D,
        options: LogOptions,
        keys: Arc<dyn Keys>,
    ) -> Result<(LogWriter<D>, LogReader<D>, Recovered), LogError> {
        recover::open(disk, options, keys)
    }
}

/// One entry of a shard's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    /// The term of the leader that created it.
    pub term: u64,
    /// Its position, from 1.
    pub index: u64,
    /// The type of `data`: the consensus side's tag, opaque to the log.
    pub kind: u8,
    /// The payload.
    pub data: Bytes,
}

/// Raft's persistent state of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The latest term seen.
    pub term: u64,
    /// The candidate that this replica voted for in `term`; 0 for none.
    pub vote: u64,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// A point in a shard's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position {
    /// The entry's index; 0 before the first.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
}

/// One change to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// Entries with consecutive indexes. The first may be at most one beyond the last entry; everything of the shard at or
    /// above it is replaced.
    Entries {
        /// The shard.
        shard: ShardId,
        /// The entries.
        entries: Vec<LogEntry>,
    },
    /// Term, vote and commit index.
    HardState {
        /// The shard.
        shard: ShardId,
        /// The state.
        state: HardState,
    },
    /// The log of this shard begins after this position: compaction, or an installed snapshot. Entries at or below it are
    /// gone. Entries above it stay if the log holds exactly this position; otherwise (a snapshot beyond the last entry, or
    /// of another history) all are gone.
    Start {
        /// The shard.
        shard: ShardId,
        /// The last entry that is gone.
        index: u64,
        /// Its term.
        term: u64,
    },
    /// Removes all of the shard's state, its quarantine included.
    Remove {
        /// The shard.
        shard: ShardId,
    },
}

impl Record {
    /// The shard that it applies to.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Record::Entries { shard, .. }
            | Record::HardState { shard, .. }
            | Record::Start { shard, .. }
            | Record::Remove { shard } => *shard,
        }
    }
}

/// Changes that become durable together or not at all. One without records writes a marker that proves to recovery that
/// everything before it was synced: see [`LogWriter::append_proof`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteSet {
    /// The changes in order.
    pub records: Vec<Record>,
}

/// How a log is kept.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Identifies the log: cluster, node and worker, hashed with a secret, because knowing it allows forging records inside entries. A
    /// log of another identity is refused.
    pub identity: u64,
    /// Bytes of a segment file. A larger round gets a segment of its own size.
    pub segment_bytes: u32,
    /// Freed segment files kept for the next segments; more are removed.
    pub max_recycled: usize,
    /// Free bytes of the file system that entries never use. Hard states, starts and reclaiming may.
    pub reserve_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions { identity: 0, segment_bytes: 64 << 20, max_recycled: 4, reserve_bytes: 128 << 20 }
    }
}

/// Smallest segment: four pages, one of them the header.
pub const SEGMENT_BYTES_MIN: u32 = 16 << 10;
/// Largest segment to configure; offsets are 32 bits and a large round must still fit beside.
pub const SEGMENT_BYTES_MAX: u32 = 1 << 30;
/// Largest payload of one entry: four of the largest values.
pub const ENTRY_BYTES_MAX: usize = 256 << 20;
/// Largest encoded write set.
pub const ROUND_BYTES_MAX: u64 = 1 << 30;

/// A place in the log whose synced bytes are corrupt or missing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Damage {
    /// The affected shard. `None` if it cannot be determined: every known group of the log is then quarantined.
    pub shard: Option<ShardId>,
    /// The segment's sequence number.
    pub segment: u32,
    /// The offset in it.
    pub offset: u32,
}

impl Damage {
    /// The name of the segment's file in the log's directory.
    #[must_use]
    pub fn file_name(&self) -> String {
        pool::Name::Segment(self.segment).text()
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard {
            Some(shard) => write!(f, "log of {shard} in segment {} at {}", self.segment, self.offset),
            None => write!(f, "log in segment {} at {}", self.segment, self.offset),
        }
    }
}

/// Why a log operation failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogError {
    /// The disk is full. Nothing was written, and the log accepts writes again once space is freed.
    #[error("the log's disk is full")]
    Full,
    /// A write or sync has failed with this error. The disk's contents are unknown, so this process must stop.
    #[error("{0}")]
    Poisoned(String),
    /// An operating system error.
    #[error("log {operation}: {text}")]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The system's class of error.
        kind: io::ErrorKind,
        /// The system's message.
        text: String,
    },
    /// The shard's log is corrupt. The replica must be quarantined and rebuilt: `Remove`, then a snapshot.
    #[error("damaged {0}")]
    Damaged(Damage),
    /// Intact entries cannot be decrypted. Rebuilding the replica would destroy them, so this process must stop.
    #[error("the log cannot be decrypted: {0}")]
    Key(#[from] KeyError),
    /// Written by a later version of this software.
    #[error("log segment {segment} has format {version}, this version reads up to {FORMAT}", FORMAT = format::FORMAT_ENCRYPTED)]
    Newer {
        /// The segment.
        segment: u32,
        /// Its format.
        version: u32,
    },
    /// The log of another cluster, node or worker.
    #[error("log segment {segment} belongs to {found:016x}, expected {expected:016x}")]
    Foreign {
        /// The segment.
        segment: u32,
        /// The identity it carries.
        found: u64,
        /// This log's identity.
        expected: u64,
    },
    /// The entry asked for is at or below the log's start.
    #[error("entries of {shard} begin at {first}")]
    Compacted {
        /// The shard.
        shard: ShardId,
        /// The lowest index there may be.
        first: u64,
    },
    /// An invalid write set or option. Nothing was written.
    #[error("invalid request to the log: {0}")]
    Invalid(&'static str),
}

impl LogError {
    pub(crate) fn poisoned(error: std::io::Error) -> LogError {
        LogError::Poisoned(format!("a write or sync failed: {error}"))
    }

    pub(crate) fn io(operation: &'static str) -> impl Fn(io::Error) -> LogError {
        move |e| LogError::Io { operation, kind: e.kind(), text: e.to_string() }
    }
}

/// The result of recovery.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Healthy groups.
    pub groups: BTreeMap<ShardId, RecoveredGroup>,
    /// One item for each quarantined group, which must be rebuilt, and for each damaged place whose shard is unknown.
    pub damaged: Vec<Damage>,
    /// Truncations, freed segments and repairs, for the operator.
    pub notes: Vec<Note>,
}

/// A group as recovery found it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecoveredGroup {
    /// The log begins after this.
    pub start: Position,
    /// The last hard state.
    pub hard_state: HardState,
    /// The last entry; `start` when there is none.
    pub last: Position,
}

/// A recovery action that loses no synced data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Note {
    /// A round that was being written when the process ended was cut.
    TornTail {
        /// The segment.
        segment: u32,
        /// Where it ends.
        offset: u32,
    },
    /// A segment's header did not verify; its records did.
    HeaderDamaged {
        /// The segment.
        segment: u32,
    },
    /// The newest segment was cut short behind its last round.
    UnusedPartCut {
        /// The segment.
        segment: u32,
    },
    /// A round's commit did not verify, but all its records are intact.
    CommitDamaged {
        /// The segment.
        segment: u32,
        /// The commit's offset.
        offset: u32,
    },
    /// A segment that was prepared but never written was removed.
    EmptyRemoved {
        /// The segment.
        segment: u32,
    },
    /// A segment that had been freed before the process ended was freed again.
    Freed {
        /// The segment.
        segment: u32,
    },
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::TornTail { segment, offset } => write!(f, "cut an unfinished round in segment {segment} at {offset}"),
            Note::HeaderDamaged { segment } => {
                write!(f, "the header of segment {segment} is damaged, its records are read")
            }
            Note::UnusedPartCut { segment } => write!(f, "segment {segment} is cut short, its records are complete"),
            Note::CommitDamaged { segment, offset } => {
                write!(f, "a commit in segment {segment} at {offset} is damaged, its round is complete")
            }
            Note::EmptyRemoved { segment } => write!(f, "removed the unused segment {segment}"),
            Note::Freed { segment } => write!(f, "freed the obsolete segment {segment}"),
        }
    }
}
