//! Decides how far a replica's log is truncated. Entries that the engine has flushed stay while something holds them:
//!
//! | Hold | Ends |
//! |---|---|
//! | A member lacks them | at the shard's share of the log; on a follower also for a full disk or a purge |
//! | A follower needs them after its snapshot | at the budget of `catch_up` |
//! | This replica is quarantined, and cannot send a snapshot instead | at the worker's limit, or on a full disk |
//! | A backup has not archived them | at the worker's limit; on a full disk, see `archive_lag` |
//! | A replication stream has not read them | at the worker's limit, on a full disk, or for a purge |

use super::{ConsensusSide, Slot};
use consensus::Role;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::Disk;
use storage::log::{LogReader, Record};

/// Truncating the log costs a record, so it waits until this many entries can be removed, unless it is urgent.
const TRUNCATE_ENTRIES_MIN: u64 = 256;

/// The limits on retained entries during one round.
struct Retention {
    /// Each shard's share of `worker_bytes`.
    shard_bytes: u64,
    /// The limit of a shard whose followers catch up after a snapshot.
    catch_up_bytes: u64,
    worker_bytes: u64,
    disk_full: bool,
    /// How long a full disk waits for the progress of an archive.
    archive_timeout: Duration,
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Truncates a shard's log as far as it may be. Returns whether the log could not be read.
    #[inline(never)]
    pub(super) fn truncate_log(&mut self, shard: ShardId, records: &mut Vec<Record>, now: Mono) -> bool {
        let limits = self.retention();
        let Some(slot) = self.slots.get_mut(&shard) else { return false };
        records.extend(slot.truncate_log(&self.log, &limits, now));
        slot.group.fault().is_some()
    }

    fn retention(&self) -> Retention {
        Retention {
            shard_bytes: self.log_bytes_kept() / self.slots.len().max(1) as u64,
            catch_up_bytes: self.log_bytes_catch_up,
            worker_bytes: self.config.log_bytes_kept,
            disk_full: self.disk_full,
            archive_timeout: self.archive_timeout(),
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Whether the log has entries that are applied and flushed.
    #[inline]
    pub(super) fn may_truncate(&self) -> bool {
        self.flushed.0.min(self.applied) > self.start
    }

    /// Truncates the flushed entries that nothing holds, and returns the log record for that.
    fn truncate_log(&mut self, log: &LogReader<D>, limits: &Retention, now: Mono) -> Option<Record> {
        let flushed = self.flushed.0.min(self.applied);
        let bytes = log.bytes(self.handle.id);
        let within_share = bytes <= limits.shard_bytes;
        let is_urgent = !within_share || limits.disk_full || self.start < self.purge_mark;
        let index_min = self.start + if is_urgent { 1 } else { TRUNCATE_ENTRIES_MIN };
        if flushed < index_min {
            return None;
        }
        let within_limit = within_share || log.live_bytes() <= limits.worker_bytes;
        // Each hold is the index after which entries must stay.
        let holds = [
            self.needed_by_members(limits).filter(|_| within_share),
            self.needed_to_catch_up().filter(|_| bytes <= limits.catch_up_bytes),
            self.group.is_quarantined().then_some(self.start).filter(|_| within_limit && !limits.disk_full),
            self.needed_by_archive(flushed, limits, now).filter(|_| within_limit),
            self.needed_by_streams(now).filter(|_| within_limit && !limits.disk_full),
        ];
        let index = holds.into_iter().flatten().fold(flushed, u64::min);
        if index < index_min {
            return None;
        }
        let term = self.group.term_of(index)?;
        self.group.compact(index, term);
        self.start = index;
        Some(Record::Start { shard: self.handle.id, index, term })
    }

    /// A follower's entries are only a spare copy of the leader's, so free space and erasure come first.
    fn needed_by_members(&self, limits: &Retention) -> Option<u64> {
        let replicated = self.group.replicated_index()?;
        if self.group.role() == Role::Leader {
            return Some(replicated);
        }
        (!limits.disk_full).then_some(replicated.max(self.purge_mark))
    }

    fn needed_by_streams(&self, now: Mono) -> Option<u64> {
        self.handle.log_holds.needed_by_streams(now).map(|index| index.max(self.purge_mark))
    }

    fn needed_by_archive(&mut self, flushed: u64, limits: &Retention, now: Mono) -> Option<u64> {
        let archived = self.handle.needed_by_backups().filter(|archived| *archived < flushed);
        self.archive_lag.observe(archived, now);
        archived.filter(|_| !limits.disk_full || !self.archive_lag.exceeds(limits.archive_timeout, now))
    }
}
