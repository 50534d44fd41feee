//! The command line of `polder node`.

use super::values::node_id;
use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum NodeCommand {
    /// List the nodes with their state, location and replica count (the default)
    List,
    /// Show a node's addresses, health and replicas
    Show(OneNode),
    /// Move all replicas off a node, so that it can be stopped or removed
    Drain(OneNode),
    /// Cancel a drain, so that the node can hold replicas again
    Undrain(OneNode),
    /// Remove a drained node from the cluster permanently
    Remove(OneNode),
}

#[derive(Args, Debug)]
pub struct OneNode {
    /// The node's ID, such as n3 or 3
    #[arg(value_name = "NODE", value_parser = node_id)]
    pub id: u64,
}
