//! Proposals whose outcome is not known yet. The outcome is read from the log, never guessed: the entry is committed at
//! its index, or another leader's entry is. Only when the deadline passes first is the outcome reported as unknown.
//!
//! Invariants, along the queue:
//! - Sequence numbers rise strictly, and epochs never fall.
//! - Within one epoch, all proposals have the same term.

use crate::io::Task;
use crate::milestone::{Milestone, Stamper};
use crate::replica::notifications::Notifications;
use crate::worker::entry::Header;
use command::{Fault, Reply};
use std::collections::VecDeque;
use stdx::{Mono, NodeId};

/// A task that was evaluated and waits for the entry that its answer depends on.
#[derive(Debug)]
pub struct Waiter<R> {
    /// The number of its evaluation, by which tasks that are evaluated again keep their order.
    pub order: u64,
    /// The complete task, so that it can be dispatched again if nothing was proposed.
    pub task: Task<R>,
    /// The reply to send when the entry is applied.
    pub reply: Reply,
    /// Whether it has effects of its own in the entry (otherwise it only observed).
    pub wrote: bool,
}

#[derive(Debug)]
struct Proposal<R> {
    sequence: u64,
    epoch: u64,
    term: u64,
    index: Option<u64>,
    waiters: Vec<Waiter<R>>,
    notifications: Option<Notifications>,
}

impl<R> Proposal<R> {
    /// Whether the log entry at `index` is this proposal.
    fn stands_at(&self, index: u64, term: u64, node: NodeId, header: Option<&Header>) -> bool {
        self.index == Some(index)
            && term == self.term
            && header.is_some_and(|p| p.proposer == node && p.sequence == self.sequence)
    }

    fn assert_precedes(&self, sequence: u64, epoch: u64, term: u64) {
        assert!(self.sequence < sequence, "the sequence numbers of proposals rise");
        assert!(self.epoch <= epoch, "the epochs of proposals never fall");
        assert!(self.epoch < epoch || self.term == term, "another term begins another epoch");
    }
}

/// Open proposals of one shard in order of sequence.
#[derive(Debug)]
pub struct Pending<R> {
    queue: VecDeque<Proposal<R>>,
    /// The waiters of overwritten proposals that get another attempt.
    lost: Vec<Waiter<R>>,
    /// Reports progress to waiters.
    pub stamper: Stamper<R>,
}

impl<R> Default for Pending<R> {
    fn default() -> Self {
        Pending { queue: VecDeque::new(), lost: Vec::new(), stamper: |_, _| {} }
    }
}

impl<R> Pending<R> {
    /// Whether no proposal is open.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The number of open proposals.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// The number of tasks that wait for open proposals.
    pub fn waiters(&self) -> usize {
        self.queue.iter().map(|p| p.waiters.len()).sum()
    }

    /// The waiters of overwritten and of open proposals, oldest proposal first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Waiter<R>> {
        self.lost.iter().chain(self.queue.iter().flat_map(|p| &p.waiters))
    }

    /// Whether tasks of overwritten proposals wait for another attempt.
    pub fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Removes the waiters of overwritten proposals.
    pub fn take_lost(&mut self) -> Vec<Waiter<R>> {
        std::mem::take(&mut self.lost)
    }

    /// Rules out another attempt for the tasks of all open proposals.
    pub fn forgo_retries(&mut self) {
        self.queue.iter_mut().flat_map(|p| &mut p.waiters).for_each(|waiter| waiter.task.may_be_overtaken = true);
    }

    /// Whether some proposal has neither a log index nor a refusal.
    pub fn has_unplaced(&self) -> bool {
        self.queue.iter().any(|p| p.index.is_none())
    }

    /// Adds a proposal that was sent to the consensus side.
    pub fn push(&mut self, sequence: u64, epoch: u64, term: u64, waiters: Vec<Waiter<R>>) {
        if let Some(newest) = self.queue.back() {
            newest.assert_precedes(sequence, epoch, term);
        }
        self.queue.push_back(Proposal {
            sequence,
            epoch,
            term,
            index: None,
            waiters,
            notifications: Some(Notifications::default()),
        });
    }

    /// Sets the notifications to send when the newest proposal is applied.
    pub fn announce(&mut self, notifications: Notifications) {
        if let Some(newest) = self.queue.back_mut() {
            newest.notifications = Some(notifications);
        }
    }

    /// Takes the notifications of the applied entry at `index`, if this node proposed it.
    pub fn take_notifications(
        &mut self,
        node: NodeId,
        index: u64,
        term: u64,
        header: Option<&Header>,
    ) -> Option<Notifications> {
        let ours = self.queue.iter_mut().find(|p| p.stands_at(index, term, node, header));
        ours.and_then(|p| p.notifications.take())
    }

    /// Joins the newest proposal of `term`: the answer leaves when that entry is applied.
    pub fn join(&mut self, term: u64, waiter: Waiter<R>) -> Result<(), Waiter<R>> {
        self.join_from(term, self.queue.back().map_or(0, |newest| newest.sequence), waiter)
    }

    /// Joins the first open proposal from `sequence` on, if it is of `term`.
    pub fn join_from(&mut self, term: u64, sequence: u64, mut waiter: Waiter<R>) -> Result<(), Waiter<R>> {
        match self.queue.iter_mut().find(|p| p.sequence >= sequence) {
            Some(p) if p.term == term => {
                if let Some(index) = p.index {
                    (self.stamper)(&mut waiter.task.to, Milestone::Proposed(index));
                }
                p.waiters.push(waiter);
                Ok(())
            }
            _ => Err(waiter),
        }
    }

    /// Records that `count` proposals were appended to the log from `index` on.
    pub fn placed(&mut self, sequence: u64, count: u64, term: u64, index: u64) {
        for p in self.queue.iter_mut().rev() {
            if p.sequence < sequence {
                break;
            }
            if p.sequence < sequence + count {
                assert_eq!(p.term, term, "a proposal is placed in the term it was made for");
                let at = index + (p.sequence - sequence);
                p.index = Some(at);
                p.waiters.iter_mut().for_each(|waiter| (self.stamper)(&mut waiter.task.to, Milestone::Proposed(at)));
            }
        }
    }

    /// Removes the proposals of one epoch from `sequence` on: the consensus side appends nothing more of that epoch.
    /// Proposals of later epochs, made before the refusal arrived, stay. Returns the epoch and its waiters in order, or
    /// `None` if they were removed already.
    pub fn refused(&mut self, sequence: u64) -> Option<(u64, Vec<Waiter<R>>)> {
        let epoch = self.queue.iter().find(|p| p.sequence == sequence)?.epoch;
        let void = |p: &Proposal<R>| p.epoch == epoch && p.sequence >= sequence;
        let (gone, rest): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut self.queue).into_iter().partition(void);
        self.queue = rest;
        Some((epoch, gone.into_iter().flat_map(|p| p.waiters).collect()))
    }

    /// Resolves the proposals that the applied entry at `index` decides, and calls `answer` for their waiters.
    pub fn applied(
        &mut self,
        node: NodeId,
        index: u64,
        term: u64,
        header: Option<&Header>,
        mut answer: impl FnMut(Task<R>, Result<Reply, Fault>),
    ) {
        let mut overwritten = Vec::new();
        // The entry has a later term, so an earlier term's proposals at or above its index can never commit: every
        // later leader has this entry (leader completeness).
        let dead = |p: &Proposal<R>| p.term < term && p.index.is_some_and(|at| at >= index);
        if self.queue.iter().any(dead) {
            let (gone, rest): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut self.queue).into_iter().partition(dead);
            self.queue = rest;
            overwritten.extend(gone.into_iter().flat_map(|p| p.waiters));
        }
        while let Some(front) = self.queue.front() {
            let Some(at) = front.index else { break };
            if at > index {
                break;
            }
            let ours = front.stands_at(index, term, node, header);
            let Some(done) = self.queue.pop_front() else { break };
            if ours {
                done.waiters.into_iter().for_each(|waiter| answer(waiter.task, Ok(waiter.reply)));
            } else {
                overwritten.extend(done.waiters);
            }
        }
        for waiter in overwritten {
            if waiter.task.is_retried_by(node) {
                self.lost.push(waiter);
            } else {
                answer(waiter.task, Err(Fault::Overwritten));
            }
        }
    }

    /// The replica has installed a snapshot, so the log cannot show the outcome of proposals at or below `index`.
    pub fn skipped(&mut self, index: u64, mut answer: impl FnMut(Task<R>, Result<Reply, Fault>)) {
        while self.queue.front().is_some_and(|p| p.index.is_some_and(|at| at <= index)) {
            let Some(done) = self.queue.pop_front() else { break };
            for waiter in done.waiters {
                let fault = if waiter.wrote { Fault::OutcomeUnknown } else { Fault::Deadline };
                answer(waiter.task, Err(fault));
            }
        }
    }

    /// Fails the waiters whose deadline has passed. Their proposals stay open.
    pub fn expire(&mut self, now: Mono, mut answer: impl FnMut(Task<R>, Result<Reply, Fault>)) {
        self.lost.extract_if(.., |w| now >= w.task.deadline).for_each(|w| answer(w.task, Err(Fault::Deadline)));
        for p in &mut self.queue {
            if p.waiters.iter().all(|w| now < w.task.deadline) {
                continue;
            }
            let (late, waiting) = std::mem::take(&mut p.waiters).into_iter().partition(|w| now >= w.task.deadline);
            p.waiters = waiting;
            let late: Vec<Waiter<R>> = late;
            for waiter in late {
                let fault = if waiter.wrote { Fault::OutcomeUnknown } else { Fault::Deadline };
                answer(waiter.task, Err(fault));
            }
        }
    }

    /// Checks the module's invariants, and that no proposal is ahead of the shard's counters.
    pub fn check_invariants(&self, next_sequence: u64, epoch: u64) {
        for (earlier, later) in self.queue.iter().zip(self.queue.iter().skip(1)) {
            earlier.assert_precedes(later.sequence, later.epoch, later.term);
        }
        if let Some(newest) = self.queue.back() {
            assert!(newest.sequence < next_sequence, "the next sequence number is unused");
            assert!(newest.epoch <= epoch, "no proposal is from a future epoch");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pending;

    /// The consensus side may refuse a proposal of a lost term after this node was elected again and proposed more.
    #[test]
    fn a_late_refusal_voids_its_own_epoch_only() {
        let mut pending: Pending<()> = Pending::default();
        pending.push(4, 1, 7, Vec::new());
        pending.push(5, 1, 7, Vec::new());
        pending.push(6, 3, 9, Vec::new());
        pending.placed(6, 1, 9, 100);
        assert!(pending.has_unplaced(), "4 and 5 may still be refused");
        assert!(matches!(pending.refused(4), Some((1, waiters)) if waiters.is_empty()));
        assert_eq!((pending.len(), pending.has_unplaced()), (1, false));
        assert!(pending.refused(5).is_none(), "it went with 4");
    }
}
