//! Leadership: how it begins and ends, and what becomes of the replies that rest on it.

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
        let reign = (role == Role::Leader).then_some(term);
        if reign.is_some() && reign == self.reign.map(|r| r.term) {
            return;
        }
        self.reset(Vec::new(), now);
        self.watches.clear();
        self.scripts.rest();
        self.split.rest();
        self.swept = None;
        self.rewind = Rewind::default();
        if self.reign.is_some() {
            // No other leader would rewind a time that this one has not logged.
            self.handle.time.reset();
        }
        self.reign = reign.map(|term| LeaderState { term, begun: false, settling: None });
    }

    /// Drops everything that was evaluated and not proposed, and all that rests on leadership. What is to be evaluated again,
    /// with `more`, goes to the front of what waits in the order in which it came: `settle` sends it back or evaluates it. So does
    /// the waiting room: nobody there was told anything.
    pub(super) fn reset(&mut self, more: Vec<Waiter<R>>, now: Mono) {
        self.epoch += 1;
        self.overlay.clear();
        self.stored = None;
        self.unhold_read();
        self.restore = None;
        let mut back = self.builder.take().map(|(_, waiters)| waiters).unwrap_or_default();
        back.extend(more);
        let held: Vec<Held<R>> =
            std::mem::take(&mut self.barriers).into_values().flatten().chain(self.barrier_wanted.drain(..)).collect();
        back.extend(held.into_iter().filter_map(|held| self.without_barrier(held)));
        let mut back: Vec<_> = back.into_iter().map(|waiter| (waiter.order, waiter.task)).collect();
        for (ticket, mut task) in self.room.clear() {
            task.renew(now);
            back.push((ticket, task));
        }
        self.wait_again(back);
    }

    /// To the front of what waits, in the order in which they were evaluated.
    pub(super) fn wait_again(&mut self, mut back: Vec<(u64, Task<R>)>) {
        back.sort_by_key(|(order, _)| *order);
        for (_, task) in back.into_iter().rev() {
            self.waiting.push_front(task);
        }
    }

    /// The barrier that a reply waits for will not pass. It shares the fate of the next proposal, if one is open: committed in
    /// its term, it is proof as well. Otherwise it is given back, to be evaluated again.
    pub(super) fn without_barrier(&mut self, held: Held<R>) -> Option<Waiter<R>> {
        let term = self.reign.map_or(0, |r| r.term);
        self.pending.join_from(term, held.sequence, held.waiter).err()
    }

    /// An own proposal of this reign was committed: proof for the replies that were evaluated before it was made.
    pub(super) fn proven(&mut self, sequence: u64, out: &mut Vec<StateOutput<R>>) {
        for held in self.barriers.values_mut() {
            let (proven, rest): (Vec<_>, Vec<_>) =
                std::mem::take(held).into_iter().partition(|held| held.sequence <= sequence);
            *held = rest;
            out.extend(proven.into_iter().map(|h| StateOutput::Reply(h.waiter.task.to, Ok(h.waiter.reply))));
        }
    }

    /// The consensus side refused a proposal and so every later one of its epoch: nothing of them will be in the log,
    /// and nothing evaluated on top of them may be.
    pub fn refused(&mut self, sequence: u64, fault: &Fault, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let Some((epoch, refused)) = self.pending.refused(sequence) else { return };
        self.split.refused(now);
        self.rewind.back_off(now);
        let (again, gone): (Vec<_>, Vec<_>) = refused.into_iter().partition(|waiter| match fault {
            Fault::NotLeader { .. } => true,
            Fault::DiskFull => self.retries_with_reserve(waiter),
            _ => false,
        });
        // What a later reign evaluated does not rest on what an earlier one proposed.
        if epoch == self.epoch {
            self.reset(again, now);
            // Those who watch may have seen effects that will never be; they must not find a fresh table either.
            self.watches.spoil();
            if let Some(reign) = &mut self.reign {
                let moving = matches!(fault, Fault::NotLeader { .. });
                reign.settling = Some(if moving { now + REFUSED_PAUSE } else { now });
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

    /// A barrier failed.
    pub fn barrier_failed(&mut self, token: u64, out: &mut Vec<StateOutput<R>>) {
        self.barrier_ended(token, false);
        for held in self.barriers.remove(&token).unwrap_or_default() {
            if let Some(waiter) = self.without_barrier(held) {
                out.push(StateOutput::Bounce(waiter.task, self.leader));
            }
        }
    }
}
