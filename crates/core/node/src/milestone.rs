//! The progress of a task, reported as values for the shell's traces.

use stdx::Mono;

/// A step that a task has reached on its shard's leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Milestone {
    /// Its evaluation began, in the step that was given this time.
    Evaluating(Mono),
    /// Its reply waits for the log entry at this index.
    Proposed(u64),
}

/// Writes a milestone into a task's waiter. The machines never read it back, so it cannot change their behaviour.
pub type Stamper<R> = fn(&mut R, Milestone);
