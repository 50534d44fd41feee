//! Changes of leadership, and the replies that depend on it.

use super::{Held, LeaderState, REFUSED_PAUSE, Rewind, Shard};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::pending::Waiter;
use command::Fault;
use consensus::Role;
use stdx::{Mono, NodeId};

impl<R: Clone> Shard<R> {
    /// The role changed.
    pub fn role(&mut self, role: Role, term: u64, leader: Option<NodeId>, now: Mono) {
        self.leader = leader.filter(|l| *l != self.node);
        let leader_term = (role == Role::Leader).then_some(term);
        if leader_term.is_some() && leader_term == self.leader_state.map(|r| r.term) {
            return;
        }
        self.reset(Vec::new(), now);
        self.watches.clear();
        self.scripts.rest();
        self.split.rest();
        self.swept = None;
        self.rewind = Rewind::default();
        if self.leader_state.is_some() {
            // No other leader would rewind a time that this one has not logged.
            self.handle.time.reset();
        }
        self.leader_state = leader_term.map(|term| LeaderState { term, begun: false, settling: None });
    }

    /// Drops all unproposed effects and all state that depends on leadership. Their tasks, `more` and the unanswered
    /// blocked commands go to the front of the queue in their original order, where `settle` bounces or evaluates them.
    pub(super) fn reset(&mut self, more: Vec<Waiter<R>>, now: Mono) {
        self.epoch += 1;
        self.overlay.clear();
        self.stored = None;
        self.unhold_read();
        self.reset_transactions();
        self.reset_feed();
        self.restore = None;
        let mut back = self.builder.take().map(|(_, waiters)| waiters).unwrap_or_default();
        back.extend(more);
        let held: Vec<Held<R>> =
            std::mem::take(&mut self.barriers).into_values().flatten().chain(self.barrier_wanted.drain(..)).collect();
        back.extend(held.into_iter().filter_map(|held| self.without_barrier(held)));
        let mut back: Vec<_> = back.into_iter().map(|waiter| (waiter.order, waiter.task)).collect();
        for (ticket, mut task) in self.wait_queue.clear() {
            task.renew(now);
            back.push((ticket, task));
        }
        self.wait_again(back);
    }

    /// Puts tasks at the front of the queue, in the order in which they were evaluated.
    pub(super) fn wait_again(&mut self, mut back: Vec<(u64, Task<R>)>) {
        back.sort_by_key(|(order, _)| *order);
        for (_, task) in back.into_iter().rev() {
            self.waiting.push_front(task);
        }
    }

    /// Handles a reply whose read barrier will not pass. It joins the next open proposal, whose commit in its term is
    /// proof as well. Without one, the waiter is returned, to be evaluated again.
    pub(super) fn without_barrier(&mut self, held: Held<R>) -> Option<Waiter<R>> {
        let term = self.leader_state.map_or(0, |r| r.term);
        self.pending.join_from(term, held.sequence, held.waiter).err()
    }

    /// A proposal of this term was committed, which proves leadership for the replies evaluated before it was made.
    pub(super) fn proven(&mut self, sequence: u64, out: &mut Vec<StateOutput<R>>) {
        for held in self.barriers.values_mut() {
            let (proven, rest): (Vec<_>, Vec<_>) =
                std::mem::take(held).into_iter().partition(|held| held.sequence <= sequence);
            *held = rest;
            out.extend(proven.into_iter().map(|h| StateOutput::Reply(h.waiter.task.to, Ok(h.waiter.reply))));
        }
    }

    /// The consensus side has refused a proposal, and so every later one of its epoch. None of them will be in the log,
    /// and no effects evaluated on top of them may be.
    pub fn refused(&mut self, sequence: u64, fault: &Fault, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let Some((epoch, refused)) = self.pending.refused(sequence) else { return };
        self.split.refused(now);
        self.rewind.back_off(now);
        let (again, gone): (Vec<_>, Vec<_>) = refused.into_iter().partition(|waiter| match fault {
            Fault::NotLeader { .. } => true,
            Fault::DiskFull => self.retries_with_reserve(waiter),
            _ => false,
        });
        // A later epoch's evaluations do not depend on an earlier epoch's proposals.
        if epoch == self.epoch {
            self.reset(again, now);
            // Sessions with a WATCH may have seen effects that will never commit, so their transactions must abort.
            // Clearing the table would hide that.
            self.watches.spoil();
            if let Some(leader_state) = &mut self.leader_state {
                let moving = matches!(fault, Fault::NotLeader { .. });
                leader_state.settling = Some(if moving { now + REFUSED_PAUSE } else { now });
            }
        } else {
            self.wait_again(again.into_iter().map(|waiter| (waiter.order, waiter.task)).collect());
        }
        out.extend(gone.into_iter().map(|w| StateOutput::Reply(w.task.to, Err(fault.clone()))));
    }

    /// A barrier passed: this replica led after the replies were evaluated.
    pub fn barrier_passed(&mut self, token: u64, out: &mut Vec<StateOutput<R>>) {
        self.barrier_ended(token, true);
        for Held { waiter, .. } in self.barriers.remove(&token).unwrap_or_default() {
            out.push(StateOutput::Reply(waiter.task.to, Ok(waiter.reply)));
        }
    }

    /// A barrier failed. A request must not be bounced before an earlier one of its session, so it may stay until the next commit
    /// or change of role.
    pub fn barrier_failed(&mut self, token: u64, out: &mut Vec<StateOutput<R>>) {
        self.barrier_ended(token, false);
        for held in self.barriers.remove(&token).unwrap_or_default() {
            let sequence = held.sequence;
            let Some(waiter) = self.without_barrier(held) else { continue };
            let mut earlier = self.barriers.range(..=token).flat_map(|(_, held)| held);
            if self.may_follow_open_request(&waiter.task)
                || earlier.any(|it| it.waiter.task.request.session == waiter.task.request.session)
            {
                self.barriers.entry(token).or_default().push(Held { waiter, sequence });
            } else {
                out.push(StateOutput::Bounce(waiter.task, self.leader));
            }
        }
    }
}
