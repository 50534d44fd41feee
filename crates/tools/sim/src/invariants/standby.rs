//! A standby that follows the archive step by step equals a restore of the same time, also after it has repeated a part of a step.

use super::Broken;
use super::backups::{Records, apply};
use backup::{Archive, Cursor, Plan};
use cluster::ClusterMap;
use std::collections::BTreeMap;
use stdx::{Rng, ShardId};

type Shards = BTreeMap<ShardId, Records>;

/// The records of a standby, and its checkpoint.
#[derive(Default)]
pub struct StandbyModel {
    shards: Shards,
    checkpoint: Option<(Cursor, ClusterMap)>,
}

/// Applies the first `count` batches of a plan.
fn replay(archive: &Archive, plan: &Plan, shards: &mut Shards, mut count: u64) -> Result<(), backup::Error> {
    archive.replay(plan, &mut |shard, batch, _| {
        if count > 0 {
            apply(shards.entry(shard).or_default(), &batch);
            count -= 1;
        }
        Ok(())
    })
}

impl StandbyModel {
    /// Follows the archive to its end.
    ///
    /// # Errors
    /// The rule that was broken.
    pub fn follow(&mut self, archive: &Archive, rng: &mut Rng) -> Result<(), Broken> {
        let failed = |error: backup::Error| format!("a standby cannot follow: {error}");
        let Ok(timeline) = archive.newest_schedule() else { return Ok(()) };
        self.checkpoint.take_if(|(cursor, _)| cursor.timeline != timeline.name);
        if self.checkpoint.as_ref().is_some_and(|(cursor, _)| cursor.time_ms == timeline.summary.until_ms) {
            return Ok(());
        }
        while let Some((cursor, map)) = &self.checkpoint
            && let Some(step) = archive.step(&timeline, cursor, map).map_err(failed)?
        {
            let (known, is_whole) = (cursor.indexes(), timeline.summary.fulls.iter().any(|full| full.first_round == 0));
            if let Some(shard) = step.missing.iter().find(|shard| is_whole && known.contains_key(&shard.0)) {
                return Err(format!("a standby loses the log of {shard}, although nothing has expired"));
            }
            for count in [rng.below(50), u64::MAX] {
                replay(archive, &step.plan, &mut self.shards, count).map_err(failed)?;
            }
            self.checkpoint = step.missing.is_empty().then_some((step.cursor, step.plan.map));
        }
        let (plan, mut restored) = (archive.plan_end(&timeline).map_err(failed)?, Shards::new());
        replay(archive, &plan, &mut restored, u64::MAX).map_err(failed)?;
        let Some((cursor, map)) = &self.checkpoint else {
            *self = StandbyModel { shards: restored, checkpoint: Some((Cursor::after(&plan), plan.map)) };
            return Ok(());
        };
        let is_equal = |id| self.shards.get(&id).into_iter().flatten().eq(restored.get(&id).into_iter().flatten());
        if (cursor.time_ms, map) != (plan.time.0, &plan.map) || !plan.shards.iter().all(|shard| is_equal(shard.id)) {
            return Err(format!("a standby at {} differs from a restore at {}", cursor.time_ms, plan.time.0));
        }
        Ok(())
    }
}
