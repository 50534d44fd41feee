//! What a backup may read of a node's replicas: records from snapshots, and committed entries from the logs.

use crate::{Batch, View};
use serde::{Deserialize, Serialize};
use stdx::ShardId;

/// The replicas of a node.
pub trait Source {
    /// Visits about `max_bytes` of a shard's records from the key `from` on, all as of one entry at or after `min_index`.
    ///
    /// # Errors
    /// The replica cannot give them.
    fn records(
        &self,
        shard: ShardId,
        from: &[u8],
        min_index: u64,
        max_bytes: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<Scanned, Lack>;

    /// Visits about `max_bytes` of entries after `after`, up to the committed entry `last`, with their index and time. Returns the
    /// entry that it came to, which is beyond `after`.
    ///
    /// # Errors
    /// The replica cannot give them, and has visited none.
    fn entries(
        &self,
        shard: ShardId,
        after: Position,
        last: Position,
        max_bytes: usize,
        visit: &mut dyn FnMut(u64, u64, &Batch),
    ) -> Result<Position, Lack>;

    /// The entry after which a shard's log begins, and the last one that is applied.
    ///
    /// # Errors
    /// The replica cannot tell.
    fn span(&self, shard: ShardId) -> Result<(Position, Position), Lack>;

    /// The term of an entry; `None` if the log lacks it and does not begin after it.
    ///
    /// # Errors
    /// The replica cannot tell.
    fn term(&self, shard: ShardId, index: u64) -> Result<Option<u64>, Lack>;

    /// The timestamp of an entry, or 0 if it is one of Raft's own; `None` if the replica cannot read it.
    fn time_ms(&self, shard: ShardId, index: u64) -> Option<u64>;

    /// The sealer of records and entries, if the job has subject keys.
    fn sealer(&self) -> Option<&dyn Sealer> {
        None
    }
}

/// Seals the records of data subjects before they are uploaded.
///
/// # Errors
/// The replica or the keys cannot be read.
pub trait Sealer {
    /// Rewrites a chunk's puts. `view` is the snapshot that they were read from.
    fn seal_records(&self, shard: ShardId, view: &dyn View, records: &mut Batch) -> Result<(), Lack>;

    /// Rewrites consecutive entries. `view` has applied all of them.
    fn seal_entries(&self, shard: ShardId, view: &dyn View, batches: &mut [Batch]) -> Result<(), Lack>;

    /// The length of the longest prefix of a position among records that may be stored without a seal.
    fn nameless_len(&self, position: &[u8]) -> usize;
}

/// How far a scan of records came.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scanned {
    /// The entry as of which they were read.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Where to go on; `None` at the end of the shard.
    pub next_key: Option<Vec<u8>>,
    /// The estimated size of the rest.
    pub left_bytes: u64,
}

/// An entry of a shard's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// Its term, or 0 for the start of a log.
    pub term: u64,
}

/// Why a replica cannot give what it was asked for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Lack {
    /// The replica is missing, or has not applied that far.
    Behind,
    /// The log no longer has the entries.
    Gone,
    /// The replica cannot be read, for this reason.
    Unreadable(String),
}
