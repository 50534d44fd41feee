//! Locks and elections are wait queues of keys: the owner of the oldest key below a name holds the lock, or leads.
//!
//! Each waiter watches only its predecessor, so a release wakes one client. A key lives as long as its lease. While its owner
//! waits, this node renews the lease, because the client is only waiting for the response.

use super::call::Call;
use super::{kv, watch};
use bytes::Bytes;
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::compare::{CompareTarget, TargetUnion};
use etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::etcdserverpb::*;
use etcd::mvccpb::KeyValue;
use host::tasks;
use std::time::Duration;
use tonic::Status;

/// The TTL of the lease that is granted to a client that brought none.
const TTL_S: i64 = 60;

/// A place in a queue.
#[derive(Clone, Debug)]
pub struct Place {
    /// Its key.
    pub key: Bytes,
    /// The key's create revision, which rises with each holder.
    pub created: i64,
    /// The key's lease.
    pub lease: i64,
}

/// The range of a queue's keys: those that begin with its name and a slash. `0` is the byte after the slash.
pub fn span(name: &[u8]) -> (Bytes, Bytes) {
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// Reads keys linearizably, whatever the namespace's level: a lock rests on it.
pub async fn range(call: &Call, request: RangeRequest) -> Result<(i64, Option<KeyValue>), Status> {
    let answer = kv::read(call, request, 0, Consistency::Linearizable).await?;
    Ok((answer.header.map_or(0, |h| h.revision), answer.kvs.into_iter().next()))
}

/// The revision of the read, and the first key in the queue.
pub async fn first(call: &Call, name: &[u8]) -> Result<(i64, Option<KeyValue>), Status> {
    range(call, first_by_creation(name, SortOrder::Ascend)).await
}

/// The request for the oldest or the newest key of a queue.
fn first_by_creation(name: &[u8], order: SortOrder) -> RangeRequest {
    let (key, range_end) = span(name);
    let (sort_order, sort_target) = (order as i32, SortTarget::Create as i32);
    RangeRequest { key, range_end, limit: 1, sort_order, sort_target, ..Default::default() }
}

/// Carries out `then` if `key` was created at `revision` (0: does not exist), else `or`.
pub async fn when_created(
    call: &Call,
    key: Bytes,
    revision: i64,
    then: Request,
    or: Option<Request>,
) -> Result<TxnResponse, Status> {
    let compare = Compare {
        target: CompareTarget::Create as i32,
        key,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    };
    let op = |request| RequestOp { request: Some(request) };
    let request =
        TxnRequest { compare: vec![compare], success: vec![op(then)], failure: or.into_iter().map(op).collect() };
    call.ask(Coordinate::Txn(request)).await
}

/// Leaves the queue when it is dropped, because the client has cancelled its call.
struct LeaveOnDrop {
    call: Call,
    place: Option<Place>,
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else { return };
        let call = self.call.clone();
        tasks::spawn("lock-release", async move {
            // If this fails, the key expires with its lease.
            let _ = leave(&call, place.key, place.created).await;
        });
    }
}

/// Deletes a place's key, unless it is already gone.
pub async fn leave(call: &Call, key: Bytes, created: i64) -> Result<TxnResponse, Status> {
    let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
    when_created(call, key, created, Request::RequestDeleteRange(delete), None).await
}

/// Joins the queue `name` with `value`, and waits until it is first. A client that is already queued with the same lease keeps
/// its place. Returns the place, and a revision at which it was first.
pub async fn wait_until_first(call: &Call, name: &[u8], lease: i64, value: Bytes) -> Result<(Place, i64), Status> {
    let lease = if lease == 0 { grant(call).await? } else { lease };
    let place = join(call, name, lease, value).await?;
    let mut leaving = LeaveOnDrop { call: call.clone(), place: Some(place.clone()) };
    tokio::select! {
        reached = wait_for_predecessors(call, name, &place) => reached?,
        lost = keep_alive(call, lease) => return Err(lost),
    }
    // The lease may have ended while the others left.
    let own = RangeRequest { key: place.key.clone(), ..Default::default() };
    let (revision, own) = range(call, own).await?;
    // The client gets the place, or it is gone.
    leaving.place = None;
    match own {
        Some(kv) if kv.create_revision == place.created => Ok((place, revision)),
        _ => Err(Status::unknown("mutex: session is expired")),
    }
}

async fn grant(call: &Call) -> Result<i64, Status> {
    let request = LeaseGrantRequest { ttl: TTL_S, id: 0 };
    call.ask::<LeaseGrantResponse>(Coordinate::LeaseGrant(request)).await.map(|granted| granted.id)
}

async fn join(call: &Call, name: &[u8], lease: i64, value: Bytes) -> Result<Place, Status> {
    let sign = if lease < 0 { "-" } else { "" };
    let own = format!("/{sign}{:x}", lease.unsigned_abs());
    let key = Bytes::from([name, own.as_bytes()].concat());
    let put = PutRequest { key: key.clone(), value: value.clone(), lease, ..Default::default() };
    let own = RangeRequest { key: key.clone(), ..Default::default() };
    let answer =
        when_created(call, key.clone(), 0, Request::RequestPut(put.clone()), Some(Request::RequestRange(own))).await?;
    if answer.succeeded {
        return Ok(Place { key, created: answer.header.map_or(0, |h| h.revision), lease });
    }
    let before = answer.responses.into_iter().find_map(|op| match op.response {
        Some(response_op::Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    });
    let Some(before) = before else { return Err(Status::unknown("mutex: session is expired")) };
    if before.value != value {
        when_created(call, key.clone(), before.create_revision, Request::RequestPut(put), None).await?;
    }
    Ok(Place { key, created: before.create_revision, lease })
}

/// Completes when no older key is left in the queue.
async fn wait_for_predecessors(call: &Call, name: &[u8], place: &Place) -> Result<(), Status> {
    loop {
        let before =
            RangeRequest { max_create_revision: place.created - 1, ..first_by_creation(name, SortOrder::Descend) };
        let (revision, Some(before)) = range(call, before).await? else { return Ok(()) };
        watch::events(call, &before.key, b"", revision, Some(FilterType::Noput)).await?.next().await?;
    }
}

/// Keeps a lease alive; completes when it is gone.
async fn keep_alive(call: &Call, lease: i64) -> Status {
    loop {
        let ttl = match call.ask::<LeaseKeepAliveResponse>(Coordinate::LeaseRenew(lease)).await {
            Ok(LeaseKeepAliveResponse { ttl: 0, .. }) => return super::status::of(etcd::Error::LeaseNotFound),
            Ok(renewed) => renewed.ttl,
            // Retry soon: the lease may have time left.
            Err(_) => 1,
        };
        tokio::time::sleep(Duration::from_secs(u64::try_from(ttl / 3).unwrap_or(0).max(1))).await;
    }
}

/// A header with this revision.
pub fn at(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}
