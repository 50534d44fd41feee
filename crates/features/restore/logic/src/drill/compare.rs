//! Compares a drill's copies with shards that clients keep writing.
//!
//! A record may differ only if it was written after the restored time. The schedule's log tells which were, once it has reached the
//! index at which the live shard was read.

use super::Drill;
use crate::Error;
use api::{CompareDrill, ComparedPage, Opaque, Operation};
use backup::{Cursor, Plan};
use bytes::Bytes;
use serde::Serialize;
use shredding::{KeyStore, LogOpener};
use state::records::{Kind, successor};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use stdx::ShardId;
use storage::{Batch, Op};

/// Memory for the keys of differing records. Further ones count as unverified.
const KEY_BYTES_MAX: usize = 128 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// What follows the kind in the keys of a keyspace's records, and in those of a collection's.
const KEYSPACE_BYTES: usize = 4;
const COLLECTION_BYTES: usize = 14;

/// Counts of records: keys, members of large collections, functions, and etcd's leases, users and roles.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Comparison {
    /// The same in the backup and the cluster.
    pub equal: u64,
    /// Written or deleted after the restored time.
    pub changed: u64,
    /// Different, with no log to tell whether they were written since.
    pub unverified: u64,
    /// Different, although the log has no write to them.
    pub wrong: u64,
}

/// How a copy differs from its original.
#[derive(Default)]
pub struct Differences {
    counts: Comparison,
    /// The differing records that no write explains yet.
    open: BTreeSet<Bytes>,
    /// The keys of the copy's Garbage records.
    garbage: BTreeSet<Bytes>,
    /// The log index at which the original was last read, and how far the log has been checked.
    read_index: u64,
    checked_index: u64,
    /// Whether an erasure has made some of that log unreadable.
    is_log_shredded: bool,
}

fn is_garbage(key: &[u8]) -> bool {
    key.first() == Some(&(Kind::Garbage as u8))
}

impl Differences {
    /// Takes a batch that is loaded into the copy.
    pub fn track_garbage(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put(key, _) if is_garbage(key) => _ = self.garbage.insert(Bytes::copy_from_slice(key)),
                Op::Delete(key) if is_garbage(key) => _ = self.garbage.remove(key),
                _ => {}
            }
        }
    }

    /// Takes a log entry from after the restored time.
    fn explain(&mut self, entry: Batch) {
        for op in entry.ops {
            match op {
                Op::Put(key, _) if is_garbage(&key) => self.explain_garbage(&key),
                Op::Put(key, _) | Op::Delete(key) => self.counts.changed += u64::from(self.open.remove(&key)),
                Op::DeleteRange(start, end) => self.explain_range(start, &end),
            }
        }
    }

    /// A restore may drop the records of deleted keys sooner or later than the live shard does.
    fn explain_garbage(&mut self, key: &[u8]) {
        let Some(owner) = key.get(2..2 + COLLECTION_BYTES).or(key.get(2..2 + KEYSPACE_BYTES)) else { return };
        for kind in [Kind::Tag, Kind::Meta, Kind::Sub] {
            let start = [&[kind as u8], owner].concat();
            let end = successor(&start);
            self.explain_range(start.into(), &end);
        }
    }

    fn explain_range(&mut self, start: Bytes, end: &[u8]) {
        let keys: Vec<_> = self.open.range(start..).take_while(|key| key[..] < *end).cloned().collect();
        self.counts.changed += keys.len() as u64;
        keys.iter().for_each(|key| _ = self.open.remove(key));
    }

    fn awaits_log(&self) -> bool {
        !self.open.is_empty() && self.checked_index < self.read_index
    }

    pub fn add_to(&self, total: &mut Comparison) {
        total.equal += self.counts.equal;
        total.changed += self.counts.changed;
        total.unverified += self.counts.unverified;
        let rest = if self.awaits_log() || self.is_log_shredded { &mut total.unverified } else { &mut total.wrong };
        *rest += self.open.len() as u64;
    }
}

impl Drill<'_> {
    /// Fills in the differences. Returns a note for each shard that could not be compared.
    pub(super) fn compare(
        &self,
        copies: &BTreeMap<ShardId, u32>,
        shards: &mut BTreeMap<ShardId, Differences>,
    ) -> Result<Vec<String>, Error> {
        self.control.set_phase("Comparing");
        let (mut notes, mut key_bytes) = (Vec::new(), 0);
        for shard in self.plan.parts().flat_map(|part| &part.shards) {
            let Some(differences) = shards.get_mut(&shard.id) else { continue };
            differences.checked_index = shard.index;
            let request = CompareDrill { copy: copies[&shard.id], original: shard.id.0, from: Opaque::default() };
            if let Err(error) = self.compare_shard(request, differences, &mut key_bytes) {
                if self.connection.call(None, |client| client.map())?.shards.contains_key(&shard.id.0) {
                    return Err(error);
                }
                shards.remove(&shard.id);
                notes.push(format!("shard {} was not compared, because it no longer exists", shard.id.0));
            }
        }
        let map = self.connection.call(None, |client| client.map())?;
        if let Some(part) = self.plan.parts().find(|part| part.timeline.summary.scheduled)
            && map.backups.find_running(true).is_some()
        {
            self.control.set_phase("Checking later writes");
            self.explain_by_log(part, shards)?;
        }
        Ok(notes)
    }

    fn compare_shard(
        &self,
        mut request: CompareDrill,
        found: &mut Differences,
        bytes: &mut usize,
    ) -> Result<(), Error> {
        loop {
            let page: ComparedPage = self.connection.post(Operation::CompareDrill, Some(self.id), &request)?;
            found.counts.equal += page.equal;
            found.read_index = found.read_index.max(page.index);
            for Opaque(key) in page.different {
                *bytes += key.len() + size_of::<Bytes>();
                if *bytes <= KEY_BYTES_MAX {
                    found.open.insert(key.into());
                } else {
                    found.counts.unverified += 1;
                }
            }
            let Some(next) = page.next else { break };
            request.from = next;
        }
        std::mem::take(&mut found.garbage).iter().for_each(|key| found.explain_garbage(key));
        Ok(())
    }

    /// Reads the log until it covers all comparisons, ends, or stands still for the timeout.
    fn explain_by_log(&self, restored: &Plan, shards: &mut BTreeMap<ShardId, Differences>) -> Result<(), Error> {
        let (mut cursor, mut map, mut advanced_at) = (Cursor::after(restored), restored.map.clone(), Instant::now());
        let keys = self.options.subject_keys.clone().map(|store| KeyStore::open(store, map.backups.source));
        let (keys, mut opener) = (keys.transpose()?, LogOpener::default());
        while cursor.indexes().keys().any(|shard| shards.get(&ShardId(*shard)).is_some_and(Differences::awaits_log)) {
            let timeline = self.archive.newest_schedule()?;
            if timeline.name != cursor.timeline || advanced_at.elapsed() > self.options.timeout {
                break;
            }
            let Some(step) = self.archive.step(&timeline, &cursor, &map)? else {
                self.control.sleep(POLL_INTERVAL)?;
                continue;
            };
            keys.iter().try_for_each(|keys| opener.refresh(keys, restored.time).map(drop))?;
            let plan = step.plan.filter(|shard| shards.contains_key(&shard));
            self.archive.replay(&plan, &mut |shard, entry, _| {
                let differences = shards.entry(shard).or_default();
                let opened = if keys.is_some() { opener.open::<Error>(entry)? } else { Some(entry) };
                match opened {
                    Some(entry) => differences.explain(entry),
                    None => differences.is_log_shredded = true,
                }
                self.control.check()
            })?;
            plan.shards.iter().for_each(|shard| shards.entry(shard.id).or_default().checked_index = shard.index);
            (cursor, map, advanced_at) = (step.cursor, plan.map, Instant::now());
        }
        Ok(())
    }
}
