//! Carries one process's usage into the journal, exactly once.
//!
//! A writer draws a random ID and keeps a cursor under it. Each batch is written together with the cursor, on the condition that the
//! cursor is unchanged. After an unknown outcome the same batch is sent again: either the condition still holds, or the cursor shows
//! that the batch has arrived.

use crate::keys::{self, Cursor};
use crate::{Account, Period, Store, Usage, UsageRecord};
use layer::{Consistency, Error, Keyspace, Span, Txn};
use std::collections::BTreeMap;
use stdx::WallMs;

/// The records of one batch. With the longest names they take about 300 KiB.
pub(crate) const BATCH_RECORDS_MAX: usize = 500;
/// The records that wait in memory. Beyond it, further users of a namespace share one record an hour.
const BUFFERED_RECORDS_MAX: usize = 50_000;

/// How a flush ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flushed {
    /// All usage is durable.
    Written,
    /// Metering is off, and the usage was discarded.
    Disabled,
    /// The cursor was removed or restored while a batch had an unknown outcome. That batch is given up, since it could count twice.
    Abandoned,
}

/// The usage that one process has not written yet.
#[derive(Default)]
pub struct Writer {
    buffer: BTreeMap<(u64, Account), Usage>,
    /// The next batch. It does not change until its outcome is known.
    batch: Vec<UsageRecord>,
    /// Whether an earlier attempt may have written `batch`.
    is_in_doubt: bool,
    position: Option<Position>,
}

/// The writer's cursor as it was last seen.
#[derive(Clone, Copy)]
struct Position {
    id: u128,
    sequence: u64,
    revision: i64,
}

impl Writer {
    /// Adds usage to the hour that contains `time`.
    pub fn record(&mut self, time: WallMs, account: Account, usage: Usage) {
        if usage == Usage::default() {
            return;
        }
        let mut key = (Period::Hour.start_ms(time.0), account);
        if self.buffer.len() >= BUFFERED_RECORDS_MAX && !self.buffer.contains_key(&key) {
            key.1 = key.1.pooled();
        }
        *self.buffer.entry(key).or_default() += usage;
    }

    /// The number of records that are not known to be durable.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.buffer.len() + self.batch.len()
    }

    /// Writes the backlog. After an error or a cancellation, the next call continues.
    pub async fn flush(&mut self, store: &Store) -> Result<Flushed, Error> {
        while self.backlog() > 0 {
            let flushed = match self.position {
                Some(position) => self.write_batch(&store.keyspace, position).await?,
                None => self.register(&store.keyspace).await?,
            };
            if flushed != Flushed::Written {
                return Ok(flushed);
            }
        }
        Ok(Flushed::Written)
    }

    async fn register(&mut self, keyspace: &Keyspace) -> Result<Flushed, Error> {
        if keyspace.get(keys::ENABLED, Consistency::Linearizable).await?.0.is_none() {
            *self = Writer::default();
            return Ok(Flushed::Disabled);
        }
        let random = keyspace.transport().random()?;
        let id = u128::from_le_bytes(std::array::from_fn(|at| random[at]));
        let mut txn = Txn::default();
        txn.put(keys::writer(id), cursor(keyspace, 0).await?);
        self.position = Some(Position { id, sequence: 0, revision: keyspace.commit(txn).await?.revision });
        Ok(Flushed::Written)
    }

    async fn write_batch(&mut self, keyspace: &Keyspace, position: Position) -> Result<Flushed, Error> {
        if self.batch.is_empty() {
            let oldest = std::iter::from_fn(|| self.buffer.pop_first()).take(BATCH_RECORDS_MAX);
            self.batch = oldest.map(|((start_ms, account), usage)| UsageRecord { start_ms, account, usage }).collect();
        }
        let (id, sequence) = (position.id, position.sequence + 1);
        let (mut txn, mut otherwise) = (Txn::default(), Txn::default());
        otherwise.read(Span::key(keys::writer(id)));
        txn.if_revision(keys::writer(id), position.revision).if_present(keys::ENABLED).or_else(otherwise);
        txn.put(keys::batch(id, sequence), keys::encode(&self.batch))
            .put(keys::writer(id), cursor(keyspace, sequence).await?);

        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
        let committed = keyspace.commit(txn).await?;
        let written_at = match committed.reads.iter().flatten().next() {
            Some(stored) => (keys::decode::<Cursor>(stored)?.sequence == sequence).then_some(stored.mod_revision),
            None => committed.succeeded.then_some(committed.revision),
        };
        self.is_in_doubt = false;
        // Without a position, the next step registers anew, or finds that metering is off.
        self.position = written_at.map(|revision| Position { id, sequence, revision });
        if written_at.is_some() || was_in_doubt {
            self.batch.clear();
        }
        Ok(if written_at.is_none() && was_in_doubt { Flushed::Abandoned } else { Flushed::Written })
    }
}

async fn cursor(keyspace: &Keyspace, sequence: u64) -> Result<Vec<u8>, layer::Error> {
    Ok(keys::encode(&Cursor { sequence, written_ms: keyspace.time().await?.0 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_buffer_pools_users_and_loses_no_usage() {
        let mut writer = Writer::default();
        for user in 0..BUFFERED_RECORDS_MAX + 100 {
            let usage = Usage { requests: 1, ..Usage::default() };
            writer.record(WallMs(0), Account::new("shop", &user.to_string()), usage);
        }
        assert_eq!(writer.backlog(), BUFFERED_RECORDS_MAX + 1);
        assert_eq!(writer.buffer.values().map(|usage| usage.requests).sum::<u64>(), BUFFERED_RECORDS_MAX as u64 + 100);
    }
}
