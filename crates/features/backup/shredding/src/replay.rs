//! Replays a backup into a temporary store, and reads consistent shards without erased subjects out of that.

use crate::key_store::KeyStore;
use crate::rebuild::{self, Rebuild};
use crate::subjects::patterns;
use crate::unseal::{Keys, Unsealer};
use backup::{Archive, Error, Plan};
use bytes::Bytes;
use cluster::{ClusterMap, Layout, NamespaceId};
use privacy::Pattern;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{ShardId, WallMs};
use storage::{Applied, Batch, EngineError, Store};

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

/// Returns those of some subjects that were erased at or after the restored time.
pub type FindErased<'a, E> = &'a dyn Fn(&BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, E>;

/// The same for the subjects of a namespace, by its name in the backup.
pub type FindErasedIn<'a, E> = &'a dyn Fn(&str, &BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, E>;

/// Where a restore learns of erasures.
pub struct Erasures<'a, E> {
    /// The subject keys of the cluster that wrote the backup.
    pub keys: Option<&'a KeyStore>,
    /// Asks the cluster that is restored into.
    pub in_target: FindErasedIn<'a, E>,
    /// The patterns of that cluster's rules, by the backup's namespace.
    pub target_patterns: BTreeMap<NamespaceId, Vec<Pattern>>,
}

/// As [`Archive::replay`], without erased subjects. `scratch` is an empty store with space for the restored data. While the backup is
/// being read into it, `apply` gets empty batches.
///
/// # Errors
/// Those of reading the backup and the keys, of `scratch`, and of the two callbacks.
pub fn replay<E: From<Error> + From<EngineError>>(
    archive: &Archive,
    plan: &Plan,
    erasures: &Erasures<'_, E>,
    scratch: &Store,
    apply: Apply<'_, E>,
) -> Result<LeftOut, E> {
    let shards = plan.shards.iter().filter(|shard| shard.id != ShardId::SYSTEM);
    let point = Point {
        map: &plan.map,
        shards: shards.map(|shard| (shard.id, shard.namespace)).collect(),
        is_sealed: plan.timeline.summary.subject_keys.is_some(),
        started: plan.started(),
        time: plan.time,
    };
    point.replay(|apply| archive.replay(plan, apply), erasures, scratch, apply)
}

/// A restore point.
pub struct Point<'a> {
    pub map: &'a ClusterMap,
    pub shards: BTreeMap<ShardId, NamespaceId>,
    pub is_sealed: bool,
    /// When its full backup began.
    pub started: WallMs,
    pub time: WallMs,
}

impl Point<'_> {
    /// `read` passes the backup's batches to its argument.
    pub fn replay<E: From<Error> + From<EngineError>>(
        &self,
        read: impl FnOnce(Apply<'_, E>) -> Result<(), E>,
        erasures: &Erasures<'_, E>,
        scratch: &Store,
        apply: Apply<'_, E>,
    ) -> Result<LeftOut, E> {
        let mut keys = erasures.keys.map(Keys::read).transpose()?;
        scratch.create_replicas(&Vec::from_iter(self.shards.keys().map(|shard| (*shard, Applied::default()))))?;
        let unsealer = |namespace| {
            let used = keys.as_ref().filter(|_| self.is_sealed).map(|keys| keys.rules.since(namespace, self.started));
            let name = self.map.namespaces.get(&namespace).map(|record| record.name.clone());
            Unsealer::new(name.unwrap_or_default(), self.started, used.unwrap_or_default())
        };
        let mut unsealers: BTreeMap<_, _> = self.shards.iter().map(|(shard, id)| (*shard, unsealer(*id))).collect();
        let mut read_bytes = 0;
        read(&mut |shard, batch, done| {
            read_bytes = done;
            let Some(unsealer) = unsealers.get_mut(&shard) else { return apply(shard, batch, done) };
            rebuild::write(scratch, shard, unsealer.unseal::<E>(keys.as_mut(), batch)?)?;
            apply(shard, Batch::default(), done)
        })?;

        let mut left_out = LeftOut::default();
        for (shard, unsealer) in unsealers {
            let (namespace, name) = (self.shards[&shard], &unsealer.namespace);
            let find_erased = |subjects: &BTreeSet<Bytes>| {
                let is_shredded = |subject: &&Bytes| {
                    keys.as_ref().is_some_and(|keys| keys.is_shredded_since(name, subject, self.time))
                };
                let mut erased = (erasures.in_target)(name, subjects)?;
                erased.extend(subjects.iter().filter(is_shredded).cloned());
                Ok::<_, E>(erased)
            };
            let mut patterns = patterns(self.map, namespace);
            patterns.extend(erasures.target_patterns.get(&namespace).into_iter().flatten().cloned());
            patterns.extend(keys.iter().flat_map(|keys| keys.rules.since(namespace, self.time)));
            let is_sharded = self.map.namespaces.get(&namespace).is_some_and(|n| n.layout == Layout::Sharded);
            let mut rebuild = Rebuild::new(scratch, shard, is_sharded, patterns, unsealer.lost)?;
            while let Some(batch) = rebuild.next_batch(&find_erased)? {
                apply(shard, batch, read_bytes)?;
            }
            left_out.erased |= unsealer.has_skipped || rebuild.left_out.erased;
            left_out.incomplete_keys += rebuild.left_out.incomplete_keys;
        }
        Ok(left_out)
    }
}
