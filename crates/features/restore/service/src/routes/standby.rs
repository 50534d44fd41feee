//! What a standby's follower asks of the cluster, beside loading parts and publishing. `id` is the number of its restore.

use super::{ask, begin_as, for_each_shard, invalid, names_of, not_empty, running, serving_shards};
use api::{
    ArrangeStandby, BegunRestore, ClaimStandbyShard, Error, ErrorCode, LoadedPart, Opaque, RestoreList, SaveStandby,
    StandbyCheckpoint, StandbyStatus, TakeOverStandby,
};
use cluster::{
    AdminCommand, Arrangement, CheckpointStep, ClusterMap, Follower, RestoreChange, RestoreMessage, RestoreStep,
    Standby, StandbyChange,
};
use command::Reply;
use host::admin::access::Caller;
use host::control::commands::{self, unavailable};
use host::control::namespaces::{await_map, catch_up};
use host::{Node, clock};
use serde_json::json;
use std::sync::Arc;
use stdx::ShardId;
use stdx::codec::{Put, Reader};

pub(super) fn status(Standby { follower, arrangement, erased_ms, purged_ms, .. }: Standby) -> StandbyStatus {
    let (epoch, promoting) = (follower.epoch, follower.promotes);
    StandbyStatus { epoch, arrangement, promoting, lag_ms: None, erased_ms, purged_ms }
}

/// Adds the time and the lag from the checkpoint.
pub(super) async fn with_lag(node: &Node, mut list: RestoreList) -> Result<RestoreList, Error> {
    for restore in &mut list.restores {
        let Some(standby) = &mut restore.standby else { continue };
        let step = RestoreStep::Checkpoint(restore.id, CheckpointStep::Time);
        if let Reply::Integer(time_ms @ 1..) = ask(node, ShardId::SYSTEM, step.into()).await? {
            restore.time_ms = time_ms.unsigned_abs();
            standby.lag_ms = Some(clock::wall().0.saturating_sub(restore.time_ms));
        }
    }
    Ok(list)
}

fn superseded() -> Error {
    Error::new(ErrorCode::Conflict, "the caller is not the standby's follower")
}

/// The cluster map and the standby, if the caller is its follower.
async fn followed(node: &Node, id: u32, epoch: u32) -> Result<(Arc<ClusterMap>, Standby), Error> {
    let map = catch_up(node).await;
    let standby = running(&map, id)?.standby().filter(|standby| standby.follower.epoch == epoch);
    Ok((map, standby.ok_or_else(superseded)?))
}

pub(super) async fn take_over(node: &Node, request: TakeOverStandby) -> Result<StandbyCheckpoint, Error> {
    node.audit.describe_change(|event| event.with_detail(json!(request).to_string()));
    let TakeOverStandby { follower: id, epoch, source, promotes } = request;
    let change = StandbyChange::TakeOver(Follower { id, epoch, source, promotes });
    commands::run(node, &RestoreChange::Standby(change).into()).await?;
    await_map(node, "the standby", &|map| map.standby().is_some_and(|(_, it)| it.follower.epoch >= epoch)).await?;
    let (restore, _) = node.shared.table().map.standby().ok_or_else(superseded)?;
    let step = RestoreStep::Checkpoint(restore, CheckpointStep::Fence { epoch });
    let malformed = || Error::new(ErrorCode::Internal, "the standby's checkpoint does not decode");
    let Reply::Bulk(payloads) = ask(node, ShardId::SYSTEM, step.into()).await? else { return Err(malformed()) };
    let mut payloads = Reader::new(payloads);
    let mut next = || payloads.bytes().map(|payload| Opaque(payload.to_vec())).map_err(|_| malformed());
    Ok(StandbyCheckpoint { restore, position: next()?, system: next()? })
}

pub(super) async fn arrange(
    node: &Node,
    caller: &Caller,
    id: u32,
    ArrangeStandby { epoch, number, mut restore, kept }: ArrangeStandby,
) -> Result<BegunRestore, Error> {
    if restore.replace || restore.dry_run {
        return Err(invalid("`restore`: a standby replaces no data, and has no dry run"));
    }
    restore.request_id = running(&followed(node, id, epoch).await?.0, id)?.request_id;
    let kept = kept.iter().map(|shard| (shard.id, shard.first_slot)).collect();
    let change = |plan: Box<_>| {
        RestoreChange::Standby(StandbyChange::Arrange(Box::new(Arrangement { epoch, number, plan: *plan, kept })))
    };
    let mut begun = begin_as(node, caller, restore, change).await?;
    let is_arranged = |(_, it): (u32, Standby)| (it.follower.epoch, it.arrangement) >= (epoch, number);
    await_map(node, "the standby", &|map| map.standby().is_none_or(is_arranged)).await?;
    let map = node.shared.table().map.clone();
    seal(node, &map, id).await?;
    begun.restore = super::describe(node, &map, id, running(&map, id)?);
    Ok(begun)
}

/// Keeps clients out of the empty namespaces that the promotion will replace.
async fn seal(node: &Node, map: &ClusterMap, id: u32) -> Result<(), Error> {
    let seal_one = |shard| ask(node, shard, RestoreStep::Seal { restore: id, replace: false }.into());
    let answers = for_each_shard(serving_shards(map, running(map, id)?), seal_one).await?;
    let written = names_of(map, answers.iter().filter(|(_, reply)| *reply == Reply::Null).map(|(shard, _)| *shard));
    if written.is_empty() { Ok(()) } else { Err(not_empty(&written, "holds data")) }
}

pub(super) async fn claim(node: &Node, id: u32, request: ClaimStandbyShard) -> Result<LoadedPart, Error> {
    let ClaimStandbyShard { epoch, shard } = request;
    let (map, _) = followed(node, id, epoch).await?;
    if map.shards.get(&shard.id).is_none_or(|record| record.restore != Some(id)) {
        return Err(invalid(format!("`shard`: the standby has no shard {}", shard.id)));
    }
    match ask(node, ShardId(shard.id), RestoreStep::Claim { epoch, parts: shard.parts }.into()).await? {
        Reply::Integer(next) => Ok(LoadedPart { next_part: next.unsigned_abs() }),
        other => Err(Error::new(ErrorCode::Internal, format!("shard {} answers a claim with {other:?}", shard.id))),
    }
}

pub(super) async fn save(node: &Node, id: u32, request: SaveStandby) -> Result<(), Error> {
    let SaveStandby { epoch, sequence, time_ms, erased_ms, position, system } = request;
    let (_, standby) = followed(node, id, epoch).await?;
    let mut payload = Vec::new();
    payload.put_bytes(&position.0);
    payload.put_bytes(&system.0);
    let step = RestoreStep::Checkpoint(id, CheckpointStep::Save { epoch, sequence, time_ms });
    ask(node, ShardId::SYSTEM, RestoreMessage { step, payload: payload.into() }).await?;
    if erased_ms > standby.erased_ms {
        let command = AdminCommand::from(RestoreChange::Standby(StandbyChange::Erased(erased_ms)));
        node.ask_leader(ShardId::SYSTEM, command.into()).await.map_err(unavailable)?;
    }
    Ok(())
}
