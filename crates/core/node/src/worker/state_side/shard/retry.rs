//! Retries the requests of a deposed leader's own clients.
//!
//! They need no stored reply, because this replica's log shows their outcome. If their entry is committed, they get the reply that
//! was evaluated. If it is overwritten, they had no effect, and go to the next leader.
//!
//! Invariant: while a request may be retried, no later request of its session is answered or bounced.

use super::Shard;
use crate::io::{StateOutput, Task};
use cluster::{Request, Work};
use command::{Fault, SessionId};
use std::collections::BTreeSet;

/// How many open requests are searched for one of the same session. Beyond them one is assumed, which only delays a reply by a commit.
const SEARCHED_MAX: usize = 64;

impl<R: Clone> Shard<R> {
    /// Whether an earlier request of the task's session may be waiting for a log entry.
    pub(super) fn may_follow_open_request(&self, task: &Task<R>) -> bool {
        // Another node repeats a pipeline of reads without numbering them. An etcd request is alone in its session.
        let Request { session, work, .. } = &*task.request;
        let is_forwarded_read = session.node != self.node && work.is_read() && !task.request.is_replica_read();
        if !(task.is_retried_by(self.node) || is_forwarded_read)
            || matches!(work, Work::Coordinate(_) | Work::Control(_))
        {
            return false;
        }
        let building = self.builder.iter().flat_map(|(_, waiters)| waiters);
        let mut newest_first = self.pending.iter().chain(building).rev().enumerate();
        newest_first.any(|(n, open)| n == SEARCHED_MAX || open.task.request.session == task.request.session)
    }

    /// Puts the tasks of overwritten entries at the front of the queue, once all later tasks of their term are back in it.
    pub(super) fn requeue_lost(&mut self) {
        // The next leader's entries can arrive before the change of role.
        let is_deposed = self.leader_state.is_some_and(|leader_state| leader_state.term < self.applied.term);
        if self.pending.has_lost() && !is_deposed && !self.pending.has_unplaced() {
            let lost = self.pending.take_lost();
            self.wait_again(lost.into_iter().map(|waiter| (waiter.order, waiter.task)).collect());
        }
    }

    /// Without leadership, bounces the queued tasks that overtake no earlier request.
    pub(super) fn bounce_waiting(&mut self, out: &mut Vec<StateOutput<R>>) {
        if self.leader_state.is_some() || self.waiting.is_empty() || self.pending.has_unplaced() {
            return;
        }
        let retried = self.pending.iter().filter(|waiter| waiter.task.is_retried_by(self.node));
        let mut open: BTreeSet<SessionId> = retried.map(|waiter| waiter.task.request.session).collect();
        // A parked read may not need a leader.
        open.append(&mut self.waiting.parked_sessions());
        let free = self.waiting.take(|task| !open.contains(&task.request.session));
        out.extend(free.into_iter().map(|task| StateOutput::Bounce(task, self.leader)));
    }

    /// A quarantined replica bounces every task at once, so the earlier ones must not run again.
    pub(super) fn forgo_retries(&mut self, out: &mut Vec<StateOutput<R>>) {
        self.pending.forgo_retries();
        out.extend(self.pending.take_lost().into_iter().map(|w| StateOutput::Reply(w.task.to, Err(Fault::Fenced))));
    }
}
