//! Forced recovery from quorum loss, when an operator declares the majority permanently lost.
//!
//! The replica appends entries to its own log and commits them without a quorum: first an empty entry, which commits the whole
//! log, then membership changes until it is the only voter. They are persisted and applied as usual, so a crash midway leaves an
//! ordinary log, and other survivors follow as learners.
//!
//! This breaks Raft's rules. It is safe only if the lost nodes never return, and no survivor has a more recent log.

use super::Group;
use crate::convert::entry_to_raft;
use crate::log::OlderEntries;
use crate::membership::{ChangeKind, MembershipChange};
use crate::message::{Entry, EntryKind};
use bytes::Bytes;
use stdx::Mono;

/// Election timeouts to wait for a leader before recovery is forced.
const TIMEOUTS_WAITED: u32 = 3;

impl<L: OlderEntries> Group<L> {
    /// Makes this replica the only voter, within some election timeouts. It has no effect on an empty replica, or if the group
    /// turns out to have a leader with a quorum.
    pub fn force_sole_voter(&mut self, now: Mono) {
        self.wake(now);
        if !self.is_joining() {
            self.recover_at.get_or_insert(now + self.config.election_timeout * TIMEOUTS_WAITED);
        }
    }

    pub(super) fn tick_recovery(&mut self) {
        if self.recover_at.is_none_or(|at| self.clock.now < at) {
            return;
        }
        // A leader without a quorum would have stepped down by now.
        if self.is_leader() {
            self.recover_at = None;
            return;
        }
        // Each change builds on the membership after the previous one.
        if !self.is_log_durable() || self.applied_index() < self.commit_index() {
            return;
        }
        if self.commit_index() < self.last_index() {
            return self.force_commit(EntryKind::Normal, Bytes::new());
        }
        match self.next_recovery_change() {
            Some(change) => self.force_commit(EntryKind::Membership, change.encode()),
            None => self.recover_at = None,
        }
    }

    fn next_recovery_change(&self) -> Option<MembershipChange> {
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

    /// Appends an entry in a new term, and commits it without a quorum.
    fn force_commit(&mut self, kind: EntryKind, data: Bytes) {
        let (term, index) = (self.term() + 1, self.last_index() + 1);
        self.run(|raw| {
            raw.raft.become_follower(term, raft::INVALID_ID);
            raw.raft.raft_log.append(&[entry_to_raft(Entry { term, index, kind, data })]);
            raw.raft.raft_log.commit_to(index);
        });
    }
}
