//! The command line of `polder cluster` and `polder keyspace`.

use super::values::{byte_count, duration, node_id, shard_id};
use super::{HistoryArgs, OneNode};
use clap::{Args, Subcommand, ValueEnum};
use server::SLOT_COUNT;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Show the nodes, the shards and their leaders
    Status,
    /// Show the current, pending and recent replica moves, with their reasons
    Plan {
        /// Instead, show whether each namespace would serve, need recovery or be lost without this region (eu), zone (eu/a) or node
        /// (n3). Repeat it to lose several at once
        #[arg(long, value_name = "REGION|ZONE|NODE")]
        without: Vec<String>,
    },
    /// The same as `polder node drain`
    #[command(hide = true)]
    Drain(OneNode),
    /// The same as `polder node undrain`
    #[command(hide = true)]
    Keep(OneNode),
    /// The same as `polder node remove`
    #[command(hide = true)]
    Forget(OneNode),
    /// Set the replication factor
    Replicas {
        /// Replicas of each shard, usually 3 or 5
        replicas: u8,
        /// Only for this namespace [default: all that have no sites]
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
    },
    /// Split a shard of a sharded namespace online
    Split {
        /// The shard's ID, such as s3 or 3
        #[arg(value_parser = shard_id)]
        shard: u32,
        /// The first slot that goes to the new shard [default: the one that halves the data]
        #[arg(long, value_name = "SLOT", value_parser = clap::value_parser!(u16).range(1..i64::from(SLOT_COUNT)))]
        at: Option<u16>,
    },
    /// Merge a small shard online into the shard with the preceding slots
    Merge {
        /// The shard's ID, such as s3 or 3
        #[arg(value_parser = shard_id)]
        shard: u32,
    },
    /// The same as `polder namespace set --region`
    #[command(hide = true)]
    Reside {
        /// The namespace
        namespace: String,
        /// The regions, as the nodes' setting `region` names them
        #[arg(value_name = "REGION", required_unless_present = "anywhere")]
        regions: Vec<String>,
        /// Remove the region constraint
        #[arg(long, conflicts_with = "regions")]
        anywhere: bool,
    },
    /// Recover shards that have permanently lost their majority; shows the possible data loss first
    Recover(RecoverArgs),
    /// Pause all replica moves, including repairs and drains
    Pause,
    /// Resume replica moves
    Resume,
    /// Compare the replicas of every shard now, and rebuild those that differ from the majority
    ///
    /// The sites of an available namespace are compared too, if they have caught up and take no writes meanwhile.
    Check {
        /// Wait for the result; exit with 1 if replicas or sites differ or could not be compared, but not for busy sites
        #[arg(long)]
        wait: bool,
    },
    /// Create a single-use join token for a new node, or to replace one; it is printed only once
    Token {
        /// How long the token is valid, such as 30m
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
        ttl: Duration,
        /// The ID of the new node, or of a stopped node to replace; an earlier token for it is revoked [default: the next free ID]
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: Option<u64>,
        /// Create the reusable token for gateways instead, and revoke the previous one
        #[arg(long, conflicts_with = "node")]
        gateways: bool,
    },
    /// Choose whether new nodes need a join token
    Admission {
        /// The admission mode
        mode: AdmissionMode,
    },
    /// Show the next step of a rolling upgrade, or run the whole upgrade with --exec
    Upgrade(UpgradeArgs),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum AdmissionMode {
    /// Admit any node that reaches the peer port and knows the cluster's name
    Open,
    /// A new node needs a token
    Token,
}

#[derive(Args, Debug)]
pub struct UpgradeArgs {
    /// Wait until a node may be restarted, or nothing is left to restart
    #[arg(long)]
    pub wait: bool,
    /// Raise the cluster version to enable the new release's features; this ends the option to roll back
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
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    #[arg(requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub timeout: Duration,
    /// With --exec: how long to wait between two nodes, so that clients and load balancers notice the first one's return
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    #[arg(requires = "exec", conflicts_with_all = ["wait", "finish"])]
    pub pause: Duration,
}

fn shell_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the command is empty") } else { Ok(text.to_owned()) }
}

#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// All nodes that are permanently lost, such as n2 n3; without any, only shards with no intact replica are emptied
    #[arg(value_name = "NODE", value_delimiter = ',', value_parser = node_id)]
    pub nodes: Vec<u64>,
    /// Recover, although acknowledged writes may be lost; without this or --yes, the plan is shown, and a terminal asks
    #[arg(long)]
    pub accept_data_loss: bool,
    #[command(flatten)]
    pub confirm: super::ConfirmArgs,
}

#[derive(Subcommand, Debug)]
pub enum KeyspaceCommand {
    /// List the etcd namespaces with their limits
    List,
    /// Create an etcd namespace
    Create {
        /// Lower-case letters, digits, - and _
        name: String,
        #[command(flatten)]
        keeps: RetentionArgs,
    },
    /// Change the limits of an etcd namespace; omitted options keep their values
    Limit {
        /// The keyspace
        name: String,
        #[command(flatten)]
        keeps: RetentionArgs,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
    /// Delete an etcd namespace with all its data
    Delete {
        /// The keyspace
        name: String,
        /// Confirm that its keys, leases and users are deleted permanently. Without a terminal, this or --yes is required
        #[arg(long)]
        accept_data_loss: bool,
        #[command(flatten)]
        confirm: super::ConfirmArgs,
    },
}

#[derive(Args, Debug)]
pub struct RetentionArgs {
    /// The size limit of keys, values and history, such as 8GiB [default: namespaces.coordination.quota]
    #[arg(long, value_name = "SIZE", value_parser = byte_count)]
    pub quota: Option<u64>,
    #[command(flatten)]
    pub history: HistoryArgs,
}
