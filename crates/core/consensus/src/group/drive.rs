//! Inputs that make time and the protocol advance.

use super::leave::Leave;
use super::{Group, RECENT_BYTES, Role};
use crate::check::{LocalState, check};
use crate::convert::message_to_raft;
use crate::error::StepError;
use crate::log::{Log, OlderEntries};
use crate::message::{Message, MessageKind};
use crate::ready::Urgency;
use crate::steady;
use crate::writes::Extent;
use raft::RaftLog;
use raft::eraftpb::{self, MessageType};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// The most committed but unapplied entries with which a replica may campaign.
const BACKLOG_MAX: u64 = 1 << 14;

/// The longest vote guard that a leader can request, in milliseconds.
const GUARD_ASKED_MAX: i64 = 60_000;

impl<L: OlderEntries> Group<L> {
    /// Advances the timers for elections, heartbeats and timeouts. Call it at any rate; the configured tick is a good one.
    pub fn tick(&mut self, now: Mono) {
        self.clock.observe(now);
        if self.has_log_fault() {
            return;
        }
        if self.hibernating {
            self.clock.skip();
            return;
        }
        self.clock.count();
        self.tick_joiner();
        self.tick_recovery();
        self.tick_quarantine();
        if self.is_leader() { self.tick_leader() } else { self.tick_follower() }
    }

    fn tick_leader(&mut self) {
        if self.resign_at.is_some_and(|at| self.clock.now >= at) {
            self.resign();
            return;
        }
        if self.resign_at.is_some() {
            self.find_successor();
        }
        if self.clock.waited >= self.config.election_timeout {
            self.clock.restart_wait();
            self.snapshots_asked.clear();
            self.run(|raw| {
                let mut check_quorum = eraftpb::Message::default();
                check_quorum.set_msg_type(MessageType::MsgCheckQuorum);
                // It fails only for messages from outside.
                let _ = raw.raft.step(check_quorum);
                raw.raft.abort_leader_transfer();
            });
            if !self.is_leader() {
                return;
            }
        }
        if self.clock.since_heartbeat >= self.config.heartbeat {
            // The remainder carries over, up to one tick, so that a long pause causes no burst.
            let rest = self.clock.since_heartbeat - self.config.heartbeat;
            self.clock.since_heartbeat = rest.min(self.config.tick);
            self.run(|raw| raw.ping());
        }
        let committed = self.commit_index();
        if committed > self.commit_sent {
            self.commit_sent = committed;
            self.run(|raw| raw.raft.bcast_append());
        }
    }

    fn tick_follower(&mut self) {
        if self.clock.is_election_due() && self.can_campaign() && !self.is_campaign_futile() {
            self.clock.campaigned();
            // It fails only for messages from outside.
            let _ = self.run(|raw| raw.campaign());
        }
    }

    /// A campaign needs an eligible voter whose vote guard has expired.
    fn can_campaign(&self) -> bool {
        self.is_eligible() && self.raw.raft.promotable() && !self.clock.is_guarded()
    }

    /// A new leader, also by transfer, needs a fully durable log and a small apply backlog: it cannot serve until it has caught
    /// up, and raft-rs scans the backlog for membership changes.
    fn is_eligible(&self) -> bool {
        let backlog = self.commit_index() - self.applied_index();
        self.may_campaign && self.is_log_durable() && backlog <= BACKLOG_MAX
    }

    pub(super) fn is_log_durable(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted == log.last_index() && log.unstable_snapshot().is_none()
    }

    /// Processes a message. `now` must have been read after it arrived: an earlier reading would shorten the vote guard that
    /// protects the sender's lease.
    ///
    /// # Errors
    /// When it was not processed. Apart from `LogLost` and `Fenced`, that is as if it had been lost.
    pub fn step(&mut self, message: impl Into<Box<Message>>, now: Mono) -> Result<(), StepError> {
        let mut message = message.into();
        self.clock.observe(now);
        check_log(self.raw.store())?;
        if self.is_joining() && message.kind == MessageKind::Heartbeat {
            // Until it gets `Joining`, the leader relies on the acknowledgements of an earlier incarnation.
            message.commit = message.commit.min(self.last_index());
        }
        let here =
            LocalState { id: self.config.id, term: self.term(), is_leader: self.is_leader(), last: self.last_index() };
        check(&message, &here)?;
        self.wake(now);
        match message.kind {
            MessageKind::Joining => {
                self.handle_joining(&message);
                return Ok(());
            }
            MessageKind::Leaving => {
                self.handle_leaving(*message);
                return Ok(());
            }
            MessageKind::Repair => {
                self.handle_repair(message.from);
                return Ok(());
            }
            MessageKind::Released => {
                self.handle_released(&message);
                return Ok(());
            }
            MessageKind::Append | MessageKind::Heartbeat | MessageKind::Snapshot => self.leave = Leave::Stays,
            _ => {}
        }
        if self.ignores(&message) { Ok(()) } else { self.step_raft(message) }
    }

    /// Passes a checked message to raft-rs, and processes the fields that this crate adds to it.
    fn step_raft(&mut self, mut message: Box<Message>) -> Result<(), StepError> {
        let Message { kind, from, term, index, sent_at, pair, .. } = *message;
        let asked = guard_asked(&message);
        let awaits_commit =
            kind == MessageKind::AppendResponse && message.priority > 0 && message.commit < message.index;
        if kind == MessageKind::RequestPreVoteResponse && message.reject && term < self.term() {
            // raft-rs drops rejections from lower terms, and with them their commit index. A replica would then wait forever for
            // the vote of a former voter with a lower term and a longer log.
            message.term = self.term();
        }
        let mark = self.outbox.mark();
        match kind {
            MessageKind::Append if steady::step_append(&mut self.raw.raft, &mut message) => {
                self.clock.restart_wait();
                self.outbox.push(message);
            }
            MessageKind::AppendResponse if steady::step_response(&mut self.raw.raft, &message) => {}
            _ => self.step_any(*message)?,
        }
        let of_this_term = self.term() == term;
        match kind {
            MessageKind::Append | MessageKind::Heartbeat | MessageKind::Snapshot
                if of_this_term && self.leader() == Some(from) =>
            {
                self.clock.heard_leader(asked);
                self.recover_at = None;
                self.echo(mark, from, sent_at);
                self.after_leader_message(from, pair, mark);
                if kind == MessageKind::Heartbeat {
                    self.learn_replicated(index);
                }
            }
            MessageKind::AppendResponse | MessageKind::HeartbeatResponse if of_this_term && self.is_leader() => {
                self.lease.echoed(from, sent_at, &self.membership, self.clock.now);
                if awaits_commit {
                    self.eager.insert(from);
                }
            }
            _ => {}
        }
        if kind == MessageKind::Snapshot {
            self.refresh_membership();
        }
        Ok(())
    }

    #[inline(never)]
    fn step_any(&mut self, message: Message) -> Result<(), StepError> {
        let from = message.from;
        let Some(message) = message_to_raft(message) else { return Ok(()) };
        let outcome = self.run(|raw| raw.step(message));
        check_log(self.raw.store())?;
        outcome.map_err(|_| StepError::UnknownPeer(from))
    }

    /// Whether raft-rs must not see a message.
    fn ignores(&self, message: &Message) -> bool {
        if self.is_ignored_while_joining(message) || self.is_from_earlier_incarnation(message) {
            return true;
        }
        match message.kind {
            // raft-rs checks this only for higher terms, and counts it in ticks.
            MessageKind::RequestVote | MessageKind::RequestPreVote => {
                let bypasses = message.context.as_ref() == raft::CAMPAIGN_TRANSFER;
                message.term >= self.term() && !bypasses && self.is_guarded()
            }
            // A campaign starts with a durable log, and raft-rs relies on that when it wins.
            MessageKind::RequestVoteResponse | MessageKind::RequestPreVoteResponse => !self.is_log_durable(),
            MessageKind::TimeoutNow => !self.is_eligible() || self.is_quarantined(),
            // raft-rs would forward it, which panics for a message from a peer.
            MessageKind::TransferLeader => !self.is_leader(),
            _ => false,
        }
    }

    /// Whether a vote guard protects a leader, possibly this replica.
    fn is_guarded(&self) -> bool {
        if self.clock.is_guarded() {
            return true;
        }
        if !self.is_leader() {
            return false;
        }
        let confirmed = self.lease.start(&self.membership, self.clock.now).unwrap_or_default();
        self.clock.now < confirmed.max(self.lease.since()) + self.config.vote_guard
    }

    /// Sets how soon this replica wants committed entries while it is a follower.
    pub fn set_urgency(&mut self, urgency: Urgency) {
        self.urgency = urgency;
    }

    /// Adds the leader's stamp and this replica's eager flag to the responses queued since `mark`.
    fn echo(&mut self, mark: usize, leader: NodeId, sent_at: u64) {
        let (term, is_eager) = (self.term(), self.urgency == Urgency::Eager);
        for answer in self.outbox.fresh_since(mark) {
            let is_answer = matches!(answer.kind, MessageKind::AppendResponse | MessageKind::HeartbeatResponse);
            if is_answer && answer.to == leader && answer.term == term {
                answer.sent_at = sent_at;
                answer.priority = i64::from(is_eager && !answer.reject);
            }
        }
    }

    /// Reports that all persists up to `number` are durable. Output that depended on them is in the next `ready`.
    pub fn persisted(&mut self, number: u64, now: Mono) {
        self.clock.observe(now);
        self.outbox.durable(number);
        if self.has_log_fault() {
            return;
        }
        let Extent { snapshot, last } = self.writes.finish(number);
        if let Some(index) = snapshot {
            self.run(|raw| raw.raft.on_persist_snap(index));
        }
        let is_sole_voter = self.membership.voters.len() == 1;
        // An entry that was replaced and has returned is durable only once it has been written again.
        if let Some(last) = last.filter(|last| self.raw.store().is_written(last.index))
            && !steady::persist(&mut self.raw.raft, last, is_sole_voter)
        {
            self.run(|raw| raw.raft.on_persist_entries(last.index, last.term));
        }
        while let Some((_, index)) = self.installs.front().copied().filter(|(n, _)| *n <= number) {
            self.installs.pop_front();
            if index > self.applied_index() {
                self.run(|raw| raw.advance_apply_to(index));
            }
        }
        trim(&mut self.raw.raft.raft_log);
    }

    /// Reports that the state machine has applied up to `index`, which was emitted as committed. Membership entries must have
    /// gone through `apply_membership` before.
    pub fn applied(&mut self, index: u64) {
        assert!(index <= self.emitted, "{index} is reported applied, but only {} was handed out", self.emitted);
        if index <= self.applied_index() || self.has_log_fault() {
            return;
        }
        self.run(|raw| raw.advance_apply_to(index));
        trim(&mut self.raw.raft.raft_log);
    }

    /// Truncates the log up to `index`, which must be applied and durable in the state machine.
    pub fn compact(&mut self, index: u64, term: u64) {
        if index <= self.start().0 || self.has_log_fault() {
            return;
        }
        assert!(
            index <= self.applied_index(),
            "the log cannot begin after {index}: only {} is applied",
            self.applied_index()
        );
        self.raw.mut_store().compact(index, term);
        self.assert_indexes();
    }

    /// Stops the timers until `wake` or the next message, proposal or barrier. For idle groups whose nodes have another failure
    /// detector.
    pub fn hibernate(&mut self) {
        self.hibernating = true;
        // A group hibernates only when all its logs are equal, and no further heartbeat will report that.
        self.replicated = Some(self.last_index());
    }

    /// Restarts the timers from `now`. A leader sends a heartbeat at its next tick.
    #[inline]
    pub fn wake(&mut self, now: Mono) {
        self.clock.observe(now);
        if !self.hibernating {
            return;
        }
        self.hibernating = false;
        self.clock.skip();
        self.clock.since_heartbeat = self.config.heartbeat;
        if self.is_leader() {
            // Followers that woke first must not depose a leader that is about to send a heartbeat.
            self.clock.guard_for(self.config.vote_guard);
        }
    }

    /// Whether the group needs no timers: all entries are durable, applied, and known everywhere to be committed.
    #[must_use]
    pub fn can_hibernate(&self) -> bool {
        let (last, applied) = (self.last_index(), self.applied_index());
        let settled = applied == last && self.is_log_durable() && self.outbox.is_empty() && !self.outbox.is_waiting();
        let decided = !self.raw.raft.has_pending_conf() && !self.membership.is_joint() && !self.barriers.is_pending();
        let quiet = settled && decided && self.raw.raft.lead_transferee.is_none() && self.resign_at.is_none();
        match self.role() {
            _ if self.recover_at.is_some() || self.quarantine.is_active() => false,
            Role::Leader => quiet && self.progress().iter().all(|p| p.matched == last && p.committed == last),
            Role::Follower => quiet && self.leader().is_some(),
            Role::PreCandidate | Role::Candidate => false,
        }
    }
}

/// The vote guard that a leader's message requests.
fn guard_asked(message: &Message) -> Duration {
    Duration::from_millis(u64::try_from(message.priority.min(GUARD_ASKED_MAX)).unwrap_or(0))
}

/// Shrinks the cache by entries that are durable and applied.
fn trim<L: OlderEntries>(log: &mut RaftLog<Log<L>>) {
    log.store.trim(log.applied.min(log.persisted), RECENT_BYTES);
}

#[inline]
fn check_log<L: OlderEntries>(log: &Log<L>) -> Result<(), StepError> {
    log.fault().map_or(Ok(()), |fault| Err(StepError::LogFault(fault)))
}
