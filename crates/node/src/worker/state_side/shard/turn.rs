//! What may take long is evaluated only while its shard is lent (`state_side::loan`). Until then it waits, and so does what has to come after it.

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use cluster::Layout;
use std::time::Duration;
use stdx::{Mono, Rng, WallMs};

/// No further task is begun after so long: what was evaluated is to be proposed, and what was committed to be applied.
const TURN: Duration = Duration::from_millis(2);

impl<R: Clone> Shard<R> {
    /// Whether it evaluates this task where it is at the moment.
    pub(super) fn takes(&self, task: &Task<R>) -> bool {
        self.evaluates() && (self.is_lent || !task.request.work.may_take_long())
    }

    /// How many of those that wait go before this task. Requests to a coordination keyspace come in no order, and there all that is
    /// brief goes first: a lease must not end while its renewal stands behind walks.
    pub(super) fn place_of(&self, task: &Task<R>) -> usize {
        let is_brief = |task: &Task<R>| !task.request.work.may_take_long();
        if self.handle.layout == Layout::Coordination && is_brief(task) {
            self.waiting.partition_point(is_brief)
        } else {
            self.waiting.len()
        }
    }

    /// Whether all that its next task waits for is another thread.
    pub fn wants_turn(&self) -> bool {
        self.waiting.front().is_some_and(|task| self.evaluates() && !self.takes(task))
    }

    /// Evaluates what waits, whatever it is.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn take_turn(
        &mut self,
        mut clock: impl FnMut() -> (Mono, WallMs),
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
    ) -> Step {
        self.is_lent = true;
        let (mut now, mut wall) = clock();
        let (end, mut step) = (now + TURN, Ok(()));
        while step.is_ok()
            && now < end
            && self.evaluates()
            && let Some(task) = self.waiting.pop_front()
        {
            step = self.evaluate(task, now, wall, rng, out);
            (now, wall) = clock();
        }
        self.is_lent = false;
        step
    }
}
