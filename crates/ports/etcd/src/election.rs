//! Elections: whoever has the oldest key below an election's name leads, and its value is what the leader says.

use super::call::Call;
use super::rpc::{Answers, Requests, from_task};
use super::{line, watch};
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
    let (place, _) = line::wait_turn(&call, &name, lease, value).await?;
    let leader = LeaderKey { name, key: place.key, rev: place.created, lease: place.lease };
    Ok(CampaignResponse { header: line::at(place.created), leader: Some(leader) })
}

pub async fn proclaim(call: Call, request: ProclaimRequest) -> Result<ProclaimResponse, Status> {
    let LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(missing)?;
    let put = PutRequest { key: key.clone(), value: request.value, lease, ..Default::default() };
    let answer = line::when_created(&call, key, rev, Request::RequestPut(put), None).await?;
    if answer.succeeded {
        Ok(ProclaimResponse { header: answer.header })
    } else {
        Err(Status::unknown("election: not leader"))
    }
}

pub async fn resign(call: Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing)?;
    let answer = line::leave(&call, key, rev).await?;
    Ok(ResignResponse { header: answer.header })
}

pub async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    match line::first(&call, &request.name).await? {
        (revision, Some(kv)) => Ok(LeaderResponse { header: line::at(revision), kv: Some(kv) }),
        (_, None) => Err(Status::unknown("election: no leader")),
    }
}

/// Tells of the present leader, then of everything that leaders say.
pub async fn observe(call: Call, mut requests: Requests<LeaderRequest>) -> Result<Answers<LeaderResponse>, Status> {
    let name = requests.next().await.unwrap_or_else(|| Ok(LeaderRequest::default()))?.name;
    let (send, answers) = mpsc::channel(UNREAD_MAX);
    tasks::spawn("election-observer", async move {
        let observing = async {
            loop {
                if let Err(status) = reign(&call, &name, &send).await {
                    return status;
                }
            }
        };
        tokio::select! {
            // Whoever is gone does not miss it.
            status = observing => drop(send.send(Err(status)).await),
            () = send.closed() => {}
        }
    });
    Ok(from_task(answers))
}

type Observer = mpsc::Sender<Result<LeaderResponse, Status>>;

async fn tell(observer: &Observer, revision: i64, kv: KeyValue) {
    // Whoever is gone ends the observation.
    let _ = observer.send(Ok(LeaderResponse { header: line::at(revision), kv: Some(kv) })).await;
}

/// Observes one leader, from its beginning to its end.
async fn reign(call: &Call, name: &[u8], observer: &Observer) -> Result<(), Status> {
    let (revision, Some(kv)) = line::first(call, name).await? else {
        return wait_for_somebody(call, name).await;
    };
    let mut events = watch::events(call, &kv.key, b"", revision, None).await?;
    tell(observer, revision, kv).await;
    loop {
        let event = events.next().await?;
        let Some(kv) = event.kv.filter(|_| event.r#type == EventType::Put as i32) else { return Ok(()) };
        tell(observer, kv.mod_revision, kv).await;
    }
}

async fn wait_for_somebody(call: &Call, name: &[u8]) -> Result<(), Status> {
    let (start, end) = line::span(name);
    let (revision, first) = line::first(call, name).await?;
    if first.is_none() {
        watch::events(call, &start, &end, revision, Some(FilterType::Nodelete)).await?.next().await?;
    }
    Ok(())
}
