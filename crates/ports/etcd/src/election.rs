//! Elections: the owner of the oldest key below an election's name is the leader, and proclaims that key's value.

use super::call::Call;
use super::rpc::{Answers, Requests, from_task};
use super::{queue, watch};
use etcd::etcdserverpb::PutRequest;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::mvccpb::KeyValue;
use etcd::mvccpb::event::EventType;
use etcd::v3electionpb::*;
use host::tasks;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tonic::Status;

/// Answers of an observed election that its client has not read.
const UNREAD_MAX: usize = 16;

fn missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

pub async fn campaign(call: Call, request: CampaignRequest) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    // Unlike a lock, it is answered with the revision at which it began to wait, as in etcd.
    let (place, _) = queue::wait_until_first(&call, &name, lease, value).await?;
    let leader = LeaderKey { name, key: place.key, rev: place.created, lease: place.lease };
    Ok(CampaignResponse { header: queue::at(place.created), leader: Some(leader) })
}

pub async fn proclaim(call: Call, request: ProclaimRequest) -> Result<ProclaimResponse, Status> {
    let LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(missing)?;
    let put = PutRequest { key: key.clone(), value: request.value, lease, ..Default::default() };
    let answer = queue::when_created(&call, key, rev, Request::RequestPut(put), None).await?;
    if answer.succeeded {
        Ok(ProclaimResponse { header: answer.header })
    } else {
        Err(Status::unknown("election: not leader"))
    }
}

pub async fn resign(call: Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing)?;
    let answer = queue::leave(&call, key, rev).await?;
    Ok(ResignResponse { header: answer.header })
}

pub async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    match queue::first(&call, &request.name).await? {
        (revision, Some(kv)) => Ok(LeaderResponse { header: queue::at(revision), kv: Some(kv) }),
        (_, None) => Err(Status::unknown("election: no leader")),
    }
}

/// Streams the current leader's key, and then every proclamation.
pub async fn observe(call: Call, mut requests: Requests<LeaderRequest>) -> Result<Answers<LeaderResponse>, Status> {
    let name = requests.next().await.unwrap_or_else(|| Ok(LeaderRequest::default()))?.name;
    let (send, answers) = mpsc::channel(UNREAD_MAX);
    tasks::spawn("election-observer", async move {
        let observing = async {
            loop {
                if let Err(status) = observe_leader(&call, &name, &send).await {
                    return status;
                }
            }
        };
        tokio::select! {
            // Sending fails only if the client has disconnected.
            status = observing => drop(send.send(Err(status)).await),
            () = send.closed() => {}
        }
    });
    Ok(from_task(answers))
}

type Observer = mpsc::Sender<Result<LeaderResponse, Status>>;

async fn send_leader(observer: &Observer, revision: i64, kv: KeyValue) {
    // If the client has disconnected, `observe` ends the task.
    let _ = observer.send(Ok(LeaderResponse { header: queue::at(revision), kv: Some(kv) })).await;
}

/// Observes one leader, from its beginning to its end.
async fn observe_leader(call: &Call, name: &[u8], observer: &Observer) -> Result<(), Status> {
    let (revision, Some(kv)) = queue::first(call, name).await? else {
        return wait_for_candidate(call, name).await;
    };
    let mut events = watch::events(call, &kv.key, b"", revision, None).await?;
    send_leader(observer, revision, kv).await;
    loop {
        let event = events.next().await?;
        let Some(kv) = event.kv.filter(|_| event.r#type == EventType::Put as i32) else { return Ok(()) };
        send_leader(observer, kv.mod_revision, kv).await;
    }
}

async fn wait_for_candidate(call: &Call, name: &[u8]) -> Result<(), Status> {
    let (start, end) = queue::span(name);
    let (revision, first) = queue::first(call, name).await?;
    if first.is_none() {
        watch::events(call, &start, &end, revision, Some(FilterType::Nodelete)).await?.next().await?;
    }
    Ok(())
}
