//! Where a shard consults its stored replies: before a forwarded request is evaluated, and as time passes.

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::context::Context;
use crate::worker::state_side::stored_replies::{Admission, StoredReplies};
use state::{Evaluated, Merged};
use std::time::Duration;
use stdx::{Mono, Rng};
use storage::EngineError;

/// How often a leader looks for stored replies that have outlived their retention.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

impl<R: Clone> Shard<R> {
    /// Returns a task that must be evaluated. Answers a resend that ran before, and rejects an abandoned attempt.
    pub(super) fn admit_once(
        &mut self,
        task: Task<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Task<R>>, EngineError> {
        if task.request.forwarding.is_none() {
            return Ok(Some(task));
        }
        let admission = match self.admission(&task, cx.now) {
            Ok(Admission::Fenced) => {
                cx.out.push(StateOutput::Bounce(task, self.leader));
                return Ok(None);
            }
            Ok(admission) => admission,
            Err(error) => {
                self.waiting.push_front(task);
                return Err(error);
            }
        };
        if task.request.is_resend() {
            // The entry carries the fence, and its commit proves what a replay has found.
            self.build(cx.rng, |builder, _| builder.prove_time());
        }
        let Admission::Replay(reply) = admission else { return Ok(Some(task)) };
        self.evaluations += 1;
        let replayed = Evaluated { unproven: true, ..Evaluated::plain(reply) };
        self.release(self.evaluations, task, replayed, cx.now, cx.out);
        Ok(None)
    }

    fn admission(&mut self, task: &Task<R>, now: Mono) -> Result<Admission, EngineError> {
        self.load_replies(now)?;
        let (stored, base) = (self.stored.get_or_insert_default(), self.replica.long_read_view());
        stored.admit(&task.request, &Merged::new(&base, &self.overlay), now)
    }

    /// Deletes the stored replies that have outlived their retention. Returns whether there is an entry to propose.
    pub fn expire_replies(&mut self, now: Mono, rng: &mut Rng) -> Result<bool, EngineError> {
        let is_serving = self.evaluates() && !self.draining && !self.handle.awaits_slots() && !self.split.is_retired();
        if !is_serving || now < self.replies_expire_at {
            return Ok(false);
        }
        self.replies_expire_at = now + EXPIRY_INTERVAL;
        self.load_replies(now)?;
        let is_due = self.stored.as_mut().is_some_and(|stored| stored.expire(now));
        if is_due {
            self.build(rng, |builder, _| builder.prove_time());
        }
        Ok(is_due)
    }

    pub(super) fn load_replies(&mut self, now: Mono) -> Step {
        if self.stored.is_none() {
            self.stored = Some(StoredReplies::load(&self.replica.long_read_view(), now)?);
        }
        Ok(())
    }
}
