//! Takes a shard's time back, after a majority of clocks was ahead and has been corrected.
//!
//! The leader stops evaluating, deletes the expired keys, and then logs the earlier time. Deadlines are absolute, so
//! the remaining keys live longer by the size of the step, as in Redis. That would block short locks for days. So the
//! leader remembers the keys that were about to expire, and deletes them when they would have.
//!
//! Invariant: the earlier time is proposed only when no lock is held, and no entry but the rewind's last sweep is pending.
//! A Redis shard that is not a site then has no expired key left.

use super::{Context, Proposer, Step, feed};
use crate::worker::entry::Stamp;
use cluster::Feature;
use command::SessionId;
use state::{Deadline, Env};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;
use storage::{Batch, EngineError};

/// Keys and fields that one entry deletes. Clients are waiting, so it is more than in a sweep.
const EXPIRE_STEP: usize = 2_000;
/// A key is about to expire if it has less than this left, in milliseconds, and less than a tenth of the step.
const IMMINENT_MS_MAX: u64 = 3_600_000;
const IMMINENT_ONE_IN: u64 = 10;
/// The most memory for those keys, in bytes.
const IMMINENT_BYTES_MAX: usize = 1 << 20;
/// The shard serves for this long after a refused proposal, before it tries again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A leader's progress.
#[derive(Debug, Default)]
pub struct Rewind {
    /// Nothing is evaluated meanwhile.
    is_running: bool,
    not_before: Mono,
    /// The keys that were about to expire, each with the time at which it would have, in order.
    imminent: VecDeque<(Mono, Deadline)>,
}

impl Rewind {
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// A proposal was refused.
    pub fn back_off(&mut self, now: Mono) {
        self.not_before = now + RETRY_PAUSE;
    }

    pub fn has_work<R>(&self, cx: &Context<'_, R>) -> bool {
        self.is_running || self.is_ahead(cx) || self.imminent.front().is_some_and(|(due, _)| cx.now > *due)
    }

    fn is_ahead<R>(&self, cx: &Context<'_, R>) -> bool {
        let handle = cx.handle();
        handle.time.needs_rewind(cx.now, cx.wall, cx.state.applied.stamp_ms, feed::is_site(handle))
            && cx.now >= self.not_before
            && handle.map().is_none_or(|map| map.cluster_version.allows(Feature::ClockRewinds))
            // Slots that arrive bring the time of their former shard.
            && !(handle.awaits_slots() || handle.extent().absorbs.is_some())
            && !(handle.is_restoring() || cx.state.is_retired())
    }

    /// Takes the next step, if any. `may_propose` says that no other wait reason applies. Locked keys cannot be swept, so `end_locks`
    /// must stop the shard's transactions, and return whether none is left.
    pub fn step<R: Clone>(
        &mut self,
        may_propose: bool,
        end_locks: impl FnOnce(&mut Proposer<R>) -> bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let is_ahead = self.is_ahead(cx) && end_locks(proposer);
        // A pending entry may carry the later time, which would expire the writes behind it.
        let is_idle = proposer.is_idle();
        self.is_running = is_ahead || (self.is_running && !is_idle);
        if may_propose && !self.is_running {
            return self.expire_imminent(proposer, cx);
        }
        if !(is_ahead && is_idle && may_propose) {
            return Ok(());
        }
        let env = cx.env();
        // One site's wrong clock must not delete keys everywhere, so its hidden keys reappear.
        let is_swept = !cx.handle().layout.is_redis() || feed::is_site(cx.handle()) || self.sweep(env, proposer, cx)?;
        proposer.seal(cx);
        if is_swept {
            assert!(cx.wall.0 < env.now_ms, "a rewind takes the time back");
            if feed::is_site(cx.handle()) {
                let to_ms = cx.wall.0;
                proposer.build(cx, |builder, on| builder.note_rewind(on, env, to_ms))?;
                proposer.seal_rewind(cx.wall, cx);
            } else {
                proposer.propose_stamped(Batch::default(), Vec::new(), Stamp::Rewind(cx.wall), cx);
            }
        }
        Ok(())
    }

    /// Deletes a batch of expired keys. Returns whether none is left.
    fn sweep<R: Clone>(
        &mut self,
        env: Env,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let until_ms = env.now_ms + ((env.now_ms - cx.wall.0) / IMMINENT_ONE_IN).min(IMMINENT_MS_MAX);
        let imminent = proposer.build(cx, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            let is_swept = builder.expire_due(on, env, EXPIRE_STEP)?.next_due_ms.is_none_or(|at| at >= env.now_ms);
            is_swept.then(|| builder.deadlines(on, env, until_ms, IMMINENT_BYTES_MAX)).transpose()
        })?;
        let Some(imminent) = imminent else { return Ok(false) };
        let due = |deadline: Deadline| (cx.now + Duration::from_millis(deadline.at_ms - env.now_ms + 1), deadline);
        self.imminent = imminent.into_iter().map(due).collect();
        Ok(true)
    }

    fn expire_imminent<R: Clone>(&mut self, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
        let count = self.imminent.partition_point(|(due, _)| cx.now > *due).min(EXPIRE_STEP);
        let due: Vec<_> = self.imminent.drain(..count).collect();
        if due.is_empty() || cx.state.is_retired() {
            return Ok(());
        }
        let env = cx.env();
        proposer.build(cx, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            due.iter().try_for_each(|(_, deadline)| builder.expire_at(on, env, deadline, EXPIRE_STEP))
        })?;
        proposer.drop_empty_entry();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::{Bench, SHARD};
    use command::Reply;

    const HOUR_MS: u64 = 3_600_000;

    /// A shard with a key that has expired by a clock which was an hour ahead, and is now corrected.
    fn corrected() -> Bench {
        let mut bench = Bench::new(SHARD);
        bench.execute("SET expired v PX 1000");
        bench.wall.0 += HOUR_MS;
        bench.execute("SET kept v");
        bench.wall.0 -= HOUR_MS;
        bench
    }

    #[test]
    fn expired_keys_are_deleted_before_the_time_goes_back() {
        let (mut bench, mut rewind) = (corrected(), Rewind::default());
        bench.run(|proposer, cx| rewind.step(true, |_| true, proposer, cx)).unwrap();
        assert!(rewind.is_running());
        bench.commit();
        assert_eq!(bench.state.applied.stamp_ms, bench.wall.0);
        bench.run(|proposer, cx| rewind.step(true, |_| true, proposer, cx)).unwrap();
        assert!(!rewind.is_running());
        assert_eq!(bench.execute("EXISTS expired kept"), Reply::Integer(1));
    }

    #[test]
    fn the_time_stays_while_a_transaction_holds_locks() {
        let (mut bench, mut rewind) = (corrected(), Rewind::default());
        assert!(bench.run(|_, cx| rewind.has_work(cx)));
        bench.run(|proposer, cx| rewind.step(true, |_| false, proposer, cx)).unwrap();
        assert_eq!((rewind.is_running(), bench.commit()), (false, None));
    }
}
