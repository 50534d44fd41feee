//! The inputs of the rules.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What one node measures about itself.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The other nodes whose heartbeats it gets.
    pub reaches: BTreeSet<u64>,
    /// The shards that it leads.
    pub leads: BTreeSet<u32>,
    /// The shards whose replica on this node is quarantined or waits for a snapshot.
    pub incomplete: BTreeSet<u32>,
    /// The shards whose last consistency check failed.
    pub differing: BTreeSet<u32>,
    /// Whether it has damaged data, or has found some lately.
    pub has_damage: bool,
    /// The disk of its data directory, if it has one and has measured it.
    pub disk: Option<Disk>,
    /// The mean time of its recent log syncs, or the age of the current one if that is longer.
    pub sync_seconds: f64,
    /// The age of the newest restorable time, if it knows of one.
    pub backup_lag_seconds: Option<u64>,
    /// What the backup schedule has found by reading its archive, if it knows.
    pub backup_proofs: Option<BackupProofs>,
    /// The age of a standby's data, if it holds the system shard and the first load is complete.
    pub standby_lag_seconds: Option<u64>,
    /// The spent share of each namespace's monthly budget, if it is the node that checks them.
    pub budget_shares: Option<BTreeMap<String, f64>>,
    /// Of its certificate and its CAs, the one that expires first.
    pub certificate: Option<Certificate>,
    /// Its master keys, and its clients' certificates.
    pub credentials: crate::Credentials,
    /// How far its machine's clock is ahead of the cluster time; negative if it is behind.
    pub clock_skew_seconds: f64,
    /// The latest step of its cluster time in the last hour: negative if it went back, and 0 if there was none.
    pub time_step_seconds: f64,
    /// Its requests of the last minute.
    pub requests: u64,
    /// Those of them that failed through the cluster's fault.
    pub errors: u64,
    /// The connections of the last minute that it closed because their clients did not read.
    pub slow_clients: u64,
    /// Those that it refused at a port's limit.
    pub refused_connections: u64,
    /// Its tasks that have panicked lately.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_tasks: Vec<String>,
    /// The limits that are used most, with their use on all nodes, the fullest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<QuotaUse>,
    /// The sites of which it leads shards, the furthest behind first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<crate::SiteLag>,
    /// The oldest prepared transaction of each shard that it leads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prepared: Vec<Prepared>,
    /// The results of its trials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<diagnosis::Report>,
}

/// A transaction that has locked keys of a shard, and waits for its decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// The shard of the keys.
    pub shard: u32,
    /// The shard that decides.
    pub coordinator: u32,
    /// For how long it has waited.
    pub seconds: u64,
}

/// The use of one limit of a quota.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct QuotaUse {
    /// Such as `the storage quota of namespace 'shop'`.
    pub name: String,
    /// The used percentage.
    pub percent: f64,
}

/// The space on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Disk {
    /// Used by all files.
    pub used_bytes: u64,
    /// Available to the node.
    pub free_bytes: u64,
    /// Whether the node refuses writes for lack of space.
    pub is_full: bool,
}

/// The remaining life of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Certificate {
    /// Zero once it has expired.
    pub seconds_left: u64,
    /// Whether it is a CA's.
    pub is_authority: bool,
}

/// What the rules need of the cluster map.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The nodes that hold replicas, or may.
    pub members: BTreeSet<u64>,
    /// The gateways, which may come and go.
    pub gateways: BTreeSet<u64>,
    /// The shards that should serve.
    pub shards: Vec<Shard>,
    /// Whether a backup schedule runs.
    pub has_backup_schedule: bool,
    /// The histories of other writers at the backup destinations, unless they are dismissed.
    pub backup_forks: Vec<String>,
    /// Whether there are usage records, and so perhaps budgets.
    pub has_metering: bool,
    /// The detached sites, such as `carts@21`.
    pub detached_sites: Vec<String>,
    /// For each available namespace, the shards of each site that is meant to serve clients.
    pub serving_sites: BTreeMap<String, Vec<BTreeSet<u32>>>,
}

/// The state of a backup schedule's proofs of restorability.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupProofs {
    /// For how long the next proof has been due.
    pub overdue_seconds: u64,
    /// Whether the latest one failed.
    pub is_failing: bool,
    /// How long ago missing or damaged objects were last found.
    pub damage_age_seconds: Option<u64>,
}

/// A shard and its placement.
#[derive(Clone, Debug)]
pub struct Shard {
    /// Its number.
    pub id: u32,
    /// Its namespace.
    pub namespace: String,
    /// The nodes with a replica. During a move, those from before it.
    pub replicas: Vec<u64>,
    /// During a move, the nodes that are to have one; otherwise empty.
    pub targets: Vec<u64>,
    /// The replication factor.
    pub wanted: usize,
}

impl Topology {
    /// Members and gateways.
    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        self.members.union(&self.gateways).copied()
    }
}
