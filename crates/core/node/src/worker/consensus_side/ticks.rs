//! Ticks the groups that are awake, and lets idle ones hibernate.

use super::{ConsensusSide, Slot};
use crate::io::ConsensusOutput;
use cluster::PeerMessage;
use consensus::{Message, MessageKind, Role};
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, ShardId};
use storage::Disk;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn tick(&mut self, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let mut asleep: BTreeMap<NodeId, Vec<(ShardId, u64, u64)>> = BTreeMap::new();
        for (shard, slot) in &mut self.slots {
            if slot.handle.is_kept_awake(now) && slot.group.role() == Role::Leader {
                slot.wake(now);
                slot.active_at = now;
            }
            if slot.hibernating {
                if self.disk_full && slot.archive_lag.is_behind() && slot.start < slot.flushed.0 {
                    self.touched.insert(*shard);
                }
                continue;
            }
            slot.update_urgency(now);
            slot.group.tick(now);
            slot.watch_catch_up(now);
            self.touched.insert(*shard);
            if slot.group.role() != Role::Leader || slot.group.is_quarantined() {
                continue;
            }
            slot.reconcile_membership(self.node, now, out);
            let awaits_preferred = !self.resigned && slot.hand_back(self.node, self.config.balance_interval, now);
            if !awaits_preferred
                && slot.group.can_hibernate()
                && slot.is_placed()
                && now.since(slot.active_at) >= self.config.hibernate_after
                && slot.barriers.is_empty()
            {
                slot.hibernating = true;
                slot.group.hibernate();
                for peer in slot.group.peers() {
                    asleep.entry(peer).or_default().push((*shard, slot.group.term(), slot.group.last_index()));
                }
            }
        }
        self.budget_catch_up();
        self.review_rationing(out);
        self.remove_released(now, out);
        self.remove_merged_logs(now);
        self.shed_leadership(now);
        out.extend(asleep.into_iter().map(|(to, shards)| ConsensusOutput::Send(to, PeerMessage::Hibernate { shards })));
    }

    pub(super) fn hibernate(&mut self, from: NodeId, shards: &[(ShardId, u64, u64)]) {
        for (shard, term, last) in shards {
            let Some(slot) = self.slots.get_mut(shard) else { continue };
            let group = &slot.group;
            if group.leader() == Some(from)
                && group.term() == *term
                && group.last_index() == *last
                && group.role() == Role::Follower
                && !group.is_quarantined()
            {
                slot.hibernating = true;
                slot.group.hibernate();
                // Entries that were retained for a lagging member can be truncated now.
                self.touched.insert(*shard);
            }
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Whether a message answers a heartbeat from before the group hibernated. It must not wake the group: with a long round
    /// trip, one is always in flight. The leader already knows that every follower is up to date.
    pub(super) fn is_late_heartbeat_response(&self, message: &Message) -> bool {
        self.hibernating && message.kind == MessageKind::HeartbeatResponse && message.term == self.group.term()
    }

    pub(super) fn wake(&mut self, now: Mono) {
        if self.hibernating {
            self.hibernating = false;
            self.active_at = now;
            self.group.wake(now);
        }
    }
}
