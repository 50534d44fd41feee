//! The reads of a run share one check of freshness and one read lock.
//!
//! All commands of a run had arrived when the clock was read, so one state may answer them all: a lease that covers the first covers the rest.
//!
//! Invariants:
//! - The lock is kept only between reads that are answered at once, and only until they have visited `SHARED_BYTES_MAX`.
//! - While it is kept, its thread waits for nothing that may wait for a replica. Applying would deadlock with a second read lock.

use super::{Attempt, Locked, RECORD_BYTES, ReadTerms};
use crate::routes::RouteTable;
use cluster::Work;
use command::Reply;
use stdx::{Mono, ShardId, WallMs};

/// About a full run of GETs, which takes some microseconds.
const SHARED_BYTES_MAX: usize = 96 * RECORD_BYTES;

/// Reads the local replicas for one connection, at one reading of the clock.
pub struct RunReader<'t> {
    table: &'t RouteTable,
    locked: Option<Locked<'t>>,
}

impl<'t> RunReader<'t> {
    /// A reader that holds no lock yet.
    #[inline]
    #[must_use]
    pub fn new(table: &'t RouteTable) -> RunReader<'t> {
        RunReader { table, locked: None }
    }

    /// Whether it holds a replica's lock.
    #[inline]
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.locked.is_some()
    }

    /// Releases the lock. It must be called before anything but a read of keys runs, and before further input is decoded.
    #[inline]
    pub fn release(&mut self) {
        self.locked = None;
    }

    /// Answers a read-only command as [`super::read`] does, with a log index that the reply is no newer than.
    ///
    /// # Errors
    /// An attempt that has yet to be [finished](Attempt::finish). The lock is released then.
    #[inline(always)]
    pub fn read(
        &mut self,
        shard: ShardId,
        work: &Work,
        terms: ReadTerms,
        now: Mono,
        wall: WallMs,
    ) -> Result<(Reply, u64), Attempt> {
        if !self.locked.as_ref().is_some_and(|locked| locked.handle.id == shard && locked.terms == terms) {
            self.lock(shard, terms, now, wall);
        }
        let Some(locked) = &mut self.locked else { return Err(Attempt::Pass) };
        match locked.attempt_if_caught_up(work, now.0) {
            Attempt::Done(reply, applied, false) if locked.bytes < SHARED_BYTES_MAX => {
                Ok((reply, locked.handle.reply_index(terms.freshness, applied)))
            }
            attempt => {
                self.release();
                Err(attempt)
            }
        }
    }

    fn lock(&mut self, shard: ShardId, terms: ReadTerms, now: Mono, wall: WallMs) {
        self.release();
        if let Some(handle) = self.table.shards.get(&shard)
            && let Some(local) = &handle.local
        {
            self.locked = Locked::if_fresh(handle, local, terms, now, wall);
        }
    }
}
