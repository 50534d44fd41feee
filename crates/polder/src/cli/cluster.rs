//! The command line of `polder cluster` and `polder keyspace`.

use super::ConnectionArgs;
use super::values::{byte_count, duration};
use clap::{Args, Subcommand, ValueEnum};
use server::SLOT_COUNT;
use std::time::Duration;

#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: ClusterCommand,
}

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Say which replicas move, which would be next and which moved lately, with the reasons
    Plan,
    /// Move everything away from a node, so that it can be switched off
    Drain {
        /// Its number
        node: u64,
    },
    /// Let a node that was to be drained hold replicas again
    Keep {
        /// Its number
        node: u64,
    },
    /// Take a node that holds nothing out of the cluster for good
    Forget {
        /// Its number
        node: u64,
    },
    /// Say how many replicas each shard has
    Replicas {
        /// How many: 1, 3 or 5 for most
        replicas: u8,
        /// Only of this namespace [default: all of them]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
    },
    /// Split a shard of the namespace that is spread over shards, while it is used
    Split {
        /// Its number, as `polder status` shows it
        shard: u32,
        /// The first slot that goes to the new shard [default: the one that halves the data]
        #[arg(long, value_name = "SLOT", value_parser = clap::value_parser!(u16).range(1..i64::from(SLOT_COUNT)))]
        at: Option<u16>,
    },
    /// Merge a small shard into the one that has the slots before its own, while both are used
    Merge {
        /// Its number, as `polder status` shows it
        shard: u32,
    },
    /// Keep the replicas of a namespace on the nodes of some regions
    Reside {
        /// The namespace
        namespace: String,
        /// The regions, as the nodes' setting `region` names them
        #[arg(value_name = "REGION", required_unless_present = "anywhere")]
        regions: Vec<String>,
        /// Let its replicas be on any node again
        #[arg(long, conflicts_with = "regions")]
        anywhere: bool,
    },
    /// Go on without nodes that are gone for good and held the majority of some shards; explains first what is lost
    Recover(RecoverArgs),
    /// Begin no move until `resume`, also none to repair or to drain
    Pause,
    /// Let the rules place replicas again
    Resume,
    /// Compare the replicas of every shard now; what differs is rebuilt from the majority
    Check,
    /// Make a token that lets one new node in, once. It is printed here and nowhere else
    Token {
        /// For how long it is good, such as 30m
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
        ttl: Duration,
        /// The number of the new node, whose earlier token ends by this [default: the next free one]
        #[arg(long, value_name = "N")]
        node: Option<u64>,
        /// Make the reusable token for gateways instead; the previous one ends by this
        #[arg(long, conflicts_with = "node")]
        gateways: bool,
    },
    /// Say who may become a node
    Admission {
        /// Whoever reaches a node and knows the cluster's name, or only who shows a token
        mode: AdmissionMode,
    },
    /// Say which node to restart next with a new version, or restart them all in turn with --exec
    Upgrade(UpgradeArgs),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum AdmissionMode {
    /// Every node that applies is let in
    Open,
    /// A new node needs a token
    Token,
}

#[derive(Args, Debug)]
pub struct UpgradeArgs {
    /// Wait until a node may be restarted, or nothing is left to restart
    #[arg(long)]
    pub wait: bool,
    /// Let the cluster use what the new version brought; after that no node can go back to the earlier one
    #[arg(long, conflicts_with = "wait")]
    pub finish: bool,
    /// Run this shell command for one node at a time, and wait until that node has restarted and caught up
    ///
    /// The command installs the release and restarts the node. Its environment has UPGRADE_NODE, UPGRADE_HOST,
    /// UPGRADE_HTTP, UPGRADE_ROLE, UPGRADE_ZONE, UPGRADE_ACTION and UPGRADE_VERSION.
    #[arg(long, value_name = "CMD", value_parser = shell_command, conflicts_with_all = ["wait", "finish"])]
    pub exec: Option<String>,
    /// With --exec: take the upgraded nodes back to an earlier release
    #[arg(long, requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub rollback: bool,
    /// With --exec: restart every node, whichever release it runs
    #[arg(long, requires = "exec", conflicts_with_all = ["wait", "finish", "rollback"])]
    pub restart: bool,
    /// With --exec: leave these nodes alone
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = node_id)]
    #[arg(requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub skip: Vec<u64>,
    /// With --exec: how long to wait for a node to return, and for the cluster to allow the next restart
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    #[arg(requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub timeout: Duration,
    /// With --exec: how long to wait between two nodes, so that clients and load balancers notice the first one's return
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    #[arg(requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub pause: Duration,
}

fn shell_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the command is empty") } else { Ok(text.to_owned()) }
}

/// `3`, or `n3` as the output has it.
fn node_id(text: &str) -> Result<u64, &'static str> {
    text.trim().trim_start_matches('n').parse().map_err(|_| "write a node's number, such as 3 or n3")
}

#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The numbers of all nodes that are gone for good; without any, only shards with no intact replica are emptied
    #[arg(value_name = "NODE")]
    pub nodes: Vec<u64>,
    /// Do it, although acknowledged writes may be lost; without this it is only explained
    #[arg(long)]
    pub accept_data_loss: bool,
}

#[derive(Args, Debug)]
pub struct KeyspaceArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: KeyspaceCommand,
}

#[derive(Subcommand, Debug)]
pub enum KeyspaceCommand {
    /// Name all keyspaces, with their limits
    List,
    /// Make a keyspace with revisions, leases and users of its own
    Create {
        /// Lower-case letters, digits, - and _
        name: String,
        #[command(flatten)]
        keeps: RetentionArgs,
    },
    /// Change how much a keyspace keeps; what is not named stays as it is
    Limit {
        /// The keyspace
        name: String,
        #[command(flatten)]
        keeps: RetentionArgs,
    },
    /// End a keyspace with everything in it
    Delete {
        /// The keyspace
        name: String,
        /// Its keys, leases and users cannot be brought back
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

#[derive(Args, Debug)]
pub struct RetentionArgs {
    /// Keys, values and history at which writes are refused, such as 8GiB [default: namespaces.coordination.quota]
    #[arg(long, value_name = "BYTES", value_parser = byte_count)]
    pub quota: Option<u64>,
    /// Compact revisions that are older, such as 30m; 0s: none for its age [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub history: Option<Duration>,
    /// Compact all but so many revisions, a thousand at a time; 0: none for their number [default: 0]
    #[arg(long, value_name = "N")]
    pub revisions: Option<u64>,
}
