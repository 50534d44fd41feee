//! Log retention for followers that receive a snapshot. Entries appended during the transfer must still be in the log
//! at the installation, or a large and busy shard would need one snapshot after another. So such a shard may use the
//! log space that the worker's other shards leave free.

use super::{ConsensusSide, Slot};
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::Disk;

/// After its transfer, a follower that acknowledges nothing for this long is given up. The state side times out the
/// transfer itself.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// A follower has caught up once it completes a round within this time (Raft thesis, section 4.2.1).
const ROUND_MAX: Duration = Duration::from_millis(250);
/// The most log bytes that one shard retains for catch-up, so that a large and busy shard leaves space for the others.
const CATCH_UP_BYTES_MAX: u64 = 128 << 20;

/// A follower that was sent a snapshot and has not caught up.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// It needs the entries after this index: first the snapshot's, then its match index.
    from: u64,
    /// When it last made progress.
    moved_at: Mono,
    /// The current round: the leader's last index at its start, and its start time.
    round: (u64, Mono),
}

impl CatchUp {
    /// Records the follower's match index, and whether the snapshot is still in transit. Returns whether the log must
    /// still retain entries for it.
    fn observe(&mut self, matched: u64, last: u64, is_sending: bool, now: Mono) -> bool {
        if matched > self.from || is_sending {
            self.moved_at = now;
        }
        self.from = self.from.max(matched);
        let (goal, began_at) = self.round;
        if matched >= last || (matched >= goal && now.since(began_at) < ROUND_MAX) {
            return false;
        }
        if matched >= goal {
            self.round = (last, now);
        }
        now.since(self.moved_at) < PROGRESS_TIMEOUT
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Retains the entries after `index`, at which a snapshot for `to` was taken.
    pub(super) fn keep_for(&mut self, to: NodeId, index: u64, now: Mono) {
        let round = (self.group.last_index(), now);
        self.catching_up.insert(to, CatchUp { from: index, moved_at: now, round });
    }

    /// Stops tracking followers that have caught up, are unreachable, or need compacted entries. A replica that does
    /// not lead tracks none.
    pub(super) fn watch_catch_up(&mut self, now: Mono) {
        if self.catching_up.is_empty() {
            return;
        }
        let (progress, last) = (self.group.progress(), self.group.last_index());
        let (start, snapshots) = (self.start, &self.snapshots);
        self.catching_up.retain(|id, follower| {
            let Some(peer) = progress.iter().find(|peer| peer.id == *id) else { return false };
            follower.observe(peer.matched, last, snapshots.contains(id), now) && follower.from >= start
        });
    }

    /// The index after which followers that catch up need the log.
    pub(super) fn needed_to_catch_up(&self) -> Option<u64> {
        self.catching_up.values().map(|follower| follower.from).min()
    }
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Computes how large a shard's log may grow while followers catch up. When the worker's log is at its limit, these
    /// shards share the space that the others leave, and followers of a shard above its share need another snapshot. A
    /// full disk retains nothing for catch-up.
    pub(super) fn budget_catch_up(&mut self) {
        let catching_up = self.slots.iter().filter(|(_, slot)| !slot.catching_up.is_empty());
        let log_sizes: Vec<u64> = catching_up.map(|(shard, _)| self.log.bytes(*shard)).collect();
        self.log_bytes_catch_up = 0;
        if log_sizes.is_empty() || self.disk_full {
            return;
        }
        let live = self.log.live_bytes();
        self.log_bytes_catch_up = CATCH_UP_BYTES_MAX;
        let kept = self.config.log_bytes_kept;
        if live >= kept {
            let others = live.saturating_sub(log_sizes.iter().sum());
            let share = kept.saturating_sub(others) / log_sizes.len() as u64;
            self.log_bytes_catch_up = share.min(CATCH_UP_BYTES_MAX);
        }
    }
}
