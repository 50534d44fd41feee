//! Admin commands: changes of the cluster map. Nodes send each other further ones, which are not part of the API.

use cluster::scaling::Policy;
use cluster::{AdminCommand, ClusterVersion, Retention, SiteChange};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One change of the cluster map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Command {
    /// Moves all replicas off a node.
    Drain {
        /// The node.
        node: u64,
    },
    /// Lets a drained node hold replicas again.
    Undrain {
        /// The node.
        node: u64,
    },
    /// Removes a node that holds nothing from the cluster.
    RemoveNode {
        /// The node.
        node: u64,
    },
    /// Sets whether new nodes need a join token.
    SetAdmission {
        /// Whether they do.
        require_token: bool,
    },
    /// Sets the replication factor.
    SetReplicas {
        /// The namespace, or if absent all that have no sites. `coordination` stands for all etcd keyspaces.
        #[serde(default)]
        namespace: Option<String>,
        /// Replicas of each shard.
        #[schemars(range(min = 1, max = cluster::REPLICAS_MAX))]
        replicas: u8,
    },
    /// Keeps the replicas of a namespace in some regions.
    SetRegions {
        /// The namespace. `coordination` stands for all etcd keyspaces.
        namespace: String,
        /// The regions. Empty means any.
        regions: Vec<String>,
    },
    /// Adds a site to an available namespace. It serves once it has copied the data.
    AddSite {
        /// The namespace.
        namespace: String,
        /// A region or zone.
        site: String,
    },
    /// Removes a site with its copy of the data, once another site has its writes. A joining or detached site goes at once.
    RemoveSite {
        /// The namespace.
        namespace: String,
        /// The site's name or ID. A detached site is found only by its ID.
        site: String,
        /// Whether to remove it at once, and lose the writes that no other site has.
        #[serde(default)]
        force: bool,
    },
    /// Moves the replicas of a shard. Placement may move them again unless it is paused.
    Place {
        /// The shard.
        shard: u32,
        /// The nodes, the preferred leader first.
        replicas: Vec<u64>,
        /// The shard's epoch in the cluster map. The command is refused if that has changed.
        epoch: u64,
    },
    /// Stops placement from starting moves, also those that repair or drain.
    Pause {},
    /// Lets placement start moves again.
    Resume {},
    /// Starts to split a shard of a sharded namespace.
    Split {
        /// The shard.
        shard: u32,
        /// The first slot of the new shard. By default, the one that halves the data.
        #[serde(default)]
        at: Option<u16>,
    },
    /// Starts to merge a small shard into the one that has the preceding slots.
    Merge {
        /// The shard that ends.
        shard: u32,
    },
    /// Starts to create an etcd keyspace.
    CreateKeyspace {
        /// Its name.
        name: String,
        /// Bytes of keys, values and history at which writes are refused.
        #[serde(default)]
        quota_bytes: Option<u64>,
        /// Older revisions are compacted. 0 means no limit.
        #[serde(default)]
        history_ms: Option<u64>,
        /// All but this many revisions are compacted. 0 means no limit.
        #[serde(default)]
        revisions: Option<u64>,
    },
    /// Changes the limits of an etcd keyspace. Absent ones stay.
    LimitKeyspace {
        /// The keyspace.
        name: String,
        /// Bytes of keys, values and history at which writes are refused.
        #[serde(default)]
        quota_bytes: Option<u64>,
        /// Older revisions are compacted. 0 means no limit.
        #[serde(default)]
        history_ms: Option<u64>,
        /// All but this many revisions are compacted. 0 means no limit.
        #[serde(default)]
        revisions: Option<u64>,
    },
    /// Deletes an etcd keyspace with all its data.
    DeleteKeyspace {
        /// The keyspace.
        name: String,
    },
    /// Replaces the scaling policy.
    SetScaling(ScalingPolicy),
    /// Removes the scaling policy.
    ClearScaling {},
    /// Raises the cluster version once every node supports it. This cannot be undone.
    RaiseVersion {
        /// The cluster version.
        version: u32,
    },
    /// Removes nodes that are lost with their data: the last step of a recovery.
    RemoveLostNodes {
        /// The nodes.
        nodes: Vec<u64>,
        /// Shards that continue from one surviving replica.
        recovered: Vec<u32>,
        /// Shards without a surviving replica, which start again empty.
        emptied: Vec<u32>,
    },
}

impl From<Command> for AdminCommand {
    fn from(command: Command) -> AdminCommand {
        match command {
            Command::Drain { node } => AdminCommand::Drain { node },
            Command::Undrain { node } => AdminCommand::Undrain { node },
            Command::RemoveNode { node } => AdminCommand::RemoveNode { node },
            Command::SetAdmission { require_token } => AdminCommand::Admission { by_token: require_token },
            Command::SetReplicas { namespace, replicas } => AdminCommand::Replicate { namespace, replicas },
            Command::SetRegions { namespace, regions } => {
                AdminCommand::ConstrainRegions { namespace, regions: regions.into_iter().collect() }
            }
            Command::Place { shard, replicas, epoch } => AdminCommand::Place { shard, replicas, epoch },
            Command::AddSite { namespace, site } => AdminCommand::Sites { change: SiteChange::Add { namespace, site } },
            Command::RemoveSite { namespace, site, force } => {
                AdminCommand::Sites { change: SiteChange::Remove { namespace, site, force } }
            }
            Command::Pause {} => AdminCommand::Pause,
            Command::Resume {} => AdminCommand::Resume,
            Command::Split { shard, at } => AdminCommand::Split { shard, at },
            Command::Merge { shard } => AdminCommand::Merge { shard },
            Command::CreateKeyspace { name, quota_bytes, history_ms, revisions } => {
                AdminCommand::CreateKeyspace { name, retention: Retention { quota_bytes, history_ms, revisions } }
            }
            Command::LimitKeyspace { name, quota_bytes, history_ms, revisions } => {
                AdminCommand::LimitKeyspace { name, retention: Retention { quota_bytes, history_ms, revisions } }
            }
            Command::DeleteKeyspace { name } => AdminCommand::DeleteKeyspace { name },
            Command::SetScaling(policy) => AdminCommand::Scale { policy: Some(policy.into()) },
            Command::ClearScaling {} => AdminCommand::Scale { policy: None },
            Command::RaiseVersion { version } => AdminCommand::Raise { level: ClusterVersion(version) },
            Command::RemoveLostNodes { nodes, recovered, emptied } => AdminCommand::Lose {
                nodes: nodes.into_iter().collect(),
                inherited: recovered.into_iter().collect(),
                emptied: emptied.into_iter().collect(),
            },
        }
    }
}

/// What the autoscaler follows. A target of 0 is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ScalingPolicy {
    /// The fewest nodes.
    pub nodes_min: usize,
    /// The most nodes.
    pub nodes_max: usize,
    /// Target CPU use of a node.
    pub cpu_percent: u32,
    /// Target memory use of a node.
    pub memory_percent: u32,
    /// Target disk use of a node.
    pub disk_percent: u32,
    /// Target request rate of a node.
    pub requests_per_second: u64,
    /// A node is removed after fewer nodes have been enough for this long.
    pub cool_down_seconds: u64,
}

impl Default for ScalingPolicy {
    fn default() -> ScalingPolicy {
        Policy::default().into()
    }
}

impl From<Policy> for ScalingPolicy {
    fn from(policy: Policy) -> ScalingPolicy {
        ScalingPolicy {
            nodes_min: policy.nodes_min,
            nodes_max: policy.nodes_max,
            cpu_percent: policy.cpu_percent,
            memory_percent: policy.memory_percent,
            disk_percent: policy.disk_percent,
            requests_per_second: policy.requests_per_second,
            cool_down_seconds: policy.cool_down_seconds,
        }
    }
}

impl From<ScalingPolicy> for Policy {
    fn from(policy: ScalingPolicy) -> Policy {
        Policy {
            nodes_min: policy.nodes_min,
            nodes_max: policy.nodes_max,
            cpu_percent: policy.cpu_percent,
            memory_percent: policy.memory_percent,
            disk_percent: policy.disk_percent,
            requests_per_second: policy.requests_per_second,
            cool_down_seconds: policy.cool_down_seconds,
        }
    }
}
