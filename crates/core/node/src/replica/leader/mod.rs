//! All that only a leader has: one value, created at an election and dropped with the term. Only a [`Follower`] outlives it.
//!
//! An *epoch* is a part of a term in which evaluation builds on one overlay. A refused proposal or a change of slots ends it.
//!
//! Invariant: no task is evaluated while `wait_reasons` is not empty. The open entry is still proposed then, and splits, merges
//! and rewinds check the reasons themselves.

mod blocking;
mod control;
mod evaluate;
mod run;

use super::cut::HeldCuts;
use super::feed::{self, Feed};
use super::long_read::LongRead;
use super::proposer::Proposer;
use super::resharding::{self, Resharding, SplitConfig};
use super::restore::Restore;
use super::rewind::Rewind;
use super::role::Follower;
use super::sweeper::Sweeper;
use super::transactions::{Progress, QUIET, Transactions};
use super::wait_reason::{WaitReason, WaitReasons};
use super::{AppliedState, Context, Queue, Step};
use crate::io::Task;
use crate::worker::StateConfig;
use crate::worker::entry::Header;
use cluster::NamespaceId;
use cluster::placement::Rules;
use command::Fault;
use state::coordination::Limits;
use state::{Budget, ScriptLimits, ScriptServer, Scripts};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::EngineError;

/// The bytes of proposed, unapplied effects at which a leader stops evaluating until some are applied.
const OVERLAY_BYTES_MAX: usize = 64 << 20;
/// How long a leader whose proposals were refused waits before it proposes again.
const REFUSED_PAUSE: Duration = Duration::from_millis(10);

/// The settings from which each term's machines are made.
pub struct LeaderConfig {
    scripts: ScriptLimits,
    script_server: Option<Arc<dyn ScriptServer>>,
    script_threads: Option<state::cross_shard::SpawnThread>,
    coordination: Limits,
    budget: Option<Budget>,
    split: SplitConfig,
    placement: Rules,
}

impl LeaderConfig {
    pub fn new(config: &StateConfig, namespace: NamespaceId) -> LeaderConfig {
        LeaderConfig {
            scripts: config.scripts,
            script_server: config.script_server.clone(),
            script_threads: config.script_threads,
            coordination: config.coordination,
            budget: config.budgets.get(&namespace).cloned(),
            split: config.split,
            placement: config.placement,
        }
    }
}

pub struct Leader<R> {
    /// An entry of this term is applied, and so is every entry committed in earlier terms.
    has_begun: bool,
    /// A proposal was refused, so the overlay was dropped. Nothing is evaluated until all pending proposals are
    /// resolved, and not before this time: leadership is probably moving, and constant retries would not speed that up.
    settles_at: Option<Mono>,
    pub proposer: Proposer<R>,
    pub transactions: Transactions<R>,
    pub resharding: Resharding,
    pub feed: Feed,
    pub sweeper: Sweeper,
    pub cuts: HeldCuts,
    restore: Restore,
    rewind: Rewind,
    long_read: LongRead<R>,
}

impl<R: Clone> Leader<R> {
    pub fn new(term: u64, follower: Follower<R>, config: &LeaderConfig, cx: &Context<'_, R>) -> Leader<R> {
        let Follower { proposals, outbox, measure_at } = follower;
        let scripts = Scripts::new(config.scripts)
            .served_by(config.script_server.clone(), cx.handle().namespace)
            .with_threads(config.script_threads);
        Leader {
            has_begun: false,
            settles_at: None,
            proposer: Proposer::new(term, proposals, scripts, cx.state, &cx.conditions.memory),
            transactions: Transactions::new(cx.handle().id, outbox, config.split.part_bytes),
            resharding: Resharding::new(config.split, config.placement, measure_at),
            feed: Feed::default(),
            sweeper: Sweeper::new(config.budget.clone(), config.coordination),
            cuts: HeldCuts::default(),
            restore: Restore::default(),
            rewind: Rewind::default(),
            long_read: LongRead::default(),
        }
    }

    /// Ends the term. Unanswered tasks go back to the queue, unless they wait for a proposal.
    pub fn resign(mut self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) -> Follower<R> {
        self.end_epoch(Vec::new(), queue, cx);
        self.proposer.watches.clear();
        let outbox = self.transactions.into_outbox(&mut self.proposer.watches, cx.state.node);
        Follower { proposals: self.proposer.proposals, outbox, measure_at: self.resharding.measure_at }
    }

    /// Drops all unproposed effects, and what depends on them. Their tasks, `more` and the blocked commands go to the front of
    /// the queue in their original order.
    fn end_epoch(&mut self, mut more: Vec<(u64, Task<R>)>, queue: &mut Queue<R>, cx: &mut Context<'_, R>) {
        self.long_read.take().into_iter().for_each(|task| queue.push_front(task));
        self.transactions.reset(queue, &mut self.proposer, cx);
        self.feed.reset(cx.handle());
        self.sweeper.next_expiry_ms = None;
        self.restore = Restore::default();
        let mut back = self.proposer.end_epoch(cx);
        back.append(&mut more);
        queue.requeue(back);
    }

    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// The reasons that keep this leader from evaluating.
    #[inline]
    pub fn wait_reasons(&self, state: &AppliedState) -> WaitReasons {
        WaitReasons::default()
            .with(WaitReason::Quarantine, state.is_quarantined)
            .with(WaitReason::NewTerm, !self.has_begun)
            .with(WaitReason::RefusedProposal, self.settles_at.is_some())
            .with(WaitReason::OverwrittenProposal, self.proposer.proposals.pending.has_lost())
            .with(WaitReason::UncheckedClock, !state.handle.time.is_checked())
            .with(WaitReason::ClockRewind, self.rewind.is_running())
            .with(WaitReason::ChangedSlots, state.has_changed_slots)
            .with(WaitReason::Handover, self.resharding.pauses())
            .with(WaitReason::InheritedTransactions, self.transactions.must_load(&state.handle))
            .with(WaitReason::LongRead, self.long_read.is_held())
            .with(WaitReason::Replication, self.proposer.overlay.bytes() >= OVERLAY_BYTES_MAX)
            .with(WaitReason::Flush, state.store.must_wait())
    }

    pub fn evaluates(&self, state: &AppliedState) -> bool {
        self.wait_reasons(state).is_empty()
    }

    /// Whether the leader may be able to continue at a tick, without other input.
    pub fn is_settling(&self) -> bool {
        self.proposer.is_overdue() || self.long_read.is_held() || self.settles_at.is_some()
    }

    /// The unanswered tasks that are neither queued, nor blocked, nor in a proposal.
    pub fn unproposed_tasks(&self) -> impl Iterator<Item = &Task<R>> {
        self.proposer.unproposed_tasks().chain(self.transactions.tasks())
    }

    pub fn unanswered(&self) -> usize {
        self.proposer.unanswered() + self.transactions.tasks().count() + usize::from(self.long_read.is_held())
    }

    /// An entry was applied. Returns whether it is the first of this term.
    pub fn applied(&mut self, term: u64, header: Option<&Header>, cx: &mut Context<'_, R>) -> bool {
        if term != self.proposer.term {
            return false;
        }
        if let Some(&Header { sequence, .. }) = header.filter(|header| header.proposer == cx.state.node) {
            self.proposer.applied(sequence, cx);
            self.transactions.applied(sequence);
            self.feed.applied(sequence, cx);
            self.resharding.applied(sequence, cx);
        }
        !std::mem::replace(&mut self.has_begun, true)
    }

    /// Runs before a site evaluates or sweeps anything by the round's time.
    #[inline]
    fn review_time(&mut self, cx: &mut Context<'_, R>) -> Step {
        match feed::is_site(cx.handle()) && self.evaluates(cx.state) {
            true => feed::review_time(&mut self.proposer, cx),
            false => Ok(()),
        }
    }

    /// Proposals of `epoch` were refused. `again` has those of their tasks that get another attempt.
    pub fn refused(
        &mut self,
        epoch: u64,
        fault: &Fault,
        again: Vec<(u64, Task<R>)>,
        queue: &mut Queue<R>,
        cx: &mut Context<'_, R>,
    ) {
        self.resharding.refused(cx.now);
        self.rewind.back_off(cx.now);
        // A later epoch's evaluations do not depend on an earlier epoch's proposals.
        if epoch != self.proposer.proposals.epoch() {
            return queue.requeue(again);
        }
        self.end_epoch(again, queue, cx);
        // Sessions with a WATCH may have seen effects that will never commit, so their transactions must abort.
        // Clearing the table would hide that.
        self.proposer.watches.spoil();
        self.settles_at = Some(if matches!(fault, Fault::NotLeader { .. }) { cx.now + REFUSED_PAUSE } else { cx.now });
    }

    /// The shard's slots have changed, so all waiting tasks are evaluated again or bounced.
    pub fn slots_changed(&mut self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) {
        self.resharding.slots_changed(cx.now);
        self.end_epoch(Vec::new(), queue, cx);
        self.proposer.watches.spoil();
    }

    pub fn barrier_ended(&mut self, token: u64, has_passed: bool, cx: &mut Context<'_, R>) {
        self.long_read.barrier_ended(token, has_passed);
        if has_passed { self.proposer.barriers.passed(token, cx) } else { self.proposer.barrier_failed(token, cx) }
    }

    /// A node is unreachable: drops the watches, grants and waits of its clients.
    pub fn peer_lost(&mut self, node: NodeId, cx: &mut Context<'_, R>) {
        self.proposer.watches.remove_watches_of(node);
        self.transactions.peer_lost(node, &mut self.proposer);
        self.proposer.blocked.remove_node(node).into_iter().for_each(|task| cx.reply(task, Err(Fault::Unblocked)));
    }

    /// Removes the wait reasons that have ended, and evaluates the queued tasks.
    pub fn settle(&mut self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) -> Step {
        let has_no_proposals = self.proposer.proposals.pending.is_empty();
        self.settles_at.take_if(|at| cx.now >= *at && has_no_proposals);
        if self.transactions.must_load(cx.handle()) && self.has_begun && !cx.state.is_quarantined && has_no_proposals {
            self.transactions.load(&mut self.proposer, cx)?;
        }
        self.long_read.release(&self.proposer, cx)?;
        self.review_time(cx)?;
        if self.wants_rewind(cx) {
            self.step_rewind(cx)?;
        }
        loop {
            while queue.front().is_some_and(|task| !queue.needs_offload(task, cx.conditions))
                && self.evaluates(cx.state)
                && let Some(task) = queue.pop_front()
            {
                self.evaluate(task, queue, cx)?;
            }
            if matches!(self.step_transactions(false, queue, cx)?, Progress::Idle) {
                return Ok(());
            }
        }
    }

    /// Proposes the entry under construction, and sends the round's read barrier and messages.
    pub fn advance(&mut self, cx: &mut Context<'_, R>) -> Step {
        if self.evaluates(cx.state) {
            // A sweep may have deleted a key that blocked commands wait for.
            self.serve_blocked(cx)?;
        }
        self.step_feed(cx)?;
        self.proposer.end_round(self.transactions.delays_entry(&self.proposer, cx.now), cx);
        self.transactions.flush(&mut self.proposer, cx);
        self.step_resharding(cx)
    }

    /// The part of a tick that runs even while a snapshot is installed.
    pub fn expire(&mut self, cx: &mut Context<'_, R>) {
        self.proposer.tick(cx.now);
        self.long_read.tick(&mut self.proposer, cx);
    }

    /// Advances the machines' timers. Returns whether the leader may have work.
    pub fn tick(&mut self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let mut has_work = self.proposer.wake_due(cx) || self.is_settling();
        if !self.has_begun {
            return Ok(has_work);
        }
        has_work |= self.resharding.has_work(cx) || feed::is_site(cx.handle());
        has_work |= self.transactions.is_active() || self.transactions.must_load(cx.handle());
        if self.transactions.is_active() {
            if self.transactions.note_other_sizes(&mut self.proposer, cx) {
                self.sweeper.repeat();
            }
            self.transactions.tick(self.evaluates(cx.state), queue, &mut self.proposer, cx);
        }
        self.resharding.report_formed(cx);
        Ok((self.evaluates(cx.state) && self.sweeper.expire_replies(&mut self.proposer, cx)?) || has_work)
    }

    pub fn wants_rewind(&self, cx: &Context<'_, R>) -> bool {
        self.has_begun && self.rewind.has_work(cx)
    }

    fn step_rewind(&mut self, cx: &mut Context<'_, R>) -> Step {
        let may_propose = self.wait_reasons(cx.state).without(WaitReason::ClockRewind).is_empty();
        let (transactions, handle, now) = (&mut self.transactions, cx.handle(), cx.now);
        let end_locks = |proposer: &mut Proposer<R>| {
            let is_quiet = transactions.quiesce(QUIET, handle, now);
            if is_quiet {
                transactions.drop_grants(None, proposer);
            }
            is_quiet
        };
        self.rewind.step(may_propose, end_locks, &mut self.proposer, cx)
    }

    /// Takes the next step of transactions across shards.
    pub fn step_transactions(
        &mut self,
        may_take_long: bool,
        queue: &mut Queue<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Progress, EngineError> {
        if !self.transactions.is_active() || !self.evaluates(cx.state) {
            return Ok(Progress::Idle);
        }
        self.serve_blocked(cx)?;
        self.proposer.seal_if_large(cx);
        let is_sealed = self.transactions.may_grant() && cx.noting_waits(|cx| self.restore.is_sealed(cx.state))?;
        let sweep = |proposer: &mut Proposer<R>, cx: &mut Context<'_, R>| self.sweeper.step(proposer, cx);
        let progress = self.transactions.step(may_take_long, is_sealed, sweep, queue, &mut self.proposer, cx)?;
        if self.evaluates(cx.state) {
            // Blocked commands get what the step has installed or freed before any queued request does.
            self.serve_blocked(cx)?;
        }
        Ok(progress)
    }

    fn step_feed(&mut self, cx: &mut Context<'_, R>) -> Step {
        if !feed::is_site(cx.handle()) || !self.has_begun {
            return Ok(());
        }
        if self.evaluates(cx.state) && self.feed.step(self.sweeper.next_expiry_ms, &mut self.proposer, cx)? {
            self.sweeper.repeat();
        }
        *cx.handle().site_status.lock() = self.proposer.overlay.site_status();
        Ok(())
    }

    fn step_resharding(&mut self, cx: &mut Context<'_, R>) -> Step {
        if !self.has_begun || !self.resharding.has_work(cx) {
            return Ok(());
        }
        self.with_resharding(cx, |resharding, others, proposer, cx| resharding.step(others, proposer, cx))
    }

    /// Runs a step of splits and merges with what it needs to know of the other machines.
    fn with_resharding<T>(
        &mut self,
        cx: &mut Context<'_, R>,
        step: impl FnOnce(&mut Resharding, &mut resharding::Others<'_>, &mut Proposer<R>, &mut Context<'_, R>) -> T,
    ) -> T {
        let (reasons, handle, now) = (self.wait_reasons(cx.state).without(WaitReason::Handover), cx.handle(), cx.now);
        let quiesce = &mut || self.transactions.quiesce(QUIET, handle, now);
        step(&mut self.resharding, &mut resharding::Others { reasons, quiesce }, &mut self.proposer, cx)
    }

    pub fn sweep(&mut self, cx: &mut Context<'_, R>) -> Step {
        self.review_time(cx)?;
        if self.evaluates(cx.state) { self.sweeper.step(&mut self.proposer, cx) } else { Ok(()) }
    }

    /// Whether a machine waits for the replica to be offloaded.
    pub fn has_deferred_work(&self) -> bool {
        self.feed.is_deferred
            || self.resharding.is_deferred
            || self.sweeper.is_deferred
            || self.transactions.is_deferred
    }

    pub fn run_deferred(&mut self, cx: &mut Context<'_, R>) -> Step {
        // Transactions step at the end of every time slice.
        self.transactions.is_deferred = false;
        if take(&mut self.feed.is_deferred) {
            self.step_feed(cx)?;
        }
        if take(&mut self.resharding.is_deferred) {
            self.step_resharding(cx)?;
        }
        if take(&mut self.sweeper.is_deferred) && self.sweeper.may_find_work(cx) {
            self.sweep(cx)?;
        }
        Ok(())
    }

    pub fn check_invariants(&self) {
        assert!(self.has_begun || !self.proposer.is_building(), "no entry is built before the term has begun");
        self.proposer.check_invariants();
        self.transactions.check_invariants(&self.proposer.overlay.locks);
    }
}
