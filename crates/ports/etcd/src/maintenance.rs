//! etcd's Maintenance service: status, alarms, hashes and leadership transfer.

use super::call::{Call, decode};
use super::kv;
use super::status::{internal, not_here, of};
use cluster::{Consistency, Eligibility};
use command::{Coordinate, Right};
use etcd::Error;
use etcd::etcdserverpb::alarm_request::AlarmAction;
use etcd::etcdserverpb::*;
use host::{clock, tasks};
use node::ConsensusInput;
use state::coordination::{self, KeyHash};
use std::time::Duration;
use stdx::NodeId;
use tonic::Status;

/// How often a leadership transfer is checked for completion.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// This node's view, with the numbers of its own replica.
pub async fn status(call: Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    let size: StatusResponse = call.api.ask(Coordinate::Status, Consistency::Eventual).await?;
    let table = call.api.node.shared.table();
    let shard = call.api.shard(&table).ok_or_else(|| of(Error::NoLeader))?;
    let leader = shard.leader();
    let mut errors = Vec::new();
    errors.extend(leader.is_none().then(|| Error::NoLeader.text().to_owned()));
    errors.extend(alarms(&call, &size).iter().map(|alarm| format!("memberID:{} alarm:NOSPACE ", alarm.member_id)));
    Ok(StatusResponse {
        version: call.api.node.config.versions.etcd.clone(),
        storage_version: format!("{}.0", call.api.node.config.versions.etcd_cluster()),
        downgrade_info: Some(DowngradeInfo::default()),
        leader: leader.map_or(0, |l| l.0),
        raft_index: shard.committed(),
        raft_term: shard.term(),
        raft_applied_index: shard.applied(),
        errors,
        is_learner: !call.api.votes(call.api.node.id),
        db_size_quota: quota(&call),
        ..size
    })
}

/// The namespace's quota in bytes.
fn quota(call: &Call) -> i64 {
    i64::try_from(call.api.quota_bytes()).unwrap_or(i64::MAX)
}

/// The alarms of a namespace of this size. As in etcd, there is one only while writes are refused.
fn alarms(call: &Call, size: &StatusResponse) -> Vec<AlarmMember> {
    let members = if size.db_size >= quota(call) { Some(vec![call.api.node.id.0]) } else { full_members(call) };
    members.into_iter().flatten().map(|member_id| AlarmMember { member_id, alarm: AlarmType::Nospace as i32 }).collect()
}

/// The replicas on full disks, if the others are no majority.
fn full_members(call: &Call) -> Option<Vec<u64>> {
    let (node, now) = (&call.api.node, clock::now());
    let table = node.shared.table();
    let record = table.map.shards.get(&call.api.shard(&table)?.id.0)?;
    let voters = if record.from.is_empty() { &record.replicas } else { &record.from };
    let is_full = |id: &u64| node.membership.health(NodeId(*id), now).eligibility.0 == Eligibility::Full;
    let full: Vec<u64> = voters.iter().copied().filter(is_full).collect();
    (2 * full.len() >= voters.len()).then_some(full)
}

/// An alarm lasts as long as its cause: clients can neither raise nor disarm one.
pub async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    let reads = request.action == AlarmAction::Get as i32;
    call.check(if reads { Right::User } else { Right::Root }).await?;
    match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) => {
            let size: StatusResponse = call.ask(Coordinate::Status).await?;
            let asked = |alarm: &AlarmMember| [AlarmType::None as i32, alarm.alarm].contains(&request.alarm);
            Ok(AlarmResponse { header: None, alarms: alarms(&call, &size).into_iter().filter(asked).collect() })
        }
        Ok(AlarmAction::Deactivate) => Ok(AlarmResponse::default()),
        _ => Err(not_here("alarms cannot be raised; writes are refused while a quota or a disk is full")),
    }
}

/// Nothing to do: space is reclaimed continuously.
pub async fn defragment(call: Call, _: DefragmentRequest) -> Result<DefragmentResponse, Status> {
    tracing::info!(keyspace = %call.api.name, "there is nothing to defragment: space is reclaimed continuously");
    Ok(DefragmentResponse::default())
}

/// Hashes this node's replica as it is at one moment: writes go on while it is read.
pub async fn hash_kv(call: Call, request: HashKvRequest) -> Result<HashKvResponse, Status> {
    let revision = request.revision;
    let Some(replica) = call.api.replica() else { return hash_parts(&call, revision).await };
    let permit = call.api.port.hash_permit.clone().acquire_owned().await.map_err(|e| internal(&e))?;
    let work = call.on_behalf(Coordinate::HashKv(request));
    let hash = move || {
        let reply = replica.snapshot().and_then(|snapshot| coordination::read(&snapshot, &work));
        drop(permit);
        reply
    };
    match tasks::blocking(hash).await {
        Ok(Some(reply)) => decode(reply),
        // If this node leads, its worker meets the same failure of the engine, and quarantines the replica.
        _ => hash_parts(&call, revision).await,
    }
}

/// A node without a replica hashes the keys that it serves. They are read in parts, so that no other request waits for all of
/// them.
async fn hash_parts(call: &Call, revision: i64) -> Result<HashKvResponse, Status> {
    let history: WatchResponse =
        call.ask(Coordinate::Events { after: 0, max_bytes: 1, wait_ms: 0, inline_bytes: None }).await?;
    let mut answer = HashKvResponse { compact_revision: history.compact_revision, ..HashKvResponse::default() };
    let mut hash = KeyHash::default();
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..RangeRequest::default() };
    let mut next = Some(all);
    while let Some(request) = next {
        let part = kv::read(call, request.clone(), kv::PART_BYTES, Consistency::Linearizable).await?;
        part.kvs.iter().for_each(|kv| hash.add(kv));
        next = kv::after(&request, &part);
        let present = part.header.as_ref().map_or(0, |header| header.revision);
        answer.hash_revision = if request.revision > 0 { request.revision } else { present };
        answer.header = part.header;
    }
    answer.hash = hash.sum();
    Ok(answer)
}

/// The hash of everything, which here is that of the keys.
pub async fn hash(call: Call, _: HashRequest) -> Result<HashResponse, Status> {
    let HashKvResponse { header, hash, .. } = hash_kv(call, HashKvRequest::default()).await?;
    Ok(HashResponse { header, hash })
}

pub async fn downgrade(_: Call, _: DowngradeRequest) -> Result<DowngradeResponse, Status> {
    Err(not_here("the version cannot be changed through this API; see `polder cluster upgrade`"))
}

/// Transfers the namespace's leadership to another member, and waits until that leads.
pub async fn move_leader(call: Call, request: MoveLeaderRequest) -> Result<MoveLeaderResponse, Status> {
    call.check(Right::Root).await?;
    call.audit_command(vec![request.target_id.to_string().into()], transfer(&call, NodeId(request.target_id))).await
}

async fn transfer(call: &Call, target: NodeId) -> Result<MoveLeaderResponse, Status> {
    let node = &call.api.node;
    let (id, leader, is_member) = {
        let table = node.shared.table();
        let shard = call.api.shard(&table).ok_or_else(|| of(Error::NoLeader))?;
        (shard.id, shard.leader(), table.map.hosts(target, shard.id))
    };
    if leader != Some(node.id) {
        return Err(of(Error::NotLeader));
    }
    if !is_member {
        return Err(of(Error::BadLeaderTransferee));
    }
    if target != node.id {
        node.send_to_consensus(id, ConsensusInput::Transfer(id, target));
        let moved = async {
            while call.api.shard(&node.shared.table()).and_then(|s| s.leader()) != Some(target) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(node.config.timeouts.request, moved).await.map_err(|_| of(Error::Timeout))?;
    }
    Ok(MoveLeaderResponse::default())
}
