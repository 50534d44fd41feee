//! Bookkeeping after each call into raft-rs, and the checks of the invariants.

use super::rejoin::{clear_removed_incarnations, incarnation_of};
use super::{Group, Role};
use crate::convert::message_from_raft;
use crate::log::{Log, OlderEntries};
use crate::message::{Membership, MessageKind};
use raft::RawNode;

/// raft-rs resets its election timer by zeroing the elapsed ticks. It never ticks, so any other value means no reset. This value
/// also makes it treat its own, coarser vote guard as expired.
pub(super) const RAFT_ELECTION_TICKS: usize = 2;

impl<L: OlderEntries> Group<L> {
    /// Calls raft-rs, then collects its messages and updates timers, lease and barriers.
    pub(super) fn run<R>(&mut self, call: impl FnOnce(&mut RawNode<Log<L>>) -> R) -> R {
        let before = (self.raft_role(), self.term());
        self.raw.raft.election_elapsed = RAFT_ELECTION_TICKS;
        let result = call(&mut self.raw);
        if !self.raw.raft.msgs.is_empty() {
            self.collect_messages();
        }
        if self.raw.raft.election_elapsed == 0 {
            self.clock.restart_wait();
        }
        if before != (self.raft_role(), self.term()) {
            self.changed_role(before.0);
        }
        if self.raw.raft.lead_transferee.is_some() {
            self.lease.revoke();
        }
        self.assert_indexes();
        result
    }

    #[cold]
    fn changed_role(&mut self, before: Role) {
        self.clock.draw_timeout();
        if before == Role::Leader {
            // A thread that has not seen the role change may still serve reads under the old lease.
            if let Some(end) = self.granted_until() {
                self.clock.guard_at_least_until(end);
            }
            self.barriers.lose_all();
            self.own_first = u64::MAX;
            self.resign_at = None;
            self.snapshots_asked.clear();
            self.rejoined.clear();
        }
        match self.raft_role() {
            Role::Leader => {
                self.lease.begin(&self.membership, self.clock.now);
                self.clock.clear_suspicion();
                self.own_first = self.last_index();
                self.uncommitted_bytes = 0;
                self.membership_witness = Some(self.own_first);
                self.broadcast = self.last_index();
                self.commit_sent = self.commit_index();
            }
            Role::Candidate => self.clock.became_candidate(),
            Role::Follower | Role::PreCandidate => {}
        }
    }

    fn collect_messages(&mut self) {
        let mut messages = std::mem::take(&mut self.raw.raft.msgs);
        for message in &mut messages {
            let Some(mut message) = message_from_raft(message) else {
                continue;
            };
            if message.kind == MessageKind::Snapshot {
                message.context = incarnation_of(&self.rejoined, message.to);
                self.raw.mut_store().withdraw(message.to);
                self.snapshots_asked.remove(&message.to);
            }
            message.pair = match message.kind {
                MessageKind::RequestVote | MessageKind::RequestPreVote => self.is_pair_with(message.to),
                // A peer that has acknowledged an entry is not joining.
                MessageKind::Append | MessageKind::Heartbeat => {
                    let is_unmatched = self.raw.raft.prs().get(message.to.0).is_some_and(|p| p.matched == 0);
                    is_unmatched && self.is_pair_with(message.to)
                }
                _ => false,
            };
            self.outbox.push(message);
        }
        // Reuses the allocation.
        messages.clear();
        self.raw.raft.msgs = messages;
    }

    /// Reloads the membership from raft-rs after a change.
    pub(super) fn refresh_membership(&mut self) {
        self.membership_witness = None;
        self.membership = Membership::from_raft(&self.raw.raft.prs().conf().to_conf_state());
        self.peers = self.membership.members_except(self.config.id);
        self.lease.recount(&self.membership);
        clear_removed_incarnations(&mut self.rejoined, self.raw.raft.prs());
    }

    /// Checks the group's invariants, including those that walk its peers, barriers and held messages. For the simulator and
    /// tests: it does no I/O and changes nothing.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        if self.has_log_fault() {
            return;
        }
        self.assert_indexes();
        self.raw.store().check_invariants();
        self.outbox.check_invariants();
        self.lease.check_invariants(&self.membership);
        self.barriers.check_invariants(self.is_leader());
        let (committed, last) = (self.commit_index(), self.last_index());
        assert!(self.emitted <= committed, "{} was emitted, but only {committed} is committed", self.emitted);
        assert!(
            self.installs.iter().all(|(_, index)| *index <= self.emitted),
            "a snapshot being installed counts as emitted"
        );
        if self.is_leader() {
            assert!(
                self.own_first <= self.broadcast && self.broadcast <= last,
                "a leader keeps the entries that it has sent"
            );
            assert!(
                self.raw.raft.prs().iter().all(|(_, p)| p.matched <= last),
                "no member matches beyond the leader's log"
            );
        } else {
            assert_eq!(self.own_first, u64::MAX, "only a leader has a first entry of its term");
            assert!(self.resign_at.is_none(), "only a leader has a deadline to resign");
            assert!(
                self.rejoined.is_empty() && self.snapshots_asked.is_empty(),
                "only a leader rebuilds other replicas"
            );
        }
    }

    /// The O(1) invariants, checked also in release: a group that violates one must not send or serve anything.
    pub(super) fn assert_indexes(&self) {
        if self.has_log_fault() {
            return;
        }
        let log = &self.raw.raft.raft_log;
        let (start, applied, committed, last) = (self.start().0, log.applied, log.committed, self.last_index());
        let installing = log.unstable_snapshot().is_some() || !self.installs.is_empty();
        assert!(installing || start <= applied, "the log begins after {start}, but only {applied} is applied");
        assert!(applied <= committed, "{applied} is applied, but only {committed} is committed");
        assert!(committed <= last, "{committed} is committed, but the log ends at {last}");
        assert!(log.persisted <= last, "{} is durable, but the log ends at {last}", log.persisted);
        assert!(applied <= self.emitted, "{applied} is applied, but only {} was handed out", self.emitted);
        assert!(
            self.term() >= self.saved.term,
            "term {} is below the one handed out, {}",
            self.term(),
            self.saved.term
        );
    }
}
