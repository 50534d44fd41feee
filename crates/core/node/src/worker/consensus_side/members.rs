//! Bringing the members of groups to what the cluster map wants: newcomers first follow, then vote, and only with them in place does
//! anybody go. The map says where to; each group's leader finds the next step from where the group is, so that a step that was
//! lost, done twice or begun by another leader does no harm.

use super::{ConsensusSide, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use cluster::{AdminCommand, ShardRecord};
use consensus::{ChangeKind, Membership, MembershipChange, Role};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::Disk;

/// How often the next step of a move is looked for.
const PURSUE_INTERVAL: Duration = Duration::from_millis(100);
/// How often a replica that is not wanted asks whether it may go.
const LEAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader waits for a newer map before it changes members though the map calls the move over.
const DOUBT: Duration = Duration::from_secs(2);
/// A follower that lacks at most so many entries may vote: what is decided from then on waits no longer for it than for others.
const CLOSE_ENTRIES: u64 = 1_000;

/// Where the replicas of a shard shall be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    /// The nodes that shall hold one; the first is to lead.
    pub members: Vec<NodeId>,
    /// Counts placements of the shard.
    pub epoch: u64,
    /// Whether others may be members still.
    pub moving: bool,
}

impl Placement {
    /// What a record of the cluster map says.
    #[must_use]
    pub fn of(record: &ShardRecord) -> Placement {
        let members = record.replicas.iter().map(|id| NodeId(*id)).collect();
        Placement { members, epoch: record.epoch, moving: record.moving }
    }
}

/// What a leader does next.
#[derive(PartialEq, Eq, Debug)]
enum Next {
    /// The members are the right ones.
    Done,
    /// It waits for a newcomer to catch up, or for a change to be over.
    Wait,
    /// Everything is in place but itself.
    HandOver,
    Change(Vec<(ChangeKind, NodeId)>),
}

fn next(me: NodeId, wanted: &[NodeId], membership: &Membership, is_close: impl Fn(NodeId) -> bool) -> Next {
    if membership.is_joint() {
        return Next::Wait;
    }
    let members = membership.members();
    if let Some(newcomer) = wanted.iter().find(|id| !members.contains(id)) {
        return Next::Change(vec![(ChangeKind::Learner, *newcomer)]);
    }
    let newcomers: Vec<NodeId> = wanted.iter().copied().filter(|id| !membership.is_voter(*id)).collect();
    if !newcomers.iter().all(|id| is_close(*id)) {
        return Next::Wait;
    }
    let gone = members.into_iter().filter(|id| !wanted.contains(id) && *id != me);
    let changes: Vec<_> = newcomers
        .into_iter()
        .map(|id| (ChangeKind::Voter, id))
        .chain(gone.map(|id| (ChangeKind::Remove, id)))
        .collect();
    match changes.is_empty() {
        false => Next::Change(changes),
        true if wanted.contains(&me) => Next::Done,
        true => Next::HandOver,
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Whether the map does not want this replica.
    pub(super) fn is_unwanted(&self, node: NodeId) -> bool {
        !self.placement.members.contains(&node)
    }

    /// Whether the members are those that the map wants, and the map knows.
    pub(super) fn is_placed(&self) -> bool {
        let (wanted, membership) = (&self.placement.members, self.group.membership());
        let complete =
            wanted.len() == membership.voters.len() && wanted.iter().all(|id| membership.voters.contains(id));
        !self.placement.moving && complete && membership.learners.is_empty() && !membership.is_joint()
    }

    /// Takes the group one step nearer to its placement, as its leader.
    pub(super) fn pursue(&mut self, node: NodeId, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if self.is_placed() || now.since(self.pursued_at) < PURSUE_INTERVAL {
            return;
        }
        // A move that is over was begun again by a leader with an older map, or the older map is the one here.
        if !self.placement.moving && now.since(self.led_since) < DOUBT {
            return;
        }
        self.pursued_at = now;
        let (progress, last) = (self.group.progress(), self.group.last_index());
        let is_close = |id| {
            let follows = progress.iter().find(|p| p.id == id && !p.snapshot_pending && p.recent_active);
            follows.is_some_and(|p| p.matched > 0 && p.matched + CLOSE_ENTRIES >= last)
        };
        match next(node, &self.placement.members, self.group.membership(), is_close) {
            Next::Wait => {}
            // Refused while another change is open, for example: then it is tried again.
            Next::Change(changes) => drop(self.group.propose_membership(MembershipChange::new(changes))),
            Next::HandOver => {
                let fit = self.placement.members.iter().copied().find(|id| self.group.is_caught_up(*id));
                // Where none is fit one of them has to do, or the move would not end before that changes.
                if let Some(to) = fit.or_else(|| self.group.pick_transferee()) {
                    self.group.transfer_leader(to, now);
                }
            }
            // Once the map says so, those who were members may be switched off.
            Next::Done if !self.group.secure_membership() => {}
            Next::Done => {
                let (shard, epoch) = (self.handle.id.0, self.placement.epoch);
                out.push(ConsensusOutput::AdminCommand(AdminCommand::Placed { shard, epoch }));
            }
        }
    }

    /// Asks whether this replica, which the map does not want, may go. Returns whether it may.
    fn may_go(&mut self, now: Mono) -> bool {
        if self.group.is_released() {
            return true;
        }
        if self.group.role() != Role::Leader && now.since(self.pursued_at) >= LEAVE_INTERVAL {
            self.pursued_at = now;
            self.group.ask_release(&self.placement.members, now);
        }
        false
    }
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Takes a shard's placement from a newer map. A hibernating group wakes only if its placement changed.
    pub(super) fn place(&mut self, shard: ShardId, placement: Placement, now: Mono) {
        if self.slots.get(&shard).is_some_and(|slot| slot.hibernating && slot.placement == placement) {
            return;
        }
        self.with(shard, now, |slot| {
            slot.group.introduce(&placement.members);
            if let Some(first) = placement.members.first() {
                slot.group.prefer(*first);
            }
            slot.placement = placement;
            slot.led_since = now;
            (slot.offers, slot.missed) = (0, 0);
        });
    }

    /// Replicas that are neither wanted nor needed go.
    pub(super) fn let_go(&mut self, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let node = self.node;
        let mut unwanted = self.slots.iter_mut().filter(|(_, slot)| slot.is_unwanted(node));
        let Some(shard) = unwanted.find_map(|(shard, slot)| slot.may_go(now).then_some(*shard)) else { return };
        drop(unwanted);
        self.dismiss(shard, now, out);
    }

    /// The replica of a shard goes: nobody counts on what it holds.
    pub(super) fn dismiss(&mut self, shard: ShardId, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if self.withdraw(shard, now, out).is_some() {
            self.removed.insert(shard);
            out.push(ConsensusOutput::State(StateEvent::Released(shard)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(list: &[u64]) -> Vec<NodeId> {
        list.iter().map(|id| NodeId(*id)).collect()
    }

    /// Follows the steps from one placement to another, as node 1 while it leads, and tells them.
    fn story(from: &[u64], to: &[u64]) -> Vec<String> {
        let (wanted, mut membership) = (ids(to), Membership::of_voters(ids(from)));
        let mut steps = Vec::new();
        loop {
            let step = next(NodeId(1), &wanted, &membership, |_| true);
            let Next::Change(changes) = &step else {
                steps.push(format!("{step:?}"));
                return steps;
            };
            let mut told = Vec::new();
            for (kind, id) in changes {
                told.push(format!("{kind:?} {}", id.0));
                membership.voters.retain(|other| other != id);
                membership.learners.retain(|other| other != id);
                match kind {
                    ChangeKind::Voter => membership.voters.push(*id),
                    ChangeKind::Learner => membership.learners.push(*id),
                    ChangeKind::Remove => {}
                }
            }
            steps.push(told.join(", "));
        }
    }

    #[test]
    fn newcomers_follow_before_they_vote_and_vote_before_others_go() {
        assert_eq!(story(&[1, 2, 3], &[1, 2, 3]), ["Done"]);
        assert_eq!(story(&[1, 2, 3], &[1, 2, 4]), ["Learner 4", "Voter 4, Remove 3", "Done"]);
        assert_eq!(story(&[1], &[1, 2, 3]), ["Learner 2", "Learner 3", "Voter 2, Voter 3", "Done"]);
        assert_eq!(story(&[1, 2, 3], &[2, 3, 4]), ["Learner 4", "Voter 4", "HandOver"]);
        assert_eq!(story(&[1, 2, 3], &[1]), ["Remove 2, Remove 3", "Done"]);
    }

    #[test]
    fn nobody_goes_before_the_newcomer_has_caught_up() {
        let membership = Membership { learners: ids(&[4]), ..Membership::of_voters(ids(&[1, 2, 3])) };
        assert_eq!(next(NodeId(1), &ids(&[1, 2, 4]), &membership, |_| false), Next::Wait);
        let joint = Membership { voters_outgoing: ids(&[1, 2, 3]), ..Membership::of_voters(ids(&[1, 2, 4])) };
        assert_eq!(next(NodeId(1), &ids(&[1, 2, 4]), &joint, |_| true), Next::Wait);
    }
}
