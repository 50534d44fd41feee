//! Backups and forced recovery.

use super::{ADMIN, OPERATE, VIEW};
use crate::operation::Destroys::{Nothing, Settings};
use crate::operation::destroys::data;
use crate::operation::{Body, Operation, Spec};
use crate::{Access, Right};
use schemars::SchemaGenerator;

pub const ROWS: &[Spec] = &[
    Spec::new(Operation::ListBackups, "GET", "/backups", 200, Nothing)
        .for_tenants()
        .access(VIEW)
        .summary("The running and the recently ended backup jobs.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::BackupList>)),
    Spec::new(
        Operation::StartBackup,
        "POST",
        "/backups",
        201,
        data(Operation::ListBackups, &["backup schedule", "backup resume"]),
    )
    .access(Access::Guarded(Right::Admin))
    .summary("Starts a backup or a schedule, after checking its destination and key.")
    .request(SchemaGenerator::subschema_for::<crate::StartBackup>)
    .response(Body::Json(SchemaGenerator::subschema_for::<crate::BackupJob>))
    .errors(&[404, 409]),
    Spec::new(Operation::PauseBackups, "POST", "/backups/pause", 204, Settings)
        .access(Access::Guarded(Right::Admin))
        .summary("Stops the schedule, and keeps its options in the cluster map until a schedule is started.")
        .errors(&[400, 409]),
    Spec::new(Operation::DismissBackupForks, "POST", "/backups/dismiss-forks", 204, Settings)
        .access(Access::Guarded(Right::Admin))
        .summary("Accepts the other histories at the cluster's destinations, until one is written again.")
        .errors(&[409]),
    Spec::new(Operation::StopBackup, "DELETE", "/backups/{name}", 204, Settings)
        .access(Access::Guarded(Right::Admin))
        .summary("Stops the backup job with this ID. What it has written stays.")
        .errors(&[404, 409]),
    Spec::new(Operation::GetLogs, "GET", "/recovery/logs", 200, Nothing)
        .access(VIEW)
        .summary("Where the logs of this node's replicas end.")
        .response(Body::Json(SchemaGenerator::subschema_for::<crate::ReplicaLogs>)),
    Spec::new(
        Operation::ForceLeaders,
        "POST",
        "/recovery/force-leaders",
        202,
        data(Operation::GetLogs, &["cluster recover"]),
    )
    .access(ADMIN)
    .summary("Makes this node's replicas the only voters of leaderless shards. Acknowledged writes may be lost.")
    .request(SchemaGenerator::subschema_for::<crate::ForceLeaders>)
    .errors(&[404]),
    Spec::new(Operation::ProbeLeader, "POST", "/recovery/probe-leader", 204, Nothing)
        .read_only()
        .access(OPERATE)
        .summary("Succeeds if a shard has a leader that a majority follows.")
        .request(SchemaGenerator::subschema_for::<crate::LeaderProbe>)
        .errors(&[404]),
];
