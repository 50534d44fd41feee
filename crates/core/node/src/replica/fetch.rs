//! Reads from the disk that a parked session waits for.

use command::SessionId;
use std::fmt;
use std::sync::Arc;
use stdx::{Mono, ShardId};
use storage::{Miss, Replica};

/// The misses of one task. The misses may be fetched at any time, in any order, on any threads.
pub struct Fetch {
    /// The input for the state side once all misses are fetched.
    pub fetched: Fetched,
    /// The task's deadline, after which the remaining misses may be skipped.
    pub deadline: Mono,
    pub(super) replica: Arc<Replica>,
    pub(super) misses: Vec<Miss>,
    /// How much of a range is read.
    pub(super) range_bytes: usize,
    /// Whether a detached string is read together with its key.
    pub(super) reads_strings: bool,
}

/// The end of a [`Fetch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetched {
    /// The shard that was read.
    pub shard: ShardId,
    /// The session that is parked for it.
    pub session: SessionId,
}

impl Fetch {
    /// The number of misses, at least one.
    #[must_use]
    pub fn count(&self) -> usize {
        self.misses.len()
    }

    /// Reads the miss with this index into the caches, and waits for the disk.
    pub fn run(&self, index: usize) {
        let record = self.replica.fetch(&self.misses[index], self.range_bytes).filter(|_| self.reads_strings);
        let next = record.and_then(|(key, value)| state::possible_miss_behind(key, &value, &self.replica.read()));
        if let Some(miss) = next {
            self.replica.fetch(&miss, 0);
        }
    }
}

impl fmt::Debug for Fetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fetch({}, {} misses)", self.fetched.shard, self.misses.len())
    }
}
