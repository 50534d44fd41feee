//! Removal of expired sessions. It only frees space: reads check deadlines themselves.
//!
//! Touches and revocations leave the deadline index alone. When an entry is due, the sweeper deletes its session, or moves the entry
//! to the session's current deadline. Leases would not do, because their time restarts at every failover.

use crate::record::Stored;
use crate::{Error, Sessions, keys};
use bytes::Bytes;
use layer::{Consistency, Span, Txn};
use std::time::Duration;
use stdx::WallMs;

/// How long an expired session stays stored. A sweeper whose clock is ahead by less removes no live session.
pub const SWEEP_GRACE: Duration = Duration::from_secs(5);
/// The index entries of one write. With the operations of each, they fit the default of `etcd.max_txn_ops`.
const BATCH_ENTRIES: usize = 100;
/// Enough bytes for more than a batch of index entries.
const BATCH_BYTES: u32 = 16 << 10;

/// Sessions that had expired at this time may be deleted.
pub(crate) fn horizon(now: WallMs) -> WallMs {
    WallMs(now.0.saturating_sub(SWEEP_GRACE.as_secs() * 1000))
}

impl Sessions {
    /// Handles one batch of due index entries, and returns whether more are due. Any node may call it at any time.
    pub async fn sweep(&self) -> Result<bool, Error> {
        let horizon = horizon(self.keyspace.time().await?);
        // A stale entry is harmless: each write below depends on a record that is read afterwards.
        let request = keys::deadlines_before(horizon).request();
        let mut page = self.keyspace.page(request, BATCH_BYTES, Consistency::Eventual).await?;
        let has_more = page.rest.is_some() || page.entries.len() > BATCH_ENTRIES;
        page.entries.truncate(BATCH_ENTRIES);
        if page.entries.is_empty() {
            return Ok(false);
        }
        let mut reads = Txn::default();
        for entry in &page.entries {
            reads.read(Span::key(keys::record(keys::handle_of(&entry.key)?)));
        }
        let (mut deletions, mut moves) = (Txn::default(), Txn::default());
        for (entry, mut found) in page.entries.into_iter().zip(self.keyspace.commit(reads).await?.reads) {
            let mut txn = Txn::default();
            txn.if_revision(entry.key.clone(), entry.mod_revision).delete(Span::key(entry.key));
            match found.pop().map(Stored::decode).transpose()? {
                Some(Stored { handle, record, .. }) if record.is_live(horizon) => {
                    txn.put(keys::deadline(record.expires(), handle), Bytes::new());
                    moves.nest(txn)
                }
                Some(Stored { handle, mod_revision, .. }) => {
                    keys::delete(txn.if_revision(keys::record(handle), mod_revision), handle);
                    deletions.nest(txn)
                }
                None => deletions.nest(txn),
            };
        }
        // Two writes, because a namespace at its quota accepts only the first.
        for txn in [deletions, moves].into_iter().filter(|txn| !txn.is_empty()) {
            self.keyspace.commit(txn).await?;
        }
        Ok(has_more)
    }
}
