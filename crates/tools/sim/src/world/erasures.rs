//! Finds the nodes that a purge reaches, and searches their disks for subjects that are certified as erased.

use super::actions::Actions;
use super::machines::Machines;
use crate::layers::{Surroundings, subjects_in};
use crate::network::Network;
use crate::node::Disks;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use stdx::NodeId;
use storage::Disk;

/// What a running process knows of the cluster.
pub fn surroundings(nodes: &Machines, network: &Network, id: NodeId) -> Option<Surroundings> {
    let process = nodes.process(id)?;
    Some(Surroundings {
        table: process.table(),
        gateway: process.gateway(),
        coordination_snapshots: process.coordination_snapshots(),
        reachable: reachable_from(nodes, network, id),
    })
}

/// The running nodes that a node reaches, itself included.
pub fn reachable_from(nodes: &Machines, network: &Network, from: NodeId) -> Vec<NodeId> {
    let is_reachable = |to: &NodeId| *to == from || (!nodes[to].paused && network.passes(from, *to));
    nodes.living().into_iter().filter(is_reachable).collect()
}

/// Breaks a rule if a node of the cluster, running or not, holds one of the subjects.
pub fn search_disks(nodes: &Machines, erased: &[u64], out: &mut Actions) {
    for id in nodes.map().stateful_nodes().map(NodeId) {
        let found = nodes.get(&id).map(|slot| subjects_on(&slot.disks)).unwrap_or_default();
        if let Some((subject, place)) = found.iter().find(|(subject, _)| erased.contains(subject)) {
            out.break_rule(format!("erasure: subject {subject} is certified as erased, and is in {place} of {id}"));
        }
    }
}

/// The subjects that a node's disks name, and where.
fn subjects_on(disks: &Disks) -> BTreeSet<(u64, &'static str)> {
    let mut found = BTreeSet::new();
    let tables = disks.engine.tables().map(|tables| (&tables.disk, "a file of the engine"));
    for (disk, place) in disks.logs.iter().map(|disk| (disk, "a log")).chain(tables) {
        for bytes in disk.list().unwrap_or_default().iter().filter_map(|name| disk.contents(name)) {
            found.extend(subjects_in(&bytes).map(|subject| (subject, place)));
        }
    }
    // What an injected fault makes unreadable is searched again at the end.
    let Some(engine) = disks.engine.readable() else { return found };
    let _ = engine.scan(&[], &[u8::MAX; 9], &mut |key, value| {
        found.extend(subjects_in(key).chain(subjects_in(value)).map(|subject| (subject, "the engine")));
        ControlFlow::Continue(())
    });
    found
}
