//! Reads the records, and reads and changes the settings.

use crate::report::Ledger;
use crate::{Change, CostReport, CostSettings, Error, Month, Period, Usage, UsageRecord, keys};
use layer::{Consistency, KeyValue, Keyspace, Span, Txn};
use std::collections::BTreeMap;
use std::ops::Range;

/// Attempts of a change of the settings that meets concurrent ones.
const CHANGE_ATTEMPTS_MAX: usize = 8;
/// Hidden usage keeps its share of a bill, under a name that no namespace can have.
const HIDDEN: &str = "(hidden)";

/// The metering namespace.
#[derive(Clone)]
pub struct Store {
    pub(crate) keyspace: Keyspace,
}

impl Store {
    /// The store in a keyspace.
    #[must_use]
    pub fn new(keyspace: Keyspace) -> Store {
        Store { keyspace }
    }

    /// The settings; `None` if metering was never enabled.
    pub async fn settings(&self) -> Result<Option<CostSettings>, layer::Error> {
        let (stored, _) = self.keyspace.get(keys::SETTINGS, Consistency::Linearizable).await?;
        stored.as_ref().map(keys::decode).transpose()
    }

    /// Whether an application has keys in the namespace. Those of layers begin with a zero byte.
    pub async fn has_foreign_keys(&self) -> Result<bool, layer::Error> {
        let request = Span::between(vec![1_u8], vec![u8::MAX; 2]).request();
        Ok(!self.keyspace.page(request, 0, Consistency::Linearizable).await?.entries.is_empty())
    }

    /// Applies a change, and returns the new settings.
    pub async fn change(&self, change: &Change) -> Result<CostSettings, Error> {
        for _ in 0..CHANGE_ATTEMPTS_MAX {
            let (stored, _) = self.keyspace.get(keys::SETTINGS, Consistency::Linearizable).await?;
            let mut settings: CostSettings = stored.as_ref().map(keys::decode).transpose()?.unwrap_or_default();
            settings.apply(change)?;
            let mut txn = Txn::default();
            txn.if_revision(keys::SETTINGS, stored.map_or(0, |entry| entry.mod_revision));
            txn.put(keys::SETTINGS, keys::encode(&settings));
            if settings.enabled {
                txn.put(keys::ENABLED, "");
            } else {
                txn.delete(Span::key(keys::ENABLED));
            }
            if self.keyspace.commit(txn).await?.succeeded {
                return Ok(settings);
            }
        }
        Err(layer::Error::Contended.into())
    }

    /// Visits the usage of the periods that start within `times_ms`, as of one revision. The usage of one account and period may come
    /// in several parts, in any order.
    pub async fn read(
        &self,
        period: Period,
        times_ms: Range<u64>,
        visit: impl FnMut(UsageRecord),
    ) -> Result<(), layer::Error> {
        self.read_at(0, period, times_ms, visit).await.map(drop)
    }

    /// The same at a revision or, with 0, at the current one. Returns that revision.
    async fn read_at(
        &self,
        revision: i64,
        period: Period,
        times_ms: Range<u64>,
        mut visit: impl FnMut(UsageRecord),
    ) -> Result<i64, layer::Error> {
        let visit_batch = |batch: &KeyValue| {
            for record in keys::decode::<Vec<UsageRecord>>(batch)? {
                let start_ms = period.start_ms(record.start_ms);
                if times_ms.contains(&start_ms) {
                    visit(UsageRecord { start_ms, ..record });
                }
            }
            Ok(())
        };
        let revision = self.scan(Span::prefix(keys::JOURNAL), revision, visit_batch).await?;
        let visit_record = |entry: &KeyValue| keys::decode_record(entry).map(&mut visit);
        self.scan(keys::records(period, &times_ms), revision, visit_record).await
    }

    /// What a month has cost so far. The listed namespaces show only the hours that begin after their time in `hidden_until_ms`.
    pub async fn report(
        &self,
        month: Month,
        hidden_until_ms: &BTreeMap<String, u64>,
    ) -> Result<CostReport, layer::Error> {
        let settings = self.settings().await?.unwrap_or_default();
        let limit_ms = |record: &UsageRecord| hidden_until_ms.get(&record.account.namespace).copied();
        let is_on_divided_day = |record: &UsageRecord| {
            limit_ms(record).is_some_and(|ms| Period::Day.start_ms(ms) == Period::Day.start_ms(record.start_ms))
        };
        let mut ledger = Ledger::default();
        let mut add = |mut record: UsageRecord| {
            if limit_ms(&record).is_some_and(|ms| record.start_ms <= ms) {
                record.account.namespace = HIDDEN.to_owned();
            }
            ledger.add(UsageRecord { start_ms: Period::Day.start_ms(record.start_ms), ..record });
        };
        let mut divided = BTreeMap::<u64, Vec<UsageRecord>>::new();
        let add_day = |day: UsageRecord| {
            if is_on_divided_day(&day) { divided.entry(day.start_ms).or_default().push(day) } else { add(day) }
        };
        let revision = self.read_at(0, Period::Day, month.range_ms(), add_day).await?;
        for (start_ms, day) in divided {
            let mut hours = Vec::new();
            let add_hour = |hour: UsageRecord| hours.extend(is_on_divided_day(&hour).then_some(hour));
            self.read_at(revision, Period::Hour, start_ms..start_ms + Period::Day.ms(), add_hour).await?;
            // Hourly records expire first.
            let records = if total(&hours) == total(&day) { hours } else { day };
            records.into_iter().for_each(&mut add);
        }
        let mut report = ledger.into_report(month, &settings);
        report.retain_namespaces(|name| name != HIDDEN);
        Ok(report)
    }

    /// Visits a span page by page, at a revision or, with 0, at the current one. Returns that revision.
    async fn scan(
        &self,
        span: Span,
        mut revision: i64,
        mut visit: impl FnMut(&KeyValue) -> Result<(), layer::Error>,
    ) -> Result<i64, layer::Error> {
        let mut rest = Some(span);
        while let Some(span) = rest {
            let mut request = span.request();
            request.revision = revision;
            let page = self.keyspace.page(request, 0, Consistency::Linearizable).await?;
            page.entries.iter().try_for_each(&mut visit)?;
            (revision, rest) = (page.revision, page.rest);
        }
        Ok(revision)
    }
}

fn total(records: &[UsageRecord]) -> Usage {
    let mut total = Usage::default();
    for record in records {
        total += record.usage;
    }
    total
}
