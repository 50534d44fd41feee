//! A leader's background deletion of expired keys, and of the records of deleted large keys.

use super::{IN_FLIGHT_MAX, Shard};
use command::SessionId;
use stdx::{Rng, WallMs};
use storage::EngineError;

/// Keys and fields that one step of expiry deletes.
const EXPIRE_STEP: usize = 200;
/// Records that one step of background deletion removes: a millisecond or two of the shard's time. A key of ten million members is
/// gone at once; its records take some minutes.
const COLLECT_STEP: usize = 1000;

/// Cells of a site that one step visits.
const CELLS_STEP: usize = 500;

impl<R: Clone> Shard<R> {
    /// Whether a sweep could find something: the shard changed since the last one, or a key has expired.
    pub fn may_sweep(&self, wall: WallMs) -> bool {
        let now_ms = self.time_ms(wall);
        let is_swept =
            self.swept.is_some_and(|(at, due)| at == self.applied.index && due.is_none_or(|due| now_ms <= due));
        !self.handle.is_restoring() && (!is_swept || self.swept_with != self.sweep_settings())
    }

    /// The settings whose change gives an unchanged shard work: whether it has a storage quota, and the privacy policy.
    fn sweep_settings(&self) -> (bool, u64) {
        (self.handle.storage_quota.limit().is_some(), self.handle.privacy_version())
    }

    /// Deletes a bounded amount of expired keys and garbage, if this replica leads and is not busy. Returns whether
    /// more is due.
    pub fn sweep(&mut self, wall: WallMs, rng: &mut Rng) -> Result<bool, EngineError> {
        if !self.evaluates()
            || self.pending.len() >= IN_FLIGHT_MAX
            || self.handle.awaits_slots()
            || self.split.is_retired()
        {
            return Ok(false);
        }
        self.swept_with = self.sweep_settings();
        if self.handle.extent().child.is_none() {
            self.overlay.end_conversion();
        }
        let env = self.env(0, 2, wall);
        let is_applying_rules = self.apply_privacy_rules(env, rng)?;
        let budget = self.budget.clone();
        let (expired, collected, has_cells) = self.build(rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            if let Some(budget) = &budget {
                builder.init_budget(on, env, budget)?;
            }
            Ok::<_, EngineError>((
                builder.expire_due(on, env, EXPIRE_STEP)?,
                builder.collect_garbage(on, env, COLLECT_STEP)?,
                builder.sweep_cells(on, env, CELLS_STEP)?,
            ))
        })?;
        self.drop_empty_builder();
        self.feed.due_ms = expired.next_due_ms;
        let is_due = expired.next_due_ms.is_some_and(|at| at < self.overlay.expiry_horizon(env.now_ms));
        let more = is_applying_rules || collected.more || has_cells || is_due;
        self.swept = (!more).then_some((self.applied.index, expired.next_due_ms));
        Ok(more)
    }
}
