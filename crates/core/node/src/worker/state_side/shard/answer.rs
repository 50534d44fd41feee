//! When a reply may be sent: once the writes that it depends on are committed, and this replica is known to have led.

use super::{Held, Shard};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::pending::Waiter;
use command::Reply;
use state::Evaluated;
use stdx::Mono;

impl<R: Clone> Shard<R> {
    /// Answers a task that was evaluated.
    pub(super) fn answer(
        &mut self,
        order: u64,
        task: Task<R>,
        mut evaluated: Evaluated,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let follows = if let Some(forwarding) = &task.request.forwarding {
            self.note_reply(&task, &evaluated.reply, evaluated.effects, now);
            // A resend is answered behind its fence.
            evaluated.unproven |= forwarding.is_resend;
            forwarding.follows
        } else {
            !evaluated.effects && self.may_follow_open_request(&task)
        };
        // Earlier requests of its session may yet run again, so it shares their outcome.
        if follows {
            evaluated.observed = self.newest_proposal();
        }
        self.release(order, task, evaluated, now, out);
    }

    /// The sequence of the entry under construction, or else of the last proposal that is not applied.
    pub(super) fn newest_proposal(&self) -> Option<u64> {
        let is_building = self.builder.as_ref().is_some_and(|(builder, _)| !builder.is_empty());
        if is_building { Some(self.next_sequence) } else { (!self.pending.is_empty()).then(|| self.next_sequence - 1) }
    }

    pub(super) fn note_reply(&mut self, task: &Task<R>, reply: &Reply, has_effects: bool, now: Mono) {
        match &mut self.stored {
            Some(stored) => stored.note(&task.request, reply, has_effects, now),
            None => {
                assert!(task.request.forwarding.is_none(), "a forwarded request is admitted before it is evaluated")
            }
        }
    }

    /// Decides when the reply may leave: with the entry that holds the effects, or with the newest one it depends on, or
    /// at once if leadership is certain.
    pub(super) fn release(
        &mut self,
        order: u64,
        task: Task<R>,
        evaluated: Evaluated,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let Evaluated { reply, effects, observed, unproven, .. } = evaluated;
        // An observed proposal may commit under a later leader that has written more since. Without a lease, only an
        // entry proposed from here on proves that no later leader had written by the time of this reply.
        let unproven = unproven || (observed.is_some() && !self.handle.lease_valid(now));
        if let Some((builder, waiters)) = &mut self.builder {
            if unproven {
                builder.prove_time();
            }
            if effects || unproven || observed == Some(self.next_sequence) {
                waiters.push(Waiter { order, task, reply, wrote: effects });
                return;
            }
            self.drop_empty_builder();
        }
        if observed.is_some() {
            // The term's newest proposal is at or after the observed one.
            let term = self.leader_state.map_or(0, |r| r.term);
            match self.pending.join(term, Waiter { order, task, reply, wrote: false }) {
                Ok(()) => {}
                Err(Waiter { task, reply, .. }) => self.reply_as_leader(order, task, reply, now, out),
            }
        } else {
            self.reply_as_leader(order, task, reply, now, out);
        }
    }

    /// Sends a reply that depends only on applied state: at once under a lease, otherwise after a read barrier.
    pub(super) fn reply_as_leader(
        &mut self,
        order: u64,
        task: Task<R>,
        reply: Reply,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        if self.handle.lease_valid(now) {
            out.push(StateOutput::Reply(task.to, Ok(reply)));
        } else {
            let waiter = Waiter { order, task, reply, wrote: false };
            self.barrier_wanted.push(Held { waiter, sequence: self.next_sequence });
        }
    }
}
