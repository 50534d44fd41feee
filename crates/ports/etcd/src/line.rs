//! Locks and elections are lines of keys: who holds the oldest key below a name has its turn.
//!
//! Each waits for the one before it alone, so that the end of a turn wakes one client. A key lives as long as its lease; while its owner waits, the
//! lease is renewed here, as the client is only waiting for an answer.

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

/// Seconds that a turn lasts when its client brought no lease.
const TTL_S: i64 = 60;

/// A place in a line.
#[derive(Clone, Debug)]
pub struct Place {
    /// Its key.
    pub key: Bytes,
    /// The key's create revision: it rises from turn to turn.
    pub created: i64,
    /// The lease that the key lives with.
    pub lease: i64,
}

/// The range of a line's keys: those that begin with its name and a slash. Behind the slash comes `0`.
pub fn span(name: &[u8]) -> (Bytes, Bytes) {
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// Reads keys linearizably, whatever the namespace's level: a lock rests on it.
pub async fn range(call: &Call, request: RangeRequest) -> Result<(i64, Option<KeyValue>), Status> {
    let answer = kv::read(call, request, 0, Consistency::Linearizable).await?;
    Ok((answer.header.map_or(0, |h| h.revision), answer.kvs.into_iter().next()))
}

/// The key whose turn it is, and the revision at which that was so.
pub async fn first(call: &Call, name: &[u8]) -> Result<(i64, Option<KeyValue>), Status> {
    let (key, range_end) = span(name);
    let request = RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..Default::default()
    };
    range(call, request).await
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

/// Leaves the line when it is dropped: its client gave up.
struct Leaving {
    call: Call,
    place: Option<Place>,
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else { return };
        let call = self.call.clone();
        tasks::spawn("lock-release", async move {
            // What fails here ends with the lease.
            let _ = leave(&call, place.key, place.created).await;
        });
    }
}

/// Gives a place up; nothing happens when it is not there any more.
pub async fn leave(call: &Call, key: Bytes, created: i64) -> Result<TxnResponse, Status> {
    let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
    when_created(call, key, created, Request::RequestDeleteRange(delete), None).await
}

/// Joins the line `name` with `value` and waits for the turn. One who is in the line already, with the same lease, keeps the place.
/// Gives the place, and a revision at which it had the turn.
pub async fn wait_turn(call: &Call, name: &[u8], lease: i64, value: Bytes) -> Result<(Place, i64), Status> {
    let lease = if lease == 0 { grant(call).await? } else { lease };
    let place = join(call, name, lease, value).await?;
    let mut leaving = Leaving { call: call.clone(), place: Some(place.clone()) };
    tokio::select! {
        reached = reach(call, name, &place) => reached?,
        lost = keep(call, lease) => return Err(lost),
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

/// Completes when nobody is before a place.
async fn reach(call: &Call, name: &[u8], place: &Place) -> Result<(), Status> {
    let (key, range_end) = span(name);
    loop {
        let before = RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            limit: 1,
            max_create_revision: place.created - 1,
            sort_order: SortOrder::Descend as i32,
            sort_target: SortTarget::Create as i32,
            ..Default::default()
        };
        let (revision, Some(before)) = range(call, before).await? else { return Ok(()) };
        watch::events(call, &before.key, b"", revision, Some(FilterType::Noput)).await?.next().await?;
    }
}

/// Keeps a lease alive; completes when it is gone.
async fn keep(call: &Call, lease: i64) -> Status {
    loop {
        let ttl = match call.ask::<LeaseKeepAliveResponse>(Coordinate::LeaseRenew(lease)).await {
            Ok(LeaseKeepAliveResponse { ttl: 0, .. }) => return super::status::of(etcd::Error::LeaseNotFound),
            Ok(renewed) => renewed.ttl,
            // Without an answer it is tried again soon: the lease may have time left.
            Err(_) => 1,
        };
        tokio::time::sleep(Duration::from_secs(u64::try_from(ttl / 3).unwrap_or(0).max(1))).await;
    }
}

/// A header with this revision.
pub fn at(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}
