//! What may take long is evaluated only while its shard is lent (`state_side::loan`). Until then it waits, and so does what has to come after it.

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::Execution;
use std::time::Duration;
use stdx::{Mono, Rng, WallMs};

/// No further task is begun after so long: what was evaluated is to be proposed, and what was committed to be applied.
const TURN: Duration = Duration::from_millis(2);

impl<R: Clone> Shard<R> {
    /// Whether it evaluates this task where it is at the moment.
    pub(super) fn takes(&self, task: &Task<R>) -> bool {
        self.evaluates() && (self.is_lent || !task.request.work.may_take_long())
    }

    /// Whether all that its next task waits for is another thread.
    pub fn wants_turn(&self) -> bool {
        self.waiting.iter().next().is_some_and(|task| self.evaluates() && !self.takes(task))
    }

    /// Evaluates what waits, whatever it is, and adds the times of long tasks to `timed`.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn take_turn(
        &mut self,
        mut clock: impl FnMut() -> (Mono, WallMs),
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
        timed: &mut Vec<Execution>,
    ) -> Step {
        self.is_lent = true;
        let (mut now, mut wall) = clock();
        let (end, mut step) = (now + TURN, Ok(()));
        while step.is_ok()
            && now < end
            && self.evaluates()
            && let Some(task) = self.waiting.pop_front()
        {
            let (session, work, began) = (task.request.session, &task.request.work, now);
            let is_script = work.may_take_long().then(|| work.has_script());
            step = self.evaluate(task, now, wall, rng, out);
            (now, wall) = clock();
            if is_script == Some(true) {
                self.script_delay.note(began, now);
            }
            timed.extend(is_script.map(|is_script| Execution { session, is_script, time: now.since(began) }));
        }
        self.is_lent = false;
        step
    }
}
