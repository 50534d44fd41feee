//! Going on without a majority, because an operator says that it is gone for good.
//!
//! The replica writes entries into its own log as if a leader had sent them and called them decided: an empty one, which decides whatever
//! the log holds, then one change of members after the other until nobody else votes. They are persisted and applied like any others, so a
//! process that ends on the way leaves an ordinary log, and other survivors follow it as learners.
//!
//! This breaks Raft's rules. It is sound only if those who are said to be gone never take part again, and no survivor has a more recent log.

use super::Group;
use crate::convert::entry_to_raft;
use crate::log::OlderEntries;
use crate::membership::{ChangeKind, MembershipChange};
use crate::message::{Entry, EntryKind};
use bytes::Bytes;
use stdx::Mono;

/// For so many election timeouts the group may show that it has a leader after all.
const TIMEOUTS_WAITED: u32 = 3;

impl<L: OlderEntries> Group<L> {
    /// Makes this replica the only voter, within some election timeouts. Nothing comes of it in one that holds nothing, or where a leader
    /// with a majority turns out to be there.
    pub fn decide_alone(&mut self, now: Mono) {
        self.wake(now);
        if !self.is_joining() {
            self.recover_at.get_or_insert(now + self.config.election_timeout * TIMEOUTS_WAITED);
        }
    }

    pub(super) fn tick_recovery(&mut self) {
        if self.recover_at.is_none_or(|at| self.clock.now < at) {
            return;
        }
        // One without a majority has stepped down by now.
        if self.is_leader() {
            self.recover_at = None;
            return;
        }
        // Each step is made from the membership that the one before it left.
        if !self.is_log_durable() || self.applied_index() < self.commit_index() {
            return;
        }
        if self.commit_index() < self.last_index() {
            return self.decree(EntryKind::Normal, Bytes::new());
        }
        match self.towards_alone() {
            Some(change) => self.decree(EntryKind::Membership, change.encode()),
            None => self.recover_at = None,
        }
    }

    fn towards_alone(&self) -> Option<MembershipChange> {
        let me = self.config.id;
        if self.membership.is_joint() {
            return Some(MembershipChange::leave());
        }
        let change = if self.membership.is_voter(me) {
            (ChangeKind::Learner, self.membership.voters.iter().copied().find(|id| *id != me)?)
        } else {
            (ChangeKind::Voter, me)
        };
        Some(MembershipChange::new(vec![change]))
    }

    /// Appends an entry in a term of its own, and takes it for decided.
    fn decree(&mut self, kind: EntryKind, data: Bytes) {
        let (term, index) = (self.term() + 1, self.last_index() + 1);
        self.run(|raw| {
            raw.raft.become_follower(term, raft::INVALID_ID);
            raw.raft.raft_log.append(&[entry_to_raft(Entry { term, index, kind, data })]);
            raw.raft.raft_log.commit_to(index);
        });
    }
}
