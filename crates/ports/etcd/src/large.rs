//! Responses that are too large for one reply of the shard, up to gRPC's 2 GiB.
//!
//! ```text
//!   request ─▶ shard ─▶ outline: the answer without its large lists, and a listing for each
//!   listing ─▶ pages, at a fixed revision ─▶ measured, since a gRPC message starts with its length
//!           └▶ the same pages again, as fast as the client reads
//! ```
//!
//! Measured pages are kept while the memory budget has plenty of space, which saves reading them twice. Otherwise an answer holds
//! one page at a time. The encoding around the pages is in `splice`.

use super::call::{Api, Call, decode};
use super::status::of;
use cluster::{Consistency, Feature};
use command::Coordinate;
use command::listing::{Listing, Listings, Page, PageRequest};
use etcd::Error;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::{RangeRequest, TxnRequest, WatchResponse};
use etcd::mvccpb::KeyValue;
use host::clock;
use node::Reservation;
use prost::Message;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::Backoff;
use tonic::Status;

/// The largest message that etcd sends.
pub const MESSAGE_BYTES_MAX: u64 = i32::MAX as u64;
/// The size of a page in key order.
const PAGE_BYTES: u32 = 1 << 20;
/// A response is built in memory up to this share of `limits.memory.total`, and up to `INLINE_BYTES_MAX`.
const INLINE_SHARE: usize = 32;
const INLINE_BYTES_MAX: usize = 64 << 20;
/// A transaction on at most this many single keys cannot have a large answer. One value is never larger than a request.
const FEW_OPERATIONS: usize = 2;
/// How often a read starts over because its revision was compacted before its pages were measured.
const ATTEMPTS: usize = 3;
/// The pauses before a page is requested again from an overloaded node.
const BUSY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(20));

/// An answer in memory, or one that is read while it is sent.
pub enum Answer<T> {
    Inline(T),
    Large(Box<Large>),
}

/// A message, and the measured lists that belong into it.
pub struct Large {
    pub message: Outlined,
    /// In the order of the message.
    pub lists: Vec<List>,
}

/// A message that may lack lists of keys.
pub enum Outlined {
    /// A list's position is that of its operation.
    Operation(Response),
    /// A list is the previous value of the event at its position.
    Watch(WatchResponse),
}

/// A list of keys that is read in pages.
pub struct List {
    api: Arc<Api>,
    request: PageRequest,
    /// All its pages, if they were kept. Then `request` has nothing left to read.
    kept: VecDeque<(Vec<KeyValue>, Reservation)>,
    /// Its size as a repeated field in protobuf, once measured.
    pub encoded_bytes: u64,
}

/// Whether every node understands outlines and pages.
pub fn is_enabled(api: &Api) -> bool {
    api.node.shared.table().map.cluster_version.allows(Feature::LargeResponses)
}

/// The size up to which a response is built in memory.
pub fn inline_bytes(api: &Api) -> u32 {
    (api.node.config.limits.memory.total_bytes / INLINE_SHARE).min(INLINE_BYTES_MAX) as u32
}

fn may_be_large(work: &Coordinate) -> bool {
    let is_long = |txn: &TxnRequest| {
        let mut ops = txn.success.iter().chain(&txn.failure);
        txn.success.len().max(txn.failure.len()) > FEW_OPERATIONS
            || ops.any(|op| matches!(op.request, Some(Request::RequestTxn(_))))
    };
    work.walks() || matches!(work, Coordinate::Txn(txn) if is_long(txn))
}

/// Runs a range, deletion or transaction. `wrap` makes its answer that of an operation.
pub async fn ask<T: Message + Default>(
    call: &Call,
    work: Coordinate,
    level: Consistency,
    wrap: fn(T) -> Response,
) -> Result<Answer<T>, Status> {
    // Only the leader answers a transaction that is not outlined.
    let is_weak_txn = level != Consistency::Linearizable && matches!(work, Coordinate::Txn(_));
    if !((is_weak_txn || may_be_large(&work)) && is_enabled(&call.api)) {
        let level = if is_weak_txn { Consistency::Linearizable } else { level };
        return call.read(work, level).await.map(Answer::Inline);
    }
    // Boxed, so that ordinary calls stay small.
    Box::pin(ask_outlined(call, work, level, wrap)).await
}

async fn ask_outlined<T: Message + Default>(
    call: &Call,
    work: Coordinate,
    level: Consistency,
    wrap: fn(T) -> Response,
) -> Result<Answer<T>, Status> {
    let mut attempts = 1;
    loop {
        let (answer, mut lists) = outline(call, work.clone(), level).await?;
        if lists.is_empty() {
            return Ok(Answer::Inline(answer));
        }
        match measure(&mut lists).await {
            Ok(()) => return Ok(Answer::Large(Box::new(Large { message: Outlined::Operation(wrap(answer)), lists }))),
            // Any other code would tell the client that nothing was written, or invite a retry.
            Err(status) if !work.is_read() && status.code() != tonic::Code::ResourceExhausted => {
                let why = status.message();
                return Err(Status::unknown(format!("Polder: the request ran, but its answer cannot be read: {why}")));
            }
            Err(status) if is_compacted(&status) && attempts < ATTEMPTS => attempts += 1,
            Err(status) => return Err(status),
        }
    }
}

/// An answer without its large lists, and those lists.
pub async fn outline<T: Message + Default>(
    call: &Call,
    work: Coordinate,
    level: Consistency,
) -> Result<(T, Vec<List>), Status> {
    let api = &call.api;
    state::coordination::validate(&work, &api.node.config.coordination_limits()).map_err(of)?;
    let work = Coordinate::Outline { inline_bytes: inline_bytes(api), work: Box::new(work) };
    let reply = call.reply(work, level).await?;
    let Listings { listings } = decode(reply.clone())?;
    Ok((decode(reply)?, listings.into_iter().map(|listing| List::new(api, listing)).collect()))
}

/// Whether the event's key held something before that the event leaves out.
pub fn lacks_prev(event: &etcd::mvccpb::Event) -> bool {
    event.prev_kv.is_none() && event.kv.as_ref().is_some_and(|kv| kv.version != 1)
}

/// Completes a watch answer with the previous values that it lacks. As in etcd, compacted ones stay absent.
pub async fn with_previous_values(api: &Arc<Api>, answer: WatchResponse) -> Result<Large, Status> {
    let mut lists = Vec::new();
    for (event, operation) in answer.events.iter().zip(0..).filter(|(event, _)| lacks_prev(event)) {
        let Some(kv) = &event.kv else { continue };
        let range = RangeRequest { key: kv.key.clone(), revision: kv.mod_revision - 1, ..RangeRequest::default() };
        lists.push(List::new(api, Listing { operation, keys: 1, range, ..Listing::default() }));
    }
    match measure(&mut lists).await {
        Err(status) if is_compacted(&status) => lists.clear(),
        measured => measured?,
    }
    lists.retain(|list| list.encoded_bytes > 0);
    Ok(Large { message: Outlined::Watch(answer), lists })
}

fn is_compacted(status: &Status) -> bool {
    status.message() == Error::Compacted.text()
}

/// gRPC's error for a message above `MESSAGE_BYTES_MAX`.
pub fn too_large(bytes: u64) -> Status {
    Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"
    ))
}

/// Reads every list once for its size. The pages are kept if all of them fit into half of the budget for requests and replies.
async fn measure(lists: &mut [List]) -> Result<(), Status> {
    let (mut total_bytes, mut keeps) = (0, true);
    let mut kept = Vec::new();
    for (index, list) in lists.iter_mut().enumerate() {
        let (budget, mut request) = (&list.api.node.memory.budget, list.request.clone());
        while let Some(kvs) = read_page(&list.api, &mut request).await? {
            let bytes = prost::encoding::message::encoded_len_repeated(1, &kvs);
            list.encoded_bytes += bytes as u64;
            total_bytes += bytes as u64;
            if total_bytes > MESSAGE_BYTES_MAX {
                return Err(too_large(total_bytes));
            }
            if keeps {
                let memory = budget.reserve(bytes + kvs.capacity() * size_of::<KeyValue>());
                kept.push((index, kvs, memory));
            }
            // The next page may wait for memory, and must not wait for these.
            if keeps && (budget.used() > budget.limit() / 2 || budget.is_exhausted()) {
                (kept, keeps) = (Vec::new(), false);
            }
        }
    }
    for (index, kvs, memory) in kept {
        lists[index].kept.push_back((kvs, memory));
        lists[index].request.listing.keys = 0;
    }
    Ok(())
}

/// The page that `request` asks for, after which it asks for the next. `None` at the end of the list.
async fn read_page(api: &Api, request: &mut PageRequest) -> Result<Option<Vec<KeyValue>>, Status> {
    if request.listing.keys == 0 {
        return Ok(None);
    }
    // A local page is read without waiting, which would starve the connection's other calls.
    tokio::task::yield_now().await;
    // Every replica has the same history, if it has reached the revision.
    let work = Coordinate::Page(Box::new(request.clone()));
    let (mut level, deadline) = (Consistency::Eventual, clock::now() + api.node.config.timeouts.busy);
    let mut backoff = BUSY_BACKOFF;
    let page: Page = loop {
        match api.ask(work.clone(), level).await {
            // Giving up would waste what was sent, and a page needs little memory.
            Err(status) if status.message() == Error::TooManyRequests.text() && clock::now() < deadline => {
                tokio::time::sleep(backoff.next_pause()).await
            }
            Err(status) if level == Consistency::Eventual && !is_compacted(&status) => {
                level = Consistency::Linearizable
            }
            page => break page?,
        }
    };
    request.advance(&page);
    Ok(Some(page.kvs).filter(|kvs| !kvs.is_empty()))
}

impl List {
    fn new(api: &Arc<Api>, listing: Listing) -> List {
        // Each sorted page scans the whole range, so there should be few.
        let in_key_order = state::coordination::is_in_key_order(&listing.range);
        let bytes = if in_key_order { PAGE_BYTES } else { inline_bytes(api) / 2 };
        let request = PageRequest { listing, after: None, bytes };
        List { api: api.clone(), request, kept: VecDeque::new(), encoded_bytes: 0 }
    }

    /// The position of the operation or event that it belongs to.
    pub fn position(&self) -> u32 {
        self.request.listing.operation
    }

    /// The next keys; `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>, Status> {
        match self.kept.pop_front() {
            Some((kvs, _memory)) => Ok(Some(kvs)),
            None => read_page(&self.api, &mut self.request).await,
        }
    }

    /// The API that it is read through.
    pub fn api(&self) -> &Api {
        &self.api
    }
}
