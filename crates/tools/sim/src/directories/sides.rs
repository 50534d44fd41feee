//! A fork whose discarded side has the newer cluster map. Its node joins the other side with `join.accept_rollback`.
//!
//! The checker's rules:
//! - No namespace of the discarded side appears on the kept one.
//! - The writes from before the fork, of the kept side, and to the shard that only the changing node has, are read at the end.

use super::{Checked, History, NODES, WHILE, next};
use crate::run::Failure;
use cluster::{AdminCommand, Layout, NamespaceSettings};
use std::time::Duration;
use stdx::NodeId;

/// The first seed of this history. From there on it has every eighth.
const FIRST_SEED: u64 = 3880;
/// The namespaces that only the discarded side creates.
const DISCARDED: [&str; 2] = ["discarded-a", "discarded-b"];

pub fn has_seed(seed: u64) -> bool {
    seed >= FIRST_SEED && seed.is_multiple_of(8)
}

impl History {
    pub(super) fn change_sides(&mut self) -> Checked {
        let changing = NODES[self.rng.below(3) as usize];
        self.cluster.note(format!("{changing} has a sole replica, and changes sides"));
        self.fork_without(changing)?;
        self.cluster.machine(changing).accepts_rollback = true;
        self.cluster.start(changing, Duration::ZERO);
        self.cluster.run_for(2 * WHILE)?;
        for node in NODES {
            let map = self.cluster.volume(node).map.as_ref();
            if let Some(name) = DISCARDED.iter().find(|name| map.is_some_and(|map| map.namespace(name).is_some())) {
                return Err(Failure::Invariant(format!("directories: {node} has {name}, of the discarded side")));
            }
        }
        self.conclude()
    }

    /// Leaves `original` stopped, and its peers running from old copies.
    fn fork_without(&mut self, original: NodeId) -> Checked {
        let (cluster, peers) = (&mut self.cluster, [next(original), next(next(original))]);
        cluster.bring_up(WHILE)?;
        cluster.confine(original)?;
        cluster.run_for(WHILE)?;
        peers.into_iter().for_each(|node| cluster.stop(node));
        let copies = peers.map(|node| (node, cluster.volume(node).copy()));
        self.required = std::mem::take(&mut cluster.acknowledged);
        cluster.bring_up(WHILE)?;
        for name in DISCARDED {
            let (layout, settings) = (Layout::Colocated, NamespaceSettings::default());
            let create = AdminCommand::CreateNamespace { name: name.to_owned(), layout, shards: None, settings };
            cluster.change_map(original, &create, |map| map.namespace(name).is_some())?;
        }
        cluster.run_for(WHILE)?;
        NODES.into_iter().for_each(|node| cluster.stop(node));
        let acknowledged = std::mem::take(&mut cluster.acknowledged);
        self.required.extend(acknowledged.into_iter().filter(|key| super::cluster::is_sharded(key)));
        for (node, copy) in copies {
            cluster.mount(node, copy);
            cluster.start(node, Duration::ZERO);
        }
        cluster.run_for(2 * WHILE)
    }
}
