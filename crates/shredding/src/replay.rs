//! Replays a sealed backup into a temporary store, without what is shredded, and reads consistent shards out of that.

use crate::key_store::KeyStore;
use crate::owners::{named_owner, session_in};
use crate::parcel::{self, Opened, Opener};
use crate::rebuild::{self, Rebuild};
use crate::subjects::{Rules, Subjects};
use backup::{Archive, Error, Plan, ShardPlan};
use bytes::Bytes;
use cluster::Layout;
use std::collections::BTreeMap;
use stdx::{ShardId, WallMs};
use storage::{Applied, Batch, EngineError, Op, Store};

/// What a restore has left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeftOut {
    /// Whether the backup held records of erased subjects.
    pub erased: bool,
    /// Keys that were readable, but whose contents were sealed in part with a destroyed key.
    pub incomplete_keys: u64,
}

/// Takes a shard's next batch, and how many of [`Plan::bytes`] have been read.
pub type Apply<'a, E> = &'a mut dyn FnMut(ShardId, Batch, u64) -> Result<(), E>;

/// As [`Archive::replay`], for a destination that has subject keys. `scratch` is an empty store with room for the restored data.
/// While the backup is being read into it, `apply` gets empty batches.
///
/// # Errors
/// Those of reading the backup and the keys, of `scratch`, and of `apply`.
pub fn replay<E: From<Error> + From<EngineError>>(
    archive: &Archive,
    plan: &Plan,
    keys: &KeyStore,
    scratch: &Store,
    apply: Apply<'_, E>,
) -> Result<LeftOut, E> {
    // The rules are stored before the keys change, so these are at least as new as the keys.
    let (opener, rules) = (Opener::new(keys.read()?), keys.rules::<Rules>()?.unwrap_or_default());
    let started = plan.timeline.summary.fulls.iter().rfind(|full| full.from_ms.is_some_and(|from| from <= plan.time.0));
    let mut filter = Filter { opener, started: WallMs(started.map_or(0, |full| full.started_ms)), erased: false };
    let shards: Vec<&ShardPlan> = plan.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM).collect();
    scratch.create_replicas(&Vec::from_iter(shards.iter().map(|shard| (shard.id, Applied::default()))))?;
    let subjects: BTreeMap<_, _> =
        shards.iter().map(|shard| (shard.id, rules.subjects(keys, shard.namespace))).collect();
    archive.replay::<E>(plan, &mut |shard, batch, done| {
        let Some(subjects) = subjects.get(&shard) else { return apply(shard, batch, done) };
        rebuild::write(scratch, shard, filter.open(subjects, batch)?)?;
        apply(shard, Batch::default(), done)
    })?;
    let mut left_out = LeftOut { erased: filter.erased, incomplete_keys: 0 };
    for shard in shards {
        let is_sharded = plan.map.namespaces.get(&shard.namespace).is_some_and(|n| n.layout == Layout::Sharded);
        let mut rebuild = Rebuild::new(scratch, shard.id, is_sharded);
        while let Some(batch) = rebuild.next_batch()? {
            apply(shard.id, batch, plan.bytes)?;
        }
        left_out.incomplete_keys += rebuild.incomplete_keys;
    }
    Ok(left_out)
}

struct Filter {
    opener: Opener,
    /// When the full backup began. No change in the restore is older.
    started: WallMs,
    erased: bool,
}

impl Filter {
    fn open(&mut self, subjects: &Subjects, batch: Batch) -> Result<Batch, Error> {
        let mut ops = Vec::with_capacity(batch.ops.len());
        for op in batch.ops {
            match op {
                Op::Put(key, value) if key == parcel::KEY => match self.opener.open(value)? {
                    Opened::Changes(changes) => ops.extend(changes.ops),
                    Opened::Shredded(collections) => {
                        self.erased = true;
                        ops.extend(collections.iter().map(rebuild::mark_incomplete));
                    }
                },
                Op::Put(key, value) if self.is_erased(subjects, &key, &value) => {
                    self.erased = true;
                    ops.push(Op::Delete(key));
                }
                other => ops.push(other),
            }
        }
        Ok(Batch { ops })
    }

    /// Whether a record that was backed up without a seal belongs to a subject who has been erased since.
    fn is_erased(&self, subjects: &Subjects, key: &[u8], value: &Bytes) -> bool {
        let owner = session_in(subjects, key, value).map_or_else(|| named_owner(subjects, key), |(_, owner)| owner);
        owner.and_then(|owner| self.opener.keys().shredded(owner)).is_some_and(|shredded| shredded >= self.started)
    }
}
