//! An etcd namespace on its shard: requests that wait for events, and the leader's background work.
//!
//! Events are read from applied state, so every replica serves them. A waiting request costs nothing until the
//! namespace's revision rises.

use super::{IN_FLIGHT_MAX, Shard, Step};
use crate::io::{ConsensusInput, StateOutput, Task};
use crate::read::SnapshotRead;
use crate::worker::state_side::context::Context;
use cluster::{Layout, Retention, Work};
use command::{Coordinate, Fault};
use state::coordination::{Limits, Watched, read, revision};
use std::time::Duration;
use stdx::{Mono, WallMs};
use storage::{EngineError, without_waiting};

/// Requests that wait for events of one namespace on one node; one more is refused as overload. Each node needs one.
const TAILS_MAX: usize = 1_024;

/// The system shard's history, whatever is configured for namespaces: an hour, but at most ten thousand revisions.
const SYSTEM_RETENTION: Retention =
    Retention { quota_bytes: None, history_ms: Some(3_600_000), revisions: Some(10_000) };

/// A request that waits for events.
pub(super) struct Tail<R> {
    task: Task<R>,
    after: i64,
    until: Mono,
    arrived: WallMs,
}

impl<R: Clone> Shard<R> {
    /// The limits and retention of this namespace.
    pub(super) fn limits(&self) -> Limits {
        let configured = self.coordination;
        let Retention { quota_bytes, history_ms, revisions } = match self.handle.layout {
            Layout::Coordination => self.handle.retention(),
            Layout::System => SYSTEM_RETENTION,
            Layout::Colocated | Layout::Sharded => return configured,
        };
        Limits {
            quota_bytes: quota_bytes.unwrap_or(configured.quota_bytes),
            keep_history: history_ms.map_or(configured.keep_history, |ms| (ms > 0).then(|| Duration::from_millis(ms))),
            keep_revisions: revisions.map_or(configured.keep_revisions, |count| (count > 0).then_some(count)),
            ..configured
        }
    }

    /// Answers a request for events, or lets it wait for the next one.
    pub(super) fn tail(&mut self, task: Task<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) -> Step {
        let Work::Coordinate(Coordinate::Events { after, wait_ms, .. }) = task.request.work else { return Ok(()) };
        let until = now + Duration::from_millis(u64::from(wait_ms));
        let tail = Tail { task, after, until, arrived: wall };
        self.handle.tail_until(until);
        let reached = revision(&self.replica.read());
        match reached {
            Ok(reached) if reached > after || until <= now || self.draining => {
                return self.answer_tails(vec![tail], out);
            }
            Ok(_) if self.tails.len() >= TAILS_MAX => {
                out.push(StateOutput::Reply(tail.task.to, Err(Fault::Overloaded)));
            }
            _ => self.tails.push(tail),
        }
        reached.map(drop)
    }

    /// Answers `tails`. After a read error the unanswered ones keep waiting, until `fence` bounces them.
    fn answer_tails(&mut self, tails: Vec<Tail<R>>, out: &mut Vec<StateOutput<R>>) -> Step {
        let mut tails = tails.into_iter();
        while let Some(tail) = tails.next() {
            let Work::Coordinate(request) = &tail.task.request.work else { continue };
            let answer = match without_waiting(|| read(&self.replica.read(), request)) {
                Ok(answer) => answer,
                // A watcher that catches up reads old revisions, each with many lookups.
                Err(_) => match SnapshotRead::take(&self.handle, &tail.task.request, tail.arrived, 0) {
                    Ok(Some(read)) => {
                        out.push(StateOutput::Read(tail.task.to, read));
                        continue;
                    }
                    Ok(None) => read(&self.replica.read(), request),
                    Err(error) => Err(error),
                },
            };
            match answer {
                Ok(reply) => out.extend(reply.map(|reply| StateOutput::Reply(tail.task.to, Ok(reply)))),
                Err(error) => {
                    self.tails.push(tail);
                    self.tails.extend(tails);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Answers the requests for which there are new events.
    pub(super) fn serve_tails(&mut self, out: &mut Vec<StateOutput<R>>) -> Step {
        if self.tails.is_empty() {
            return Ok(());
        }
        let reached = revision(&self.replica.read())?;
        self.end_tails(|tail| reached > tail.after, out)
    }

    /// Answers the requests whose wait has timed out, without events.
    pub fn end_due_tails(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        self.end_tails(|tail| now >= tail.until, out)
    }

    /// Answers the requests that match `which`.
    pub(super) fn end_tails(&mut self, which: impl Fn(&Tail<R>) -> bool, out: &mut Vec<StateOutput<R>>) -> Step {
        if !self.tails.iter().any(&which) {
            return Ok(());
        }
        let (ended, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut self.tails).into_iter().partition(which);
        self.tails = rest;
        self.answer_tails(ended, out)
    }

    /// Bounces all waiting requests, because this replica cannot be read.
    pub(super) fn drop_tails(&mut self, out: &mut Vec<StateOutput<R>>) {
        let tails = std::mem::take(&mut self.tails);
        out.extend(tails.into_iter().map(|tail| StateOutput::Bounce(tail.task, self.leader)));
    }

    /// Revokes expired leases, and deletes compacted history. Returns whether more is due.
    pub fn tend(&mut self, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        if !self.evaluates() {
            return Ok(false);
        }
        let elapsed = cx.now.since(std::mem::replace(&mut self.tended_at, cx.now));
        // A revocation is a log entry, which a deposed leader cannot commit.
        let leads = self.handle.hears_majority(cx.now);
        let watched = Watched { elapsed, leads, written: std::mem::take(&mut self.written) };
        let env = self.env(0, 2, cx.wall);
        let limits = self.limits();
        let tended = self.build(cx.rng, |builder, on| builder.tend(on, env, &limits, watched))?;
        let is_applying_rules = self.apply_privacy_rules(env, cx.rng)?;
        self.drop_empty_builder();
        self.seal_if_large(cx);
        if tended.doubt {
            // No reply waits for this barrier: it renews the leader lease for the next step.
            let token = self.next_token;
            self.next_token += 1;
            cx.out.push(StateOutput::Consensus(ConsensusInput::Barrier { shard: self.handle.id, token }));
        }
        // Writers may keep the pipeline full indefinitely. The work then continues at the sweep interval, and leaves
        // them most of the time.
        Ok((tended.more || is_applying_rules) && self.pending.len() < IN_FLIGHT_MAX)
    }
}
