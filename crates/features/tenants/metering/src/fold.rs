//! Upkeep: folds the journal into hourly and daily records, and removes what has expired. Any node may run it at any time.

use crate::keys::{self, Cursor};
use crate::writer::BATCH_RECORDS_MAX;
use crate::{Period, Store, Usage, UsageRecord};
use layer::{Consistency, Error, KeyValue, Span, Txn};
use std::collections::BTreeMap;
use stdx::WallMs;

/// How long hourly records are kept: a quarter, with time to look at it.
const HOURS_KEPT_MS: u64 = 100 * Period::Day.ms();
/// How long daily records are kept.
const DAYS_KEPT_MS: u64 = 1_100 * Period::Day.ms();
/// How long the cursor of a silent writer is kept.
const WRITERS_KEPT_MS: u64 = 7 * Period::Day.ms();
/// The batches of one fold.
const FOLD_BATCHES_MAX: usize = 1_000;
/// A fold takes no further batch once it changes this many records.
const FOLD_RECORDS: usize = 1_000;
/// With groups of this size, about 4,000 operations fit the default of `etcd.max_txn_ops`.
const GROUP_OPERATIONS: usize = 64;
const _: () = assert!(FOLD_BATCHES_MAX + FOLD_RECORDS + 2 * BATCH_RECORDS_MAX < GROUP_OPERATIONS * GROUP_OPERATIONS);

impl Store {
    /// Moves some batches from the journal into the records, in one transaction. Returns whether the journal may have more.
    pub async fn fold(&self) -> Result<bool, Error> {
        // Every fold rewrites this key, so the reads below are still current if it is unchanged at the commit.
        let (folded, _) = self.keyspace.get(keys::FOLDED, Consistency::Linearizable).await?;
        let journal = self.keyspace.page(Span::prefix(keys::JOURNAL).request(), 0, Consistency::Linearizable).await?;
        let (batches, mut sums) = sum_batches(&journal.entries)?;
        if batches.is_empty() {
            return Ok(false);
        }
        let mut reads = Txn::default();
        for key in sums.keys() {
            reads.read(Span::key(key.clone()));
        }
        reads.group(GROUP_OPERATIONS);
        for (sum, stored) in sums.values_mut().zip(self.keyspace.commit(reads).await?.reads) {
            *sum += stored.first().map(keys::decode).transpose()?.unwrap_or_default();
        }
        let mut txn = Txn::default();
        txn.if_revision(keys::FOLDED, folded.map_or(0, |entry| entry.mod_revision));
        txn.put(keys::FOLDED, "");
        for (key, sum) in sums {
            txn.put(key, keys::encode(&sum));
        }
        for batch in batches {
            txn.delete(Span::key(batch.key.clone()));
        }
        txn.group(GROUP_OPERATIONS);
        let has_won = self.keyspace.commit(txn).await?.succeeded;
        Ok(!has_won || batches.len() < journal.entries.len() || journal.rest.is_some())
    }

    /// Removes the records and the cursors that are past their retention at `now`.
    pub async fn expire(&self, now: WallMs) -> Result<(), Error> {
        for (period, kept_ms) in [(Period::Hour, HOURS_KEPT_MS), (Period::Day, DAYS_KEPT_MS)] {
            // A page at a time, so that a long backlog makes no oversized write.
            let request = keys::records(period, &(0..now.0.saturating_sub(kept_ms))).request();
            let page = self.keyspace.page(request, 0, Consistency::Linearizable).await?;
            if let (Some(first), Some(last)) = (page.entries.first(), page.entries.last()) {
                let mut txn = Txn::default();
                txn.delete(Span::between(first.key.clone(), Span::after(&last.key)));
                self.keyspace.commit(txn).await?;
            }
        }
        self.remove_writers(WallMs(now.0.saturating_sub(WRITERS_KEPT_MS))).await
    }

    /// Removes some of the cursors that were last written before a time. A writer that still runs registers anew.
    pub async fn remove_writers(&self, before: WallMs) -> Result<(), Error> {
        let page = self.keyspace.page(Span::prefix(keys::WRITERS).request(), 0, Consistency::Linearizable).await?;
        let is_silent = |entry: &KeyValue| keys::decode(entry).is_ok_and(|cursor: Cursor| cursor.written_ms < before.0);
        let mut txn = Txn::default();
        for entry in page.entries.into_iter().filter(is_silent).take(GROUP_OPERATIONS) {
            let mut removal = Txn::default();
            removal.if_revision(entry.key.clone(), entry.mod_revision).delete(Span::key(entry.key));
            txn.nest(removal);
        }
        if !txn.is_empty() {
            self.keyspace.commit(txn).await?;
        }
        Ok(())
    }
}

/// The batches that fit into one fold, and what they add to each record.
fn sum_batches(journal: &[KeyValue]) -> Result<(&[KeyValue], BTreeMap<String, Usage>), Error> {
    let (mut sums, mut taken) = (BTreeMap::<String, Usage>::new(), 0);
    while taken < journal.len().min(FOLD_BATCHES_MAX) && sums.len() < FOLD_RECORDS {
        for record in keys::decode::<Vec<UsageRecord>>(&journal[taken])? {
            for period in [Period::Hour, Period::Day] {
                *sums.entry(keys::record(period, record.start_ms, &record.account)).or_default() += record.usage;
            }
        }
        taken += 1;
    }
    Ok((&journal[..taken], sums))
}
