//! Decides whether a request runs on this shard alone, waits for a lock, or needs a transaction.

use super::Transactions;
use super::held::{declare, declared_locks};
use super::lock_queue::Owner;
use crate::io::Task;
use crate::replica::{Context, Proposer, WAITING_MAX};
use cluster::{Control, Request, Work};
use command::{Fault, SlotRange};
use state::Watches;
use state::cross_shard::{Needs, is_confined, may_need_transaction};
use stdx::Mono;

impl<R: Clone> Transactions<R> {
    /// Whether nothing is locked or held, so that `admit` would return any task whose keys are here.
    #[inline]
    pub fn is_idle(&self, proposer: &Proposer<R>) -> bool {
        !self.is_loaded
            || (proposer.overlay.locks.is_empty()
                && self.coordinator.sessions.held.is_empty()
                && self.participant.queue.is_empty())
    }

    /// Whether a task must wait behind the held ones of its session.
    pub fn holds_session_of(&self, task: &Task<R>) -> bool {
        uses_keys(&task.request.work) && self.coordinator.sessions.held.contains_key(&task.request.session)
    }

    pub fn hold_behind(&mut self, task: Task<R>) {
        self.coordinator.sessions.hold(task, None);
    }

    /// Returns a task if its declared keys are here and free. Holds any other.
    pub fn admit(&mut self, task: Task<R>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        let (request, session) = (&*task.request, task.request.session);
        if !uses_keys(&request.work) {
            return Some(task);
        }
        let is_overdue = self.participant.queue.is_overdue(session, cx.now);
        self.participant.queue.remove_session(session);
        if needs_transaction(request, cx.handle().slots(), &proposer.watches) {
            self.begin(task, None, proposer, cx);
            return None;
        }
        // A blocking command may not get to its later keys, so they are checked as it names them.
        if task.blocking.is_some() {
            proposer.advance_order_to_time(cx.time_ms());
            return Some(task);
        }
        if proposer.overlay.locks.is_empty() {
            return Some(task);
        }
        let wanted = declared_locks(request, &proposer.watches);
        let locks = &proposer.overlay.locks;
        if locks.admits(&wanted, None) && (is_overdue || !locks.is_reserved(&wanted)) {
            return Some(task);
        }
        self.coordinator.sessions.hold(task, None);
        self.participant.queue.wait(wanted, Owner::Session(session), Mono(u64::MAX), locks, cx);
        None
    }

    /// Holds a task for a transaction. `ticket` is its place in the wait queue, if it was blocked.
    pub fn begin(&mut self, task: Task<R>, ticket: Option<u64>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        proposer.drop_empty_entry();
        let (sessions, watches) = (&mut self.coordinator.sessions, &mut proposer.watches);
        if sessions.held.len() >= WAITING_MAX {
            return cx.reply(task, Err(Fault::Overloaded));
        }
        let (session, locks) = (task.request.session, declared_locks(&task.request, watches));
        if let Work::Watch { continues, .. } = task.request.work {
            if continues {
                watches.resume(session)
            } else {
                watches.unwatch(session)
            }
            // No connection has so high a number.
            watches.begin_foreign(session, cx.rng.next_u64() | 1 << 63);
        }
        if sessions.hold(task, ticket) {
            sessions.ready.push_back((session, locks));
            sessions.is_due = true;
        }
    }
}

/// Whether locks apply to the work. An erasure waits for all of them, because prepare records hold values.
fn uses_keys(work: &Work) -> bool {
    !matches!(work, Work::Control(control) if !matches!(control, Control::Erasure(_)))
}

fn needs_transaction(request: &Request, slots: SlotRange, watches: &Watches) -> bool {
    match &request.work {
        Work::Blocking { .. } => false,
        Work::Single(command) if is_confined(command, slots) => false,
        // An evaluation that is undone would have used up the watches.
        Work::Transaction { watched: true, commands } if commands.iter().any(may_need_transaction) => true,
        _ => {
            let mut needs = Needs::default();
            declare(request, watches, &mut needs);
            (needs.is_whole && slots != SlotRange::ALL) || !needs.keys.iter().all(|key| key.is_in(slots))
        }
    }
}
