//! The upkeep of encryption at rest: trials of the master keys, and the end of each rewrite.

mod rewriting;
mod trials;

use host::{Node, tasks};
use std::sync::Arc;

pub(super) fn start(node: &Arc<Node>) {
    tasks::spawn_job("key-trials", node, trials::try_master_keys);
    tasks::spawn_job("key-rewrites", node, rewriting::finish_rewrites);
}
