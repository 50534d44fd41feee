//! Moves leadership: away from a node that stops, is impaired or has a full disk, and back to the preferred node.

use super::{ConsensusSide, Slot};
use cluster::Eligibility;
use consensus::{Config, Role};
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::Disk;

/// The time between two offers of leadership grows up to 2^n times.
const OFFERS_DOUBLED: u32 = 6;
/// A preferred node that could not lead when it was looked at so often in a row is not waited for. Once may be a pause of this process.
const MISSED_MAX: u32 = 2;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn step_down(&mut self, now: Mono) {
        self.resigned = true;
        for (shard, slot) in &mut self.slots {
            if slot.group.role() == Role::Leader {
                slot.wake(now);
            }
            slot.group.step_down(now);
            self.touched.insert(*shard);
        }
    }

    pub(super) fn resume(&mut self) {
        self.resigned = false;
        self.slots.values_mut().for_each(|slot| slot.group.allow_campaign());
    }

    pub(super) fn eligibility(&mut self, node: NodeId, eligibility: Eligibility, now: Mono) {
        let put = |set: &mut BTreeSet<NodeId>, holds: bool| if holds { set.insert(node) } else { set.remove(&node) };
        put(&mut self.full, eligibility == Eligibility::Full);
        if node == self.node {
            self.impaired = eligibility == Eligibility::Impaired;
        }
        if put(&mut self.unfit, eligibility != Eligibility::Eligible) {
            self.slots.values_mut().for_each(|slot| slot.group.avoid(&self.unfit));
        }
        if eligibility == Eligibility::Eligible {
            self.hand_back_to(node, now);
        }
        self.find_room(now);
    }

    /// A node can lead again: what this one leads in its place goes back to it, also where nobody writes.
    pub(super) fn hand_back_to(&mut self, node: NodeId, now: Mono) {
        for (shard, slot) in &mut self.slots {
            if slot.group.role() == Role::Leader && slot.placement.members.first() == Some(&node) && node != self.node {
                slot.missed = 0;
                slot.wake(now);
                self.touched.insert(*shard);
            }
        }
    }

    /// Hands leaderships to nodes that lead better: without room on the disk to those that have some, and from an impaired node to those
    /// that are fit.
    pub(super) fn find_room(&mut self, now: Mono) {
        if !self.disk_full && !self.impaired {
            return;
        }
        for (shard, slot) in &mut self.slots {
            let leaves = if self.disk_full {
                slot.majority_has_room(self.node, true, &self.full)
            } else {
                slot.group.membership().voters.iter().any(|voter| !self.unfit.contains(voter))
            };
            if slot.group.role() == Role::Leader && leaves {
                slot.wake(now);
                if self.disk_full || slot.has_successor() {
                    slot.evade(&self.config.raft, now);
                }
                self.touched.insert(*shard);
            }
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Hands leadership to a node that is fit, if there is one: at most once in the time that an attempt may take.
    pub(super) fn evade(&mut self, raft: &Config, now: Mono) {
        if now.since(self.evaded_at) < raft.election_timeout {
            return;
        }
        if let Some(to) = self.group.fit_transferee() {
            self.evaded_at = now;
            self.group.transfer_leader(to, now);
        }
    }

    /// Whether a fit node could take over without letting clients wait until it has caught up.
    fn has_successor(&self) -> bool {
        self.group.fit_transferee().is_some_and(|to| self.group.is_caught_up(to))
    }

    /// As leader, offers leadership to the node that the cluster map prefers, when that can take it. An offer in vain costs the lease of the
    /// term and holds up writes for an election timeout, so the time between two doubles. Returns whether that node is waited for: the group
    /// must not fall asleep before.
    pub(super) fn hand_back(&mut self, node: NodeId, interval: Duration, now: Mono) -> bool {
        let Some(preferred) = self.placement.members.first().copied().filter(|first| *first != node) else {
            return false;
        };
        if interval.is_zero() {
            return false;
        }
        if now.since(self.balanced_at) >= interval * (1 << self.offers.min(OFFERS_DOUBLED)) {
            self.balanced_at = now;
            if self.group.is_caught_up(preferred) {
                self.missed = 0;
                self.offers += 1;
                self.group.transfer_leader(preferred, now);
            } else {
                self.missed += 1;
            }
        }
        self.missed < MISSED_MAX
    }
}
