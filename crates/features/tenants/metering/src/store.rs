//! Reads the records, and reads and changes the settings.

use crate::report::Ledger;
use crate::{Change, CostReport, CostSettings, Error, Month, Period, UsageRecord, keys};
use layer::{Consistency, KeyValue, Keyspace, Span, Txn};
use std::ops::Range;

/// Attempts of a change of the settings that meets concurrent ones.
const CHANGE_ATTEMPTS_MAX: usize = 8;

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
        mut visit: impl FnMut(UsageRecord),
    ) -> Result<(), layer::Error> {
        let visit_batch = |batch: &KeyValue| {
            for record in keys::decode::<Vec<UsageRecord>>(batch)? {
                let start_ms = period.start_ms(record.start_ms);
                if times_ms.contains(&start_ms) {
                    visit(UsageRecord { start_ms, ..record });
                }
            }
            Ok(())
        };
        let revision = self.scan(Span::prefix(keys::JOURNAL), 0, visit_batch).await?;
        let visit_record = |entry: &KeyValue| keys::decode_record(entry).map(&mut visit);
        self.scan(keys::records(period, &times_ms), revision, visit_record).await.map(drop)
    }

    /// What a month has cost so far, without the hidden records.
    pub async fn report(
        &self,
        month: Month,
        is_hidden: impl Fn(&UsageRecord) -> bool,
    ) -> Result<CostReport, layer::Error> {
        let settings = self.settings().await?.unwrap_or_default();
        let mut ledger = Ledger::default();
        // Hidden usage keeps its share of a bill, under a name that no namespace can have.
        const HIDDEN: &str = "(hidden)";
        let add = |mut record: UsageRecord| {
            if is_hidden(&record) {
                record.account.namespace = HIDDEN.to_owned();
            }
            ledger.add(record);
        };
        self.read(Period::Day, month.range_ms(), add).await?;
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
