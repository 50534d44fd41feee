//! Carries the requests of a purge to the nodes, and searches their disks for subjects that are certified as erased.

use super::World;
use crate::layers::{Surroundings, subjects_in};
use crate::node::Disks;
use command::Reply;
use erasure::PurgeRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use stdx::NodeId;
use storage::Disk;

impl World {
    /// What a running process knows of the cluster.
    pub(super) fn surroundings(&self, id: NodeId) -> Option<Surroundings> {
        Some(Surroundings { table: self.process(id)?.table(), reachable: self.reachable_from(id) })
    }

    fn reachable_from(&self, from: NodeId) -> Vec<NodeId> {
        let is_reachable = |to: &NodeId| *to == from || (!self.nodes[to].paused && self.network.passes(from, *to));
        self.living().into_iter().filter(is_reachable).collect()
    }

    /// The reports of the nodes that `from` reaches, in JSON.
    pub(super) fn gather_purge(&mut self, from: NodeId, request: &PurgeRequest) -> Reply {
        let mut reports = BTreeMap::new();
        for id in self.reachable_from(from) {
            self.with(id, None, |node, _, _, out| drop(reports.insert(id.0, node.purge(request, out))));
        }
        Reply::Bulk(serde_json::to_vec(&reports).expect("numbers and strings have a JSON form").into())
    }

    /// Breaks a rule if a node of the cluster, running or not, holds one of the subjects.
    pub(super) fn search_disks(&mut self, erased: &[u64]) {
        for id in self.map().stateful_nodes().map(NodeId) {
            let found = self.nodes.get(&id).map(|slot| subjects_on(&slot.disks)).unwrap_or_default();
            if let Some((subject, place)) = found.iter().find(|(subject, _)| erased.contains(subject)) {
                self.break_rule(format!(
                    "erasure: subject {subject} is certified as erased, and is in {place} of {id}"
                ));
            }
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
