//! Takes a shard's time back, after a majority of clocks was ahead and has been corrected.
//!
//! The leader stops evaluating, deletes the expired keys, and then logs the earlier time. Deadlines are absolute, so
//! the remaining keys live longer by the size of the step, as in Redis. That would block short locks for days. So the
//! leader remembers the keys that were about to expire, and deletes them when they would have.

use super::transactions::QUIET;
use super::{Shard, Step};
use crate::worker::entry::Stamp;
use crate::worker::state_side::context::Context;
use cluster::Feature;
use command::SessionId;
use state::{Deadline, Env};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, Rng, WallMs};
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
pub(super) struct Rewind {
    /// Nothing is evaluated meanwhile.
    pub is_running: bool,
    not_before: Mono,
    /// The keys that were about to expire, each with the time at which it would have, in order.
    imminent: VecDeque<(Mono, Deadline)>,
}

impl Rewind {
    /// A proposal was refused.
    pub fn back_off(&mut self, now: Mono) {
        self.not_before = now + RETRY_PAUSE;
    }
}

impl<R: Clone> Shard<R> {
    /// Whether `rewind` has work.
    pub fn wants_rewind(&self, now: Mono, wall: WallMs) -> bool {
        self.rewind.is_running
            || self.is_ahead(now, wall)
            || self.rewind.imminent.front().is_some_and(|(due, _)| now > *due)
    }

    fn is_ahead(&self, now: Mono, wall: WallMs) -> bool {
        self.leads()
            && self.handle.time.needs_rewind(wall, self.applied.stamp_ms)
            && now >= self.rewind.not_before
            && self.handle.map().is_none_or(|map| map.cluster_version.allows(Feature::ClockRewinds))
            // Slots that arrive bring the time of their former shard.
            && !(self.handle.awaits_slots() || self.handle.extent().absorbs.is_some())
            && !(self.handle.is_restoring() || self.split.is_retired())
    }

    /// Takes the next step, if any.
    pub(super) fn rewind(&mut self, cx: &mut Context<'_, R>) -> Step {
        // Locked keys cannot be swept.
        let is_ahead = self.is_ahead(cx.now, cx.wall) && self.quiesce(QUIET, cx.now);
        if is_ahead {
            self.drop_grants(None);
        }
        // A pending entry may carry the later time, which would expire the writes behind it.
        let is_idle = self.pending.is_empty() && self.builder.is_none();
        self.rewind.is_running = is_ahead || (self.rewind.is_running && !is_idle);
        if self.evaluates() {
            return self.expire_imminent(cx.now, cx.wall, cx.rng);
        }
        if !(is_ahead && is_idle && self.can_build()) {
            return Ok(());
        }
        let env = self.env(0, 2, cx.wall);
        // One site's wrong clock must not delete keys everywhere, so its hidden keys reappear.
        let is_swept = !self.handle.layout.is_redis()
            || self.leads_site()
            || self.sweep_for_rewind(env, cx.now, cx.wall, cx.rng)?;
        self.seal(cx);
        if is_swept {
            assert!(cx.wall.0 < env.now_ms, "a rewind takes the time back");
            self.log_stamped(Batch::default(), Vec::new(), Stamp::Rewind(cx.wall), cx.out);
        }
        Ok(())
    }

    /// Deletes a batch of expired keys. Returns whether none is left.
    fn sweep_for_rewind(&mut self, env: Env, now: Mono, wall: WallMs, rng: &mut Rng) -> Result<bool, EngineError> {
        let until_ms = env.now_ms + ((env.now_ms - wall.0) / IMMINENT_ONE_IN).min(IMMINENT_MS_MAX);
        let imminent = self.build(rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            let is_swept = builder.expire_due(on, env, EXPIRE_STEP)?.next_due_ms.is_none_or(|at| at >= env.now_ms);
            is_swept.then(|| builder.deadlines(on, env, until_ms, IMMINENT_BYTES_MAX)).transpose()
        })?;
        let Some(imminent) = imminent else { return Ok(false) };
        let due = |deadline: Deadline| (now + Duration::from_millis(deadline.at_ms - env.now_ms + 1), deadline);
        self.rewind.imminent = imminent.into_iter().map(due).collect();
        Ok(true)
    }

    fn expire_imminent(&mut self, now: Mono, wall: WallMs, rng: &mut Rng) -> Step {
        let count = self.rewind.imminent.partition_point(|(due, _)| now > *due).min(EXPIRE_STEP);
        let due: Vec<_> = self.rewind.imminent.drain(..count).collect();
        if due.is_empty() || self.split.is_retired() {
            return Ok(());
        }
        let env = self.env(0, 2, wall);
        self.build(rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            due.iter().try_for_each(|(_, deadline)| builder.expire_at(on, env, deadline, EXPIRE_STEP))
        })?;
        self.drop_empty_builder();
        Ok(())
    }
}
