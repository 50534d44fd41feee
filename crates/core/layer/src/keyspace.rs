//! Typed requests to one coordination namespace.

use crate::{Committed, Error, Span, Txn};
use bytes::Bytes;
use command::Coordinate;
use etcd::etcdserverpb::{
    ImportRequest, ImportResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, RangeRequest, RangeResponse, ResponseHeader, TxnResponse, WatchResponse,
};
use etcd::mvccpb::KeyValue;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, WallMs};

/// The size of one page of keys or events, in bytes.
const PAGE_BYTES: u32 = 1 << 20;
/// The key that [`Keyspace::mark_history`] writes.
const HISTORY_MARK: &str = "compaction";
/// How often, and how many times, [`Keyspace::time`] checks whether clocks have been compared.
const CLOCK_POLL: Duration = Duration::from_millis(20);
const CLOCK_POLLS_MAX: u32 = 100;

/// A future that a trait object returns.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// How recent a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// It sees every write that was acknowledged before it began.
    Linearizable,
    /// Any replica may serve it, also without a majority.
    Eventual,
}

/// Everything that a layer needs from the world.
pub trait Transport: Send + Sync {
    /// Sends a request, and returns etcd's encoded response.
    fn ask(&self, work: Coordinate, consistency: Consistency) -> BoxFuture<'_, Result<Bytes, Error>>;
    /// Completes after this time.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    /// The monotonic clock.
    fn now(&self) -> Mono;
    /// The cluster time; `None` while this node has only its machine's clock. [`Keyspace::time`] waits for it.
    fn cluster_time(&self) -> Option<WallMs>;
    /// Bytes that nobody can predict.
    ///
    /// # Errors
    /// The system has none to give.
    fn random(&self) -> Result<[u8; 32], Error>;
}

/// Keys in key order, as of one revision.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The keys.
    pub entries: Vec<KeyValue>,
    /// The revision that they were read at.
    pub revision: i64,
    /// The rest of the span, if the page is full.
    pub rest: Option<Span>,
}

/// One coordination namespace. Every method fails with the [`Error`] of its request.
#[derive(Clone)]
pub struct Keyspace {
    transport: Arc<dyn Transport>,
    is_over_quota: bool,
}

fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl Keyspace {
    /// A keyspace that is reached through `transport`.
    #[must_use]
    pub fn new(transport: Arc<dyn Transport>) -> Keyspace {
        Keyspace { transport, is_over_quota: false }
    }

    /// The same keyspace for writes that must pass its quota. The caller bounds their size.
    #[must_use]
    pub fn over_quota(&self) -> Keyspace {
        Keyspace { is_over_quota: true, ..self.clone() }
    }

    /// The clocks and randomness.
    #[must_use]
    pub fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    /// The cluster time. A node that has just started waits until it has compared its clock with others.
    pub async fn time(&self) -> Result<WallMs, Error> {
        for _ in 0..CLOCK_POLLS_MAX {
            if let Some(time) = self.transport.cluster_time() {
                return Ok(time);
            }
            self.transport.sleep(CLOCK_POLL).await;
        }
        Err(Error::Unavailable("this node has not compared its clock with another node's yet".to_owned()))
    }

    async fn ask<T: Message + Default>(&self, work: Coordinate, consistency: Consistency) -> Result<T, Error> {
        let is_read = work.is_read();
        let work = match work {
            work if self.is_over_quota && work.adds() => {
                Coordinate::As { caller: command::Caller::OverQuota { is_root: false }, work: Box::new(work) }
            }
            work => work,
        };
        let answer = self.transport.ask(work, consistency).await;
        Ok(T::decode(answer.map_err(|error| if is_read { error.of_read() } else { error })?)?)
    }

    /// One key, and the revision that it was read at.
    pub async fn get(&self, key: impl Into<Bytes>, consistency: Consistency) -> Result<(Option<KeyValue>, i64), Error> {
        let mut page = self.page(Span::key(key).request(), 0, consistency).await?;
        Ok((page.entries.pop(), page.revision))
    }

    /// The current revision.
    pub async fn revision(&self, consistency: Consistency) -> Result<i64, Error> {
        Ok(self.get(Bytes::from_static(b"\0"), consistency).await?.1)
    }

    /// The first keys of a request's span, up to about `page_bytes`; 0 asks for the usual size.
    pub async fn page(&self, request: RangeRequest, page_bytes: u32, consistency: Consistency) -> Result<Page, Error> {
        let (end, asked) = (request.range_end.clone(), request.revision);
        let page_bytes = if page_bytes == 0 && !end.is_empty() { PAGE_BYTES } else { page_bytes };
        let answer: RangeResponse = self.ask(Coordinate::Range { request, page_bytes }, consistency).await?;
        let rest = answer.kvs.last().filter(|_| answer.more).map(|last| Span::between(Span::after(&last.key), end));
        let revision = if asked > 0 { asked } else { revision_of(answer.header.as_ref()) };
        Ok(Page { entries: answer.kvs, revision, rest })
    }

    /// All keys of a request's span at one revision. It stops with [`Page::rest`] set once they exceed `bytes_max`.
    pub async fn scan(&self, request: RangeRequest, bytes_max: usize, consistency: Consistency) -> Result<Page, Error> {
        let size = |page: &Page| page.entries.iter().map(Message::encoded_len).sum::<usize>();
        let keys_only = request.keys_only;
        let mut all = self.page(request, 0, consistency).await?;
        let mut bytes = size(&all);
        while let Some(rest) = all.rest.take_if(|_| bytes <= bytes_max) {
            let request = RangeRequest { revision: all.revision, keys_only, ..rest.request() };
            let page = self.page(request, 0, consistency).await?;
            bytes += size(&page);
            all.entries.extend(page.entries);
            all.rest = page.rest;
        }
        Ok(all)
    }

    /// Runs a transaction. One that only reads is linearizable too.
    pub async fn commit(&self, txn: Txn) -> Result<Committed, Error> {
        let answer: TxnResponse = self.ask(Coordinate::Txn(txn.into()), Consistency::Linearizable).await?;
        Ok(answer.into())
    }

    /// The events after a revision, from any replica and without previous values. It waits up to `wait` for the first.
    pub async fn events(&self, after: i64, wait: Duration) -> Result<WatchResponse, Error> {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let work = Coordinate::Events { after, max_bytes: PAGE_BYTES, wait_ms, inline_bytes: Some(0) };
        self.ask(work, Consistency::Eventual).await
    }

    /// Adds a revision that holds nothing, and returns it. A compaction keeps the changes of the revision at which it ends.
    pub async fn mark_history(&self) -> Result<i64, Error> {
        let mut txn = Txn::default();
        txn.put(HISTORY_MARK, Bytes::new());
        Ok(self.over_quota().commit(txn).await?.revision)
    }

    /// Removes the history before a revision, unless it is gone already.
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        let work = Coordinate::Compact(etcd::etcdserverpb::CompactionRequest { revision, physical: false });
        match self.ask::<etcd::etcdserverpb::CompactionResponse>(work, Consistency::Linearizable).await {
            Ok(_) | Err(Error::Refused(etcd::Error::Compacted)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes keys with the revisions that they had in another store.
    pub async fn import(&self, request: ImportRequest) -> Result<ImportResponse, Error> {
        self.ask(Coordinate::Import(Box::new(request)), Consistency::Linearizable).await
    }

    /// Creates a lease. It lasts at least `ttl`, which is rounded up to whole seconds.
    pub async fn grant(&self, ttl: Duration) -> Result<i64, Error> {
        let ttl = i64::try_from(ttl.as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        let work = Coordinate::LeaseGrant(LeaseGrantRequest { ttl, id: 0 });
        // A lease that nobody knows has no keys, and expires.
        let answer: LeaseGrantResponse = self.ask(work, Consistency::Linearizable).await.map_err(Error::of_read)?;
        Ok(answer.id)
    }

    /// Restarts a lease's time without a write. Returns whether the lease still exists.
    pub async fn renew(&self, lease: i64) -> Result<bool, Error> {
        let answer: LeaseKeepAliveResponse = self.ask(Coordinate::LeaseRenew(lease), Consistency::Linearizable).await?;
        Ok(answer.ttl > 0)
    }

    /// Ends a lease and deletes its keys, unless it has ended already.
    pub async fn revoke(&self, lease: i64) -> Result<(), Error> {
        let work = Coordinate::LeaseRevoke(LeaseRevokeRequest { id: lease });
        match self.ask::<LeaseRevokeResponse>(work, Consistency::Linearizable).await {
            Ok(_) | Err(Error::Refused(etcd::Error::LeaseNotFound)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
