//! Admin commands: requested changes of the cluster map. They travel as JSON to the leader of the system shard, which applies
//! each to its current map or refuses it.

mod apply;
mod refusal;
#[cfg(test)]
mod tests;

pub(crate) use apply::latest;
pub use apply::{carry_out, carry_out_all};
pub use refusal::Refusal;

use crate::admission::Token;
use crate::alerts::AlertChange;
use crate::audit::AuditChange;
use crate::backup::BackupChange;
use crate::keyspace::Retention;
use crate::map::NodeRecord;
use crate::namespace::{Layout, NamespaceSettings, SiteChange};
use crate::privacy::PrivacyChange;
use crate::quota::QuotaChange;
use crate::restore::RestoreChange;
use crate::scaling::Policy;
use crate::version::ClusterVersion;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Limit on the nodes of a cluster, which form a full mesh.
pub const NODES_MAX: usize = 128;
/// Limit on the replication factor.
pub const REPLICAS_MAX: u8 = 7;

/// One change of the map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminCommand {
    /// Assigns the replicas of a shard. The first is the preferred leader. A new, empty shard that is not formed yet is replaced.
    Place {
        /// The shard.
        shard: u32,
        /// The nodes.
        replicas: Vec<u64>,
        /// The epoch of the record that this replaces. The command is refused if another change came first.
        epoch: u64,
    },
    /// From a shard's leader: the group's members match its record of this epoch.
    Placed {
        /// The shard.
        shard: u32,
        /// The epoch.
        epoch: u64,
    },
    /// From a shard's leader, before it changes the group's members: records its term. A map with that term is no older
    /// than the leader's election, so the leader cannot undo a move that an earlier leader has finished.
    ClaimMove {
        /// The shard.
        shard: u32,
        /// The leader's term.
        term: u64,
    },
    /// Moves all replicas off a node, so that it can be switched off.
    Drain {
        /// The node.
        node: u64,
    },
    /// Cancels a drain.
    #[serde(rename = "keep")]
    Undrain {
        /// The node.
        node: u64,
    },
    /// Adds a node, or updates its record.
    Admit {
        /// The node.
        node: u64,
        /// Its record.
        record: NodeRecord,
    },
    /// As `Admit`, for a new node with a join token.
    Join {
        /// The node.
        node: u64,
        /// Its record.
        record: NodeRecord,
        /// The number of its data directory, never 0.
        directory: u64,
        /// The token, which is used up.
        token: Token,
    },
    /// Registers a join token for a new node.
    Invite {
        /// The number of the new node.
        node: u64,
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// For how long it is valid.
        ttl_ms: u64,
        /// Whether it replaces another token for the same node.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        renew: bool,
        /// The pin of the CAs whose certificate it gets. Needs `Feature::Identity`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
    },
    /// Sets the join token that admits any number of gateways. It replaces the previous one.
    InviteGateways {
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// For how long it is valid.
        ttl_ms: u64,
        /// The pin of the CAs whose certificate it gets. Needs `Feature::Identity`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
    },
    /// Checks a join token before a certificate is issued for it, and binds a node's token to that key.
    Certify {
        /// The node that the token admits; 0 for the token for gateways.
        node: u64,
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// The SHA-256 of the public key, in hexadecimal digits.
        key: String,
    },
    /// Sets whether new nodes need a join token.
    Admission {
        /// Whether they need one.
        by_token: bool,
    },
    /// Removes a node that holds no replicas.
    #[serde(rename = "forget")]
    RemoveNode {
        /// The node.
        node: u64,
    },
    /// Sets the replication factor.
    Replicate {
        /// The namespace; `None` for all that have no sites.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<String>,
        /// Replicas of each shard.
        replicas: u8,
    },
    /// Pauses placement, including repairs and drains. Moves in progress continue.
    Pause,
    /// Resumes placement.
    Resume,
    /// Stops the backup schedule, and remembers its options.
    PauseBackups,
    /// Starts or ends a backup job.
    Backup {
        /// The change.
        change: BackupChange,
    },
    /// A shard of a sharded namespace gives the slots from `at` on to a new one.
    Split {
        /// The shard.
        shard: u32,
        /// The first slot of the new shard. If `None`, the forwarding node asks the shard for its middle slot.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<u16>,
    },
    /// From a forming shard's leader: it has its slots.
    Formed {
        /// The shard.
        shard: u32,
    },
    /// From the parent's leader: the forming shard will never get its slots. A shard that begins empty and has elected no leader
    /// is bootstrapped again.
    Abandon {
        /// The shard.
        shard: u32,
    },
    /// Merges a small shard of a sharded namespace into the shard with the preceding slots.
    Merge {
        /// The shard that is merged away.
        shard: u32,
    },
    /// From the leader of the shard whose log decided a merge: the merge has ended.
    EndMerge {
        /// The shard that was to be merged away.
        shard: u32,
        /// Which merge it was (`Merging::number`).
        number: u32,
        /// Whether the neighbour has its slots. Otherwise it keeps them.
        merged: bool,
    },
    /// Creates an etcd keyspace on a shard of its own.
    CreateKeyspace {
        /// The name by which clients select it.
        name: String,
        /// Its limits.
        #[serde(default)]
        retention: Retention,
    },
    /// Changes the given limits of an etcd keyspace.
    LimitKeyspace {
        /// The keyspace.
        name: String,
        /// The limits to change.
        retention: Retention,
    },
    /// Deletes an etcd keyspace with its keys, leases and users.
    DeleteKeyspace {
        /// The keyspace.
        name: String,
    },
    /// Creates a namespace. It serves once its shards have elected leaders (`ClusterMap::is_ready`).
    CreateNamespace {
        /// Its name.
        name: String,
        /// Its layout.
        layout: Layout,
        /// The number of shards, for a Redis layout.
        #[serde(default)]
        shards: Option<u16>,
        /// Its policy.
        #[serde(default)]
        settings: NamespaceSettings,
    },
    /// Changes the policy of a namespace.
    SetNamespace {
        /// The namespace.
        name: String,
        /// What changes.
        settings: NamespaceSettings,
    },
    /// Changes the number of a Redis namespace's shards, in the background.
    Resize {
        /// The namespace.
        name: String,
        /// The wanted number.
        shards: u16,
    },
    /// Changes the sites of an available namespace.
    Sites {
        /// The change.
        change: SiteChange,
    },
    /// Deletes a namespace with all its data.
    DeleteNamespace {
        /// The namespace.
        name: String,
    },
    /// Restricts the replicas of a namespace to these regions. An empty set lifts the constraint.
    #[serde(rename = "reside")]
    ConstrainRegions {
        /// The namespace.
        namespace: String,
        /// The regions.
        regions: BTreeSet<String>,
    },
    /// Removes permanently lost nodes with their replicas: the last step of a recovery (`crate::recovery`).
    Lose {
        /// The nodes.
        nodes: BTreeSet<u64>,
        /// Shards that are recovered from one survivor.
        inherited: BTreeSet<u32>,
        /// Shards without a surviving replica. Empty shards replace them.
        emptied: BTreeSet<u32>,
    },
    /// Sets the autoscaling policy. `None` turns autoscaling off.
    Scale {
        /// The policy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        policy: Option<Policy>,
    },
    /// Changes the audit policy.
    Audit {
        /// The change.
        change: AuditChange,
    },
    /// Changes the alert policy.
    Alerts {
        /// The change.
        change: AlertChange,
    },
    /// Changes a quota, or turns fair shares on or off.
    Quotas {
        /// The change.
        change: QuotaChange,
    },
    /// Changes the privacy policy.
    Privacy {
        /// The change.
        change: PrivacyChange,
    },
    /// Begins or ends a restore.
    Restore {
        /// The change.
        change: RestoreChange,
    },
    /// Raises the cluster version once every node has acknowledged it. A version that is already reached cancels a pending raise.
    Raise {
        /// The cluster version.
        level: ClusterVersion,
    },
    /// A node has durably recorded that it may only run releases that support this cluster version.
    #[serde(rename = "promise")]
    AcknowledgeVersion {
        /// The node.
        node: u64,
        /// The cluster version.
        level: ClusterVersion,
    },
}

impl AdminCommand {
    /// Whether it reports the state of a shard's log, so that only the shard's leader may send it.
    #[must_use]
    pub fn is_for_leaders(&self) -> bool {
        matches!(
            self,
            AdminCommand::Placed { .. }
                | AdminCommand::ClaimMove { .. }
                | AdminCommand::Formed { .. }
                | AdminCommand::Abandon { .. }
                | AdminCommand::EndMerge { .. }
                | AdminCommand::Sites { change: SiteChange::Done(..) | SiteChange::RolledBack(..) }
        )
    }

    /// The wire encoding.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("numbers and lists always have a JSON form").into()
    }
}
