//! The records of each namespace: their size, for quotas and bills, and the removal of their responses, for erasures.

use super::record::{IndexEntry, claimed_before};
use crate::{Consistency, Error, Keyspace, Page, Span, Txn};
use etcd::etcdserverpb::RangeRequest;
use etcd::mvccpb::event::EventType;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::WallMs;

/// What a record takes besides its response.
const RECORD_BYTES: u64 = 400;
/// The records that one transaction rewrites.
const DROPPED_RECORDS: usize = 16;
/// How long a response stays after its request began, for the repeats of a client that got no answer.
const REPEAT_WINDOW: Duration = Duration::from_secs(10);

/// The size of all records, by the number of their namespace.
#[derive(Default, Debug)]
pub struct Usage {
    /// The revision that `bytes` is exact for; 0 before it is loaded.
    revision: i64,
    bytes: BTreeMap<u32, u64>,
}

impl Usage {
    /// The namespaces that have records.
    #[must_use]
    pub fn bytes(&self) -> &BTreeMap<u32, u64> {
        &self.bytes
    }

    /// Catches up with the keyspace. The first call reads the whole index, and later ones the changes.
    ///
    /// # Errors
    /// The keyspace is unavailable.
    pub async fn refresh(&mut self, keyspace: &Keyspace) -> Result<(), Error> {
        let present = keyspace.revision(Consistency::Linearizable).await?;
        while self.revision < present {
            let answer =
                if self.revision > 0 { Some(keyspace.events(self.revision, Duration::ZERO).await?) } else { None };
            let Some(answer) = answer.filter(|answer| !answer.canceled) else {
                *self = Usage::load(keyspace).await?;
                continue;
            };
            let reached = answer.header.as_ref().map_or(0, |header| header.revision);
            if reached <= self.revision {
                return Err(Error::Unavailable("the replica is behind".to_owned()));
            }
            for event in &answer.events {
                event.kv.iter().for_each(|kv| self.count(&kv.key, event.r#type == EventType::Put as i32));
            }
            self.revision = reached;
        }
        Ok(())
    }

    async fn load(keyspace: &Keyspace) -> Result<Usage, Error> {
        let (mut usage, mut rest) = (Usage::default(), Some(claimed_before(u64::MAX)));
        while let Some(span) = rest {
            let page = index_page(keyspace, span, usage.revision).await?;
            page.entries.iter().for_each(|entry| usage.count(&entry.key, true));
            (usage.revision, rest) = (page.revision, page.rest);
        }
        Ok(usage)
    }

    fn count(&mut self, key: &[u8], is_added: bool) {
        let Some(IndexEntry { owner: Some(owner), response_bytes, .. }) = IndexEntry::parse(key) else { return };
        let (before, size) = (self.bytes.remove(&owner).unwrap_or(0), RECORD_BYTES + response_bytes);
        let after = if is_added { before + size } else { before.saturating_sub(size) };
        self.bytes.extend((after > 0).then_some((owner, after)));
    }
}

async fn index_page(keyspace: &Keyspace, span: Span, revision: i64) -> Result<Page, Error> {
    keyspace.page(RangeRequest { revision, keys_only: true, ..span.request() }, 0, Consistency::Linearizable).await
}

/// Removes the stored responses of one namespace, or of all, and the keyspace's history. Their requests stay recorded, so they do not
/// run again. Responses of release 0.1 count as every namespace's. It may be repeated.
///
/// # Errors
/// The keyspace is unavailable.
pub async fn drop_responses(keyspace: &Keyspace, owner: Option<u32>) -> Result<(), Error> {
    let (transport, keyspace) = (keyspace.transport(), keyspace.over_quota());
    let mut rest = Some(claimed_before(keyspace.time().await?.0.saturating_add(super::millis(REPEAT_WINDOW))));
    let began = transport.now();
    while let Some(span) = rest {
        let page = index_page(&keyspace, span, 0).await?;
        let entries = page.entries.iter().filter_map(|entry| IndexEntry::parse(&entry.key));
        let is_due = |entry: &IndexEntry| {
            entry.owner.is_none_or(|own| entry.response_bytes > 0 && owner.is_none_or(|owner| own == owner))
        };
        for some in Vec::from_iter(entries.filter(is_due)).chunks(DROPPED_RECORDS) {
            let WallMs(newest_ms) = some[some.len() - 1].claimed;
            let age = Duration::from_millis(keyspace.time().await?.0.saturating_sub(newest_ms));
            transport.sleep(REPEAT_WINDOW.saturating_sub(age.max(transport.now().since(began)))).await;
            drop_some(&keyspace, some).await?;
        }
        rest = page.rest;
    }
    keyspace.compact(keyspace.mark_history().await?).await
}

async fn drop_some(keyspace: &Keyspace, entries: &[IndexEntry]) -> Result<(), Error> {
    let mut txn = Txn::default();
    for entry in entries {
        let (record, _) = keyspace.get(entry.record_key(), Consistency::Linearizable).await?;
        // Only the sweeper changes a finished record, so a condition that fails means that the record is gone.
        if let Some(drop) = record.map(|record| entry.drop_response(&record)).transpose()?.flatten() {
            txn.nest(drop);
        }
    }
    if txn.is_empty() { Ok(()) } else { keyspace.commit(txn).await.map(drop) }
}
