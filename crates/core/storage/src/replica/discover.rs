//! Finds the replicas and the garbage in an engine that was just opened, also if tables are damaged.

use super::garbage::Garbage;
use super::keys::{
    FIRST_INCARNATION, Record, decode_record, is_valid_shard, local_key, prefix, prefix_end, record_key, split,
};
use crate::EngineError;
use crate::engine::{Engine, long_key_regions};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use stdx::ShardId;

/// The replicas and garbage in an engine.
#[derive(Default)]
pub(super) struct Found {
    pub(super) records: BTreeMap<ShardId, Record>,
    /// The highest incarnation of each shard.
    pub(super) incarnations: BTreeMap<ShardId, u32>,
    pub(super) garbage: Garbage,
}

/// Scans the engine below the layer for long keys, so that fragments of those count too.
pub(super) fn scan_engine(engine: &dyn Engine) -> Result<Found, EngineError> {
    let mut prefixes = prefixes_in(engine, &[])?;
    for region in long_key_regions() {
        prefixes.extend(prefixes_in(engine, &region)?);
    }
    let protected = engine.protected_records().unwrap_or_default();
    prefixes.extend(protected.iter().filter_map(|key| split(key)).filter(|(shard, _)| is_valid_shard(*shard)));

    let mut found = Found::default();
    for shard in BTreeSet::from_iter(prefixes.iter().map(|(shard, _)| *shard)) {
        if let Some(record) = engine.get(&record_key(shard))?.map(decode_record).transpose()? {
            // A live incarnation without data leaves no key behind.
            prefixes.insert((shard, record.incarnation));
            found.records.insert(shard, record);
        }
    }
    for (shard, incarnation) in prefixes.into_iter().filter(|(_, incarnation)| *incarnation >= FIRST_INCARNATION) {
        found.incarnations.insert(shard, incarnation);
        if found.records.get(&shard).is_none_or(|record| record.is_discarded || record.incarnation != incarnation) {
            found.garbage.add(prefix(shard, incarnation));
        }
    }
    Ok(found)
}

/// The shards and incarnations of the keys that follow `region`. It reads the first key of each.
fn prefixes_in(engine: &dyn Engine, region: &[u8]) -> Result<BTreeSet<(ShardId, u32)>, EngineError> {
    let (mut found, mut from, end) = (BTreeSet::new(), prefix(ShardId(0), 0), [region, &local_key("")[..]].concat());
    while let Some(key) = first_key(engine, &[region, &from[..]].concat(), &end)? {
        let (shard, incarnation) = split(&key[region.len()..])
            .ok_or_else(|| EngineError::Damaged("a key without shard and incarnation".into()))?;
        found.insert((shard, incarnation));
        from = prefix_end(prefix(shard, incarnation));
    }
    Ok(found)
}

/// The first key in `from..end`, skipping damage.
fn first_key(engine: &dyn Engine, from: &[u8], end: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    let mut first = None;
    let scanned = engine.scan(from, end, &mut |key, _| {
        first = Some(key.to_vec());
        ControlFlow::Break(())
    });
    match scanned {
        Err(error @ EngineError::Damaged(_)) => {
            Ok(engine.next_readable_key(from).map_err(|_| error)?.filter(|key| &key[..] < end))
        }
        scanned => scanned.map(|()| first),
    }
}
