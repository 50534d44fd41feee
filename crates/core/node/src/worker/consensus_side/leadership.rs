//! Moves leadership: away from a node that stops, is impaired or has a full disk, and back to the preferred node.

use super::{ConsensusSide, Slot};
use cluster::Eligibility;
use consensus::{Config, Role};
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::Disk;

/// The interval between two offers of leadership doubles at most this often.
const OFFERS_DOUBLED: u32 = 6;
/// A leader stops waiting for a preferred node that was not ready at this many checks in a row. A single miss may be a
/// pause of this process.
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
        if put(&mut self.ineligible, eligibility != Eligibility::Eligible) {
            self.slots.values_mut().for_each(|slot| slot.group.avoid(&self.ineligible));
        }
        if eligibility == Eligibility::Eligible {
            self.hand_back_to(node, now);
        }
        self.shed_leadership(now);
    }

    /// A node is eligible again: wakes the groups that prefer it and are led here, so that idle ones transfer leadership too.
    pub(super) fn hand_back_to(&mut self, node: NodeId, now: Mono) {
        for (shard, slot) in &mut self.slots {
            if slot.group.role() == Role::Leader && slot.placement.members.first() == Some(&node) && node != self.node {
                slot.missed = 0;
                slot.wake(now);
                self.touched.insert(*shard);
            }
        }
    }

    /// Transfers leadership from a full disk to nodes with free space, and from an impaired node to eligible nodes.
    pub(super) fn shed_leadership(&mut self, now: Mono) {
        if !self.disk_full && !self.impaired {
            return;
        }
        for (shard, slot) in &mut self.slots {
            let leaves = if self.disk_full {
                slot.majority_has_space(self.node, true, &self.full)
            } else {
                slot.group.membership().voters.iter().any(|voter| !self.ineligible.contains(voter))
            };
            if slot.group.role() == Role::Leader && leaves {
                slot.wake(now);
                if self.disk_full || slot.has_successor() {
                    slot.transfer_to_eligible(&self.config.raft, now);
                }
                self.touched.insert(*shard);
            }
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Transfers leadership to an eligible node, if there is one, at most once per election timeout.
    pub(super) fn transfer_to_eligible(&mut self, raft: &Config, now: Mono) {
        if now.since(self.transferred_at) < raft.election_timeout {
            return;
        }
        if let Some(to) = self.group.eligible_transferee() {
            self.transferred_at = now;
            self.group.transfer_leader(to, now);
        }
    }

    /// Whether an eligible node is caught up, so that a transfer would not make clients wait.
    fn has_successor(&self) -> bool {
        self.group.eligible_transferee().is_some_and(|to| self.group.is_caught_up(to))
    }

    /// As leader, offers leadership to the preferred node once it is caught up. A failed transfer costs the term's
    /// lease and blocks writes for an election timeout, so the interval doubles with each offer. Returns whether the
    /// group still waits for that node, and so must not hibernate.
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
