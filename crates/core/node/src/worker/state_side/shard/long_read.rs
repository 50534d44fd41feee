//! Long reads that reach the worker, because they follow their connection's writes or there is no lease. The worker
//! takes a snapshot at their place in the order, and another thread runs them.
//!
//! Invariant: the snapshot holds everything evaluated before the read and nothing evaluated after it, and this replica is known to have
//! led after the read arrived. Until both hold, the shard evaluates nothing, which takes one commit or one read barrier.

use super::evaluate::Outcome;
use super::{Shard, Step};
use crate::io::{ConsensusInput, StateOutput, Task};
use crate::memory::LARGE_BYTES;
use crate::read::{Attempt, BRIEF_BYTES, SnapshotRead, attempt, is_read_only};
use crate::worker::state_side::context::Context;
use cluster::Work;
use command::{Fault, Flag};
use stdx::{Mono, WallMs};

/// A command that is constant-time for each key or field is still probed when it names more than this many.
const FAST_WORDS_MAX: usize = 8;

/// A read that waits for its snapshot.
pub(super) struct HeldRead<R> {
    task: Task<R>,
    proof: Proof,
}

/// Whether this replica is known to have led after the read arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    Missing,
    /// The read barrier with this token is under way.
    Asked(u64),
    Given,
}

impl<R: Clone> Shard<R> {
    /// Reads applied state for a bounded time, if the task is a read that could take long.
    pub(super) fn probe(&self, task: &Task<R>, wall: WallMs) -> Attempt {
        let may_be_long = match &task.request.work {
            Work::Single(command) | Work::Everywhere { command, .. } => {
                !command.spec.flags.has(Flag::Fast)
                    || task.must_wait()
                    || command.args.len() > FAST_WORDS_MAX
                    || self.handle.known_long.contains(&task.request.work)
            }
            work => matches!(work, Work::Coordinate(_)),
        };
        match &self.handle.local {
            Some(local) if may_be_long && is_read_only(&task.request.work) => {
                let seed = task.repeated_rng().map_or(self.evaluations, |mut rng| rng.next_u64());
                attempt(&self.handle, local, &task.request, wall, seed)
            }
            _ => Attempt::Pass,
        }
    }

    /// Counts a large reply against the memory budget. Returns `false` if there is no memory for it and it can be made later instead.
    pub(super) fn admits_reply(&mut self, task: &Task<R>, outcome: &Outcome) -> bool {
        let (reply, is_repeatable) = match outcome {
            Outcome::Read(reply) => (reply, true),
            Outcome::Conflict => return true,
            Outcome::Evaluated(evaluated) => (&evaluated.reply, !evaluated.effects && evaluated.wait.is_none()),
        };
        let bytes = reply.size_bytes();
        if bytes < LARGE_BYTES {
            return true;
        }
        if bytes >= BRIEF_BYTES {
            self.handle.known_long.insert(&task.request.work);
        }
        let (work, budget) = (&task.request.work, self.replies.budget());
        let lacks_memory = if can_use_snapshot(work) { budget.is_exhausted() } else { budget.refuses_without(0) };
        if is_repeatable && work.is_read() && lacks_memory {
            return false;
        }
        self.replies.resize(self.replies.bytes() + reply.memory_bytes());
        true
    }

    /// Makes a read run from a snapshot. Scripts and transactions cannot, and are refused.
    pub(super) fn hold_read(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Step {
        if !can_use_snapshot(&task.request.work) {
            cx.out.push(StateOutput::Reply(task.to, Err(Fault::Overloaded)));
            return Ok(());
        }
        assert!(self.held_read.is_none(), "nothing is evaluated while a read is held");
        self.held_read = Some(HeldRead { task, proof: Proof::Missing });
        self.ask_proof(cx.now, cx.out);
        self.release_read(cx)
    }

    fn ask_proof(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let Some(held) = self.held_read.as_mut().filter(|held| held.proof == Proof::Missing) else { return };
        if self.handle.lease_valid(now) {
            held.proof = Proof::Given;
        } else {
            held.proof = Proof::Asked(self.next_token);
            out.push(StateOutput::Consensus(ConsensusInput::Barrier { shard: self.handle.id, token: self.next_token }));
            self.next_token += 1;
        }
    }

    /// Takes the snapshot for the held read, once all earlier writes are applied and leadership is proven.
    pub(super) fn release_read(&mut self, cx: &mut Context<'_, R>) -> Step {
        let is_applied = self.pending.is_empty() && self.builder.is_none();
        let Some(held) = self.held_read.as_ref().filter(|held| is_applied && held.proof == Proof::Given) else {
            return Ok(());
        };
        // On an error the read stays held, and is bounced when the replica is quarantined.
        let snapshot = SnapshotRead::take(&self.handle, &held.task.request, cx.wall, cx.rng.next_u64() ^ cx.now.0)?;
        if let Some(HeldRead { task, .. }) = self.held_read.take() {
            cx.out.push(match snapshot {
                Some(read) => StateOutput::Read(task.to, read),
                None => StateOutput::Reply(task.to, Err(Fault::NotLeader { leader: None })),
            });
        }
        Ok(())
    }

    /// A read barrier has passed or failed. After a failure the next tick asks again.
    pub(super) fn barrier_ended(&mut self, token: u64, passed: bool) {
        if let Some(held) = self.held_read.as_mut().filter(|held| held.proof == Proof::Asked(token)) {
            held.proof = if passed { Proof::Given } else { Proof::Missing };
        }
    }

    pub(super) fn tend_held_read(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        self.ask_proof(now, out);
        if let Some(HeldRead { task, .. }) = self.held_read.take_if(|held| now >= held.task.deadline) {
            out.push(StateOutput::Reply(task.to, Err(self.timeout_fault(now))));
        }
    }

    /// Puts the held read back at the front of the queue.
    pub(super) fn unhold_read(&mut self) {
        if let Some(HeldRead { task, .. }) = self.held_read.take() {
            self.waiting.push_front(task);
        }
    }
}

fn can_use_snapshot(work: &Work) -> bool {
    let is_script = matches!(work, Work::Single(_)) && work.may_take_long();
    !is_script && is_read_only(work)
}
