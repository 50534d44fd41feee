//! Followers that a snapshot brings up to date. What is written while it travels must still be in the log when it is
//! installed: otherwise a large and busy shard would need the next snapshot at once, and so on for ever. So the log of
//! such a shard may take the room that the worker's other shards leave.

use super::{ConsensusSide, Slot};
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::Disk;

/// A follower that confirms nothing for so long after its transfer is over is not waited for. The state side watches
/// over the transfer itself.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A follower that confirms within so long what was the end of the log before has caught up.
const ROUND_MAX: Duration = Duration::from_millis(250);
/// No shard is lent more: one that is large and busy leaves room to the others.
const LENT_BYTES_MAX: u64 = 128 << 20;

/// A follower that was sent a snapshot and has not caught up.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// It needs the entries behind this one: the snapshot's, then the last that it has confirmed.
    from: u64,
    /// When it last came nearer.
    moved_at: Mono,
    /// What it has to confirm next, the end of the log at that time.
    round: (u64, Mono),
}

impl CatchUp {
    /// Takes note of what the follower has confirmed, and of whether the snapshot is still on its way. Returns whether
    /// the log has to wait for it any longer.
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
        now.since(self.moved_at) < SILENCE_MAX
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// A snapshot that stands at `index` is about to be sent: the log keeps what comes behind it.
    pub(super) fn keep_for(&mut self, to: NodeId, index: u64, now: Mono) {
        let round = (self.group.last_index(), now);
        self.catching_up.insert(to, CatchUp { from: index, moved_at: now, round });
    }

    /// Forgets followers that have caught up, those that are silent, and those for which the log was not long enough;
    /// all of them when this replica does not lead.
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

    /// The entry behind which the log is needed by followers that catch up.
    pub(super) fn needed_to_catch_up(&self) -> Option<u64> {
        self.catching_up.values().map(|follower| follower.from).min()
    }
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Finds out how long the log of a shard may be while followers catch up. When the worker's log has no room left,
    /// these shards share what the others leave, and followers of those with more need another snapshot. Nothing is
    /// lent on a full disk.
    pub(super) fn lend_log(&mut self) {
        let borrowers = self.slots.iter().filter(|(_, slot)| !slot.catching_up.is_empty());
        let theirs: Vec<u64> = borrowers.map(|(shard, _)| self.log.bytes(*shard)).collect();
        self.log_bytes_lent = 0;
        if theirs.is_empty() || self.disk_full {
            return;
        }
        let live = self.log.live_bytes();
        self.log_bytes_lent = LENT_BYTES_MAX;
        let kept = self.config.log_bytes_kept;
        if live >= kept {
            let others = live.saturating_sub(theirs.iter().sum());
            let share = kept.saturating_sub(others) / theirs.len() as u64;
            self.log_bytes_lent = share.min(LENT_BYTES_MAX);
        }
    }
}
