//! Turns a plan into batches.

use crate::{Archive, Error, Plan, body};
use std::collections::BTreeMap;
use stdx::ShardId;
use storage::Batch;

impl Archive {
    /// Reads everything that a plan needs, in bounded memory. A shard's batches, applied in order to an empty shard, give its records
    /// at the plan's time; the states in between are not consistent. `apply` also gets how many of [`Plan::bytes`] have been read.
    ///
    /// # Errors
    /// Those of reading, and those of `apply`.
    pub fn replay<E: From<Error>>(
        &self,
        plan: &Plan,
        apply: &mut dyn FnMut(ShardId, Batch, u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut done = 0u64;
        let objects: Vec<_> = plan.chunks.iter().map(|chunk| &chunk.object).collect();
        for (chunk, (name, bytes)) in plan.chunks.iter().zip(self.bodies(&plan.timeline, &objects)) {
            done = done.saturating_add(chunk.object.raw_bytes);
            for batch in body::records(bytes?) {
                apply(ShardId(chunk.shard), batch.map_err(|why| Error::damaged(&name, why))?, done)?;
            }
        }
        // By shard: its plan, and the last entry that it has.
        let mut shards: BTreeMap<_, _> = plan.shards.iter().map(|s| (s.id.0, (s, s.base_index))).collect();
        let objects: Vec<_> = plan.logs.iter().map(|log| &log.object).collect();
        for (log, (name, bytes)) in plan.logs.iter().zip(self.bodies(&plan.timeline, &objects)) {
            done = done.saturating_add(log.object.raw_bytes);
            for entry in body::entries(bytes?) {
                let entry = entry.map_err(|why| Error::damaged(&name, why))?;
                let listed = shards.get_mut(&entry.shard).filter(|_| log.spans.contains_key(&entry.shard));
                let Some((shard, applied)) = listed.filter(|(_, applied)| entry.index > *applied) else { continue };
                if entry.index <= shard.index || (entry.index <= shard.last_index && entry.stamp_ms <= plan.time.0) {
                    *applied = entry.index;
                    apply(shard.id, entry.batch, done)?;
                } else {
                    // A restore holds a prefix of the log.
                    *applied = u64::MAX;
                }
            }
        }
        Ok(())
    }
}
