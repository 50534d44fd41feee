//! What a backup reads on this node: records from snapshots of replicas, and committed entries from the logs.

use crate::boot::worker_of;
use crate::routes::RouteTable;
use crate::worker::entry::Payload;
use crate::worker::log_view::entry_from_log;
use consensus::EntryKind;
use state::records::Kind;
use std::ops::{ControlFlow, RangeInclusive};
use stdx::ShardId;
use storage::log::{LogError, LogReader};
use storage::source::{Lack, Position, Scanned, Sealer, Source};
use storage::{Batch, Disk, Op, Replica, ReplicaSnapshot, View};

/// The kinds of records that backups leave out, in order. None means anything in another cluster.
const LEFT_OUT: [RangeInclusive<u8>; 4] =
    [only(Kind::Replies), only(Kind::Transaction), state::sites::KINDS, only(Kind::Audit)];
/// No key begins with this byte.
const END: u8 = u8::MAX;

const fn only(kind: Kind) -> RangeInclusive<u8> {
    kind as u8..=kind as u8
}

/// Whether backups hold the record with this key.
#[must_use]
pub fn is_backed_up(key: &[u8]) -> bool {
    key.first().is_none_or(|kind| !LEFT_OUT.iter().any(|kinds| kinds.contains(kind)))
}

/// The replicas of this node.
pub struct LocalReplicas<'a, D: Disk> {
    /// Has their applied state.
    pub table: &'a RouteTable,
    /// The log of each worker.
    pub logs: &'a [LogReader<D>],
    /// Set for a job with subject keys.
    pub sealer: Option<&'a dyn Sealer>,
}

impl<D: Disk> LocalReplicas<'_, D> {
    /// A replica, and its state at `min_index` or later.
    fn snapshot(&self, shard: ShardId, min_index: u64) -> Result<(&Replica, ReplicaSnapshot), Lack> {
        let handle = self.table.shards.get(&shard).filter(|handle| !handle.is_quarantined()).ok_or(Lack::Behind)?;
        let replica = &handle.local.as_ref().ok_or(Lack::Behind)?.replica;
        let snapshot = replica.snapshot().map_err(unreadable)?;
        if snapshot.applied().index < min_index || handle.is_quarantined() {
            return Err(Lack::Behind);
        }
        Ok((replica, snapshot))
    }
}

fn unreadable(error: impl ToString) -> Lack {
    Lack::Unreadable(error.to_string())
}

impl<D: Disk> Source for LocalReplicas<'_, D> {
    fn records(
        &self,
        shard: ShardId,
        from: &[u8],
        min_index: u64,
        max_bytes: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<Scanned, Lack> {
        let (replica, snapshot) = self.snapshot(shard, min_index)?;
        let (index, term, mut unsealed) = (snapshot.applied().index, snapshot.applied().term, Batch::default());
        let (mut start, mut bytes, mut last, mut next_key) = (from.to_vec(), 0, Vec::new(), None);
        for (end, last_left_out) in LEFT_OUT
            .into_iter()
            .map(RangeInclusive::into_inner)
            .chain([(END, END)])
            .filter(|(end, _)| from < &[*end][..])
        {
            let take = &mut |key: &[u8], value: &bytes::Bytes| {
                if bytes >= max_bytes {
                    // The shortest key between the two, because keys may be long.
                    let shared = last.iter().zip(key).take_while(|(a, b)| a == b).count();
                    next_key = Some(key[..=shared].to_vec());
                    return ControlFlow::Break(());
                }
                match self.sealer {
                    Some(_) => unsealed.ops.push(Op::Put(bytes::Bytes::copy_from_slice(key), value.clone())),
                    None => visit(key, value),
                }
                bytes += key.len() + value.len();
                if bytes >= max_bytes {
                    last = key.to_vec();
                }
                ControlFlow::Continue(())
            };
            snapshot.scan(&start, &[end], take).map_err(unreadable)?;
            if next_key.is_some() {
                break;
            }
            start = vec![last_left_out.saturating_add(1)];
        }
        if let Some(sealer) = self.sealer {
            sealer.seal_records(shard, &snapshot, &mut unsealed)?;
            for op in &unsealed.ops {
                let Op::Put(key, value) = op else { continue };
                visit(key, value);
            }
        }
        let left_bytes = next_key.as_ref().map_or(0, |key| replica.approximate_bytes_between(key, &[END]));
        Ok(Scanned { index, term, next_key, left_bytes })
    }

    fn entries(
        &self,
        shard: ShardId,
        after: Position,
        last: Position,
        max_bytes: usize,
        visit: &mut dyn FnMut(u64, u64, &Batch),
    ) -> Result<Position, Lack> {
        let log = self.logs.get(worker_of(shard, self.logs.len())).ok_or(Lack::Behind)?;
        if log.start(shard).index > after.index {
            return Err(Lack::Gone);
        }
        // A log that has the committed entry `last` has the committed entries before it.
        let term = |index| log.term(shard, index).map_err(unreadable);
        let has_last = || Ok(term(last.index)? == Some(last.term));
        if !has_last()? {
            return Err(Lack::Behind);
        }
        if after.term != 0 && term(after.index)? != Some(after.term) {
            return Err(Lack::Gone);
        }
        let entries =
            log.entries(shard, after.index + 1, last.index + 1, max_bytes as u64).map_err(|error| match error {
                LogError::Compacted { .. } => Lack::Gone,
                other => unreadable(other),
            })?;
        // The replica may have been rebuilt meanwhile.
        let is_intact = has_last()? && entries.first().is_some_and(|first| first.index == after.index + 1);
        let end = entries.last().filter(|_| is_intact).ok_or(Lack::Behind)?;
        let reached = Position { index: end.index, term: end.term };
        let (mut places, mut batches) = (Vec::new(), Vec::new());
        for entry in entries {
            let entry = entry_from_log(entry).map_err(unreadable)?;
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                let Payload { stamp, mut batch, .. } = Payload::decode(entry.data).map_err(unreadable)?;
                batch.ops.retain(|op| match op {
                    Op::Put(key, _) | Op::Delete(key) => is_backed_up(key),
                    Op::DeleteRange(..) => true,
                });
                if !batch.is_empty() {
                    places.push((entry.index, stamp.ms()));
                    batches.push(batch);
                }
            }
        }
        if let Some(sealer) = self.sealer {
            sealer.seal_entries(shard, &self.snapshot(shard, reached.index)?.1, &mut batches)?;
        }
        places.into_iter().zip(&batches).for_each(|((index, stamp_ms), batch)| visit(index, stamp_ms, batch));
        Ok(reached)
    }

    fn span(&self, shard: ShardId) -> Result<(Position, Position), Lack> {
        let log = self.logs.get(worker_of(shard, self.logs.len())).ok_or(Lack::Behind)?;
        let (_, snapshot) = self.snapshot(shard, 0)?;
        let (start, applied) = (log.start(shard), snapshot.applied());
        // While a snapshot is being installed, the log does not lead to the applied state.
        if self.term(shard, applied.index)? != Some(applied.term) {
            return Err(Lack::Behind);
        }
        Ok((Position { index: start.index, term: start.term }, Position { index: applied.index, term: applied.term }))
    }

    fn term(&self, shard: ShardId, index: u64) -> Result<Option<u64>, Lack> {
        self.logs.get(worker_of(shard, self.logs.len())).ok_or(Lack::Behind)?.term(shard, index).map_err(unreadable)
    }

    fn time_ms(&self, shard: ShardId, index: u64) -> Option<u64> {
        let log = self.logs.get(worker_of(shard, self.logs.len()))?;
        let entry = entry_from_log(log.entries(shard, index, index + 1, u64::MAX).ok()?.pop()?).ok()?;
        if entry.kind != EntryKind::Normal || entry.data.is_empty() {
            return Some(0);
        }
        Payload::decode(entry.data).ok().map(|payload| payload.stamp.ms())
    }

    fn sealer(&self) -> Option<&dyn Sealer> {
        self.sealer
    }
}
