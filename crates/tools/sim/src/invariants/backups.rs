//! A restore equals the model at its time. The model is every committed entry, with the true times of its commit and its
//! acknowledgement, and it is replayed without the node's or the backup's code.

use super::Broken;
use backup::{Archive, Plan, ShardPlan};
use bytes::Bytes;
use consensus::{Entry, EntryKind};
use state::records::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::codec::Reader;
use stdx::{Mono, ShardId};
use storage::{Batch, Op};

/// An entry's payload has a version, a proposer and a sequence number before its time.
const STAMP_AT: usize = 17;

pub type Records = BTreeMap<Bytes, Bytes>;

struct Write {
    stamp_ms: u64,
    batch: Batch,
    committed: Mono,
    acknowledged: Option<Mono>,
}

/// The writes of every shard, by index.
#[derive(Default)]
pub struct History {
    shards: BTreeMap<ShardId, BTreeMap<u64, Write>>,
    acknowledged: BTreeMap<ShardId, u64>,
}

impl History {
    pub fn committed(&mut self, shard: ShardId, entries: &[Entry], now: Mono) {
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal && !entry.data.is_empty()) {
            self.shards.entry(shard).or_default().entry(entry.index).or_insert_with(|| {
                let mut payload = Reader::new(entry.data.slice(STAMP_AT..));
                let stamp_ms = payload.u64().expect("a payload has a time");
                let batch = Batch::decode(&mut payload).expect("a payload has a batch");
                Write { stamp_ms, batch, committed: now, acknowledged: None }
            });
        }
    }

    pub fn acknowledged(&mut self, shard: ShardId, index: u64, now: Mono) {
        let known = self.acknowledged.entry(shard).or_default();
        if let Some(writes) = self.shards.get_mut(&shard).filter(|_| index > *known) {
            writes.range_mut(*known + 1..=index).for_each(|(_, write)| write.acknowledged = Some(now));
            *known = index;
        }
    }

    fn writes(&self, shard: ShardId) -> impl Iterator<Item = (u64, &Write)> {
        self.shards.get(&shard).into_iter().flatten().map(|(index, write)| (*index, write))
    }

    /// The changes of a shard's log, in order.
    pub fn batches(&self, shard: ShardId) -> impl Iterator<Item = &Batch> {
        self.writes(shard).map(|(_, write)| &write.batch)
    }

    /// Whether a plan holds every write that was committed by a time.
    pub fn is_covered(&self, plan: &Plan, by: Mono) -> bool {
        plan.shards
            .iter()
            .all(|shard| self.writes(shard.id).all(|(index, write)| index <= shard.index || write.committed > by))
    }

    /// Checks a restore. `true_time` is its time by the world's clock, from which no wall clock is further than `clock_error`.
    ///
    /// # Errors
    /// The rule that was broken.
    pub fn check(&self, archive: &Archive, plan: &Plan, true_time: Mono, clock_error: Duration) -> Result<(), Broken> {
        let mut restored: BTreeMap<ShardId, Records> = BTreeMap::new();
        let replayed = archive.replay(plan, &mut |shard, batch, _| {
            apply(restored.entry(shard).or_default(), &batch);
            Ok::<(), backup::Error>(())
        });
        replayed.map_err(|error| format!("a restore at {} fails: {error}", plan.time.0))?;
        self.check_transactions(plan)?;
        // By shard: the commit of the last write in the restore, and the acknowledgement of the first one outside it.
        let (mut last_held, mut first_missed) = (Vec::new(), Vec::new());
        for shard in &plan.shards {
            let (held, missed) = self.divide(shard, plan.time.0);
            let mut model = Records::new();
            held.iter().for_each(|(_, write)| apply(&mut model, &write.batch));
            model.retain(|key, _| node::is_backed_up(key));
            if model != restored.remove(&shard.id).unwrap_or_default() {
                return Err(format!(
                    "{} restored at {} differs from its log up to {}",
                    shard.id, plan.time.0, shard.index
                ));
            }
            if held.iter().any(|(index, write)| *index <= shard.index && write.committed > true_time + clock_error) {
                return Err(format!("{} restored at {} holds a later write", shard.id, plan.time.0));
            }
            last_held.extend(held.last().map(|(index, write)| (write.committed, shard.id, *index)));
            // Between two cuts, the users stay those of the first.
            let missed = missed.filter(|_| shard.id != ShardId::SYSTEM);
            let missed = missed.and_then(|(index, write)| Some((write.acknowledged?, shard.id, index)));
            first_missed.extend(missed);
        }
        // A monotonic clock may drift by a thousandth.
        let spread = Duration::from_micros(plan.spread_ms() * 1_002);
        for (acknowledged, shard, index) in first_missed {
            let slack = |other: ShardId| if plan.keeps_order(shard, other) { Duration::ZERO } else { spread };
            if let Some((_, other, held)) =
                last_held.iter().find(|(committed, other, _)| acknowledged + slack(*other) < *committed)
            {
                return Err(format!(
                    "a restore holds entry {held} of {other} without entry {index} of {shard}, which was acknowledged before"
                ));
            }
            if acknowledged + spread + clock_error < true_time {
                let time = plan.time.0;
                return Err(format!(
                    "a restore at {time} lacks entry {index} of {shard}, which was acknowledged earlier"
                ));
            }
        }
        let regions: BTreeSet<_> = plan.map.nodes.values().map(|node| &node.region).collect();
        if regions.len() == 1 && !spread.is_zero() {
            return Err(format!("the cut at {} gives up the order of shards in a cluster of one region", plan.time.0));
        }
        Ok(())
    }

    /// A restore holds a transaction's decision if and only if it holds the installation on every participant.
    fn check_transactions(&self, plan: &Plan) -> Result<(), Broken> {
        const PREPARE: [u8; 2] = [Kind::Transaction as u8, 1];
        const COMMIT: [u8; 2] = [Kind::Transaction as u8, 2];
        let (mut decided, mut resolved) = (BTreeMap::new(), BTreeMap::new());
        for shard in &plan.shards {
            for (is_held, op) in self
                .writes(shard.id)
                .flat_map(|(index, write)| write.batch.ops.iter().map(move |op| (index <= shard.index, op)))
            {
                match op {
                    Op::Put(key, _) if key.starts_with(&COMMIT) => decided.insert(&key[2..], is_held),
                    Op::Put(key, _) if key.starts_with(&PREPARE) => resolved.insert((&key[2..], shard.id), false),
                    Op::Delete(key) if key.starts_with(&PREPARE) => resolved.insert((&key[2..], shard.id), is_held),
                    _ => None,
                };
            }
        }
        let torn =
            resolved.iter().find(|((id, _), is_held)| decided.get(id).is_some_and(|is_decided| is_decided != *is_held));
        torn.map_or(Ok(()), |((_, shard), _)| {
            Err(format!("the cut at {} divides a transaction on {shard}", plan.time.0))
        })
    }

    /// The writes of a shard that a restore must hold, and the first that it must not.
    fn divide(&self, shard: &ShardPlan, time_ms: u64) -> (Vec<Indexed<'_>>, Option<Indexed<'_>>) {
        let is_held = |(index, write): &Indexed<'_>| {
            *index <= shard.index || (*index <= shard.last_index && write.stamp_ms <= time_ms)
        };
        // A backup leaves out entries without records of its own.
        let has_records = |(_, write): &Indexed<'_>| {
            let ops = &write.batch.ops;
            ops.iter().any(|op| !matches!(op, Op::Put(key, _) | Op::Delete(key) if !node::is_backed_up(key)))
        };
        let mut writes = self.writes(shard.id).filter(has_records).peekable();
        (std::iter::from_fn(|| writes.next_if(is_held)).collect(), writes.next())
    }
}

type Indexed<'a> = (u64, &'a Write);

pub fn apply(records: &mut Records, batch: &Batch) {
    for op in &batch.ops {
        match op {
            Op::Put(key, value) => drop(records.insert(key.clone(), value.clone())),
            Op::Delete(key) => drop(records.remove(key)),
            Op::DeleteRange(start, end) => records.retain(|key, _| key < start || key >= end),
        }
    }
}
