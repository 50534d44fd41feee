//! Cluster membership: a node's first cluster map, its peers, and its removal. The exchanges of the server's handshakes
//! (crates/host/src/bootstrap, peer/admit.rs, process/version.rs) take no time here.

use super::machines::Machines;
use super::{Event, World, reshape};
use crate::fault::Kind;
use crate::network::Network;
use crate::node::{Disks, Identity, SimNode, record};
use crate::upkeep::GATEWAY;
use cluster::{AdminCommand, Applicant, ClusterMap, ClusterVersion};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// A node that gets no answer, or is not admitted yet, applies again after this long.
const ASK_PAUSE: Duration = Duration::from_millis(200);
/// A later release is started this long after an earlier one was refused.
const REPLACE: Duration = Duration::from_millis(300);
/// A connection that cannot be made is tried again after so long.
const DIAL_PAUSE: Duration = Duration::from_millis(50);

impl World {
    /// Whether a node can start: an empty data directory needs a first cluster map, and the release must support the
    /// directory's cluster version. Otherwise a later start is scheduled.
    pub(super) fn may_start(&mut self, id: NodeId) -> bool {
        let Some(slot) = self.nodes.get_mut(&id) else { return false };
        if id == GATEWAY {
            // Nothing survives its process, and without logs it gets no workers.
            slot.disks = Disks::new(0, None);
        }
        let program = slot.program;
        let mut identity = match slot.disks.identity.clone() {
            Some(identity) => identity,
            None if !slot.has_run => Identity::of_initial_member(self.bootstrap_map.clone(), program),
            None => {
                let Some(map) = given(&self.nodes, &self.network, self.plan.shape.zones, id) else {
                    self.after(ASK_PAUSE, Event::Start(id));
                    return false;
                };
                Identity::of_newcomer(map, program)
            }
        };
        if identity.cluster_version > program {
            self.counts.hit(Kind::Outdated);
            self.note(format!(
                "{id} does not start with a program for cluster version {program}: there is {}",
                identity.cluster_version
            ));
            self.nodes.run_program(id, ClusterVersion::LATEST);
            self.after(REPLACE, Event::Start(id));
            return false;
        }
        self.counts.add(Kind::Upgrade, u64::from(program > identity.ran));
        self.counts.add(Kind::Downgrade, u64::from(program < identity.ran));
        identity.ran = program;
        if let Some(slot) = self.nodes.get_mut(&id) {
            slot.disks.identity = Some(identity);
        }
        true
    }

    /// Checks the cluster map of a process that has started.
    pub(super) fn takes_part(&mut self, id: NodeId) {
        let Some(slot) = self.nodes.get(&id) else { return };
        let Some(map) = slot.process.as_ref().map(|process| process.table().map.clone()) else { return };
        let checked = self.invariants.adopted(id, slot.program, &map);
        self.require(checked);
    }

    /// A process has adopted a newer cluster map.
    pub(super) fn adopted(&mut self, id: NodeId, before: &ClusterMap, after: &ClusterMap) {
        let latest = self.nodes.map();
        reshape::count_changes(&self.nodes.latest, &latest, &mut self.counts);
        self.nodes.latest = latest;
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        if let Some(identity) = &mut slot.disks.identity {
            identity.cluster_version = identity.cluster_version.max(after.cluster_version);
        }
        if !after.nodes.contains_key(&id.0) {
            return self.part(id);
        }
        let checked = self.invariants.adopted(id, slot.program, after);
        self.require(checked);
        for newcomer in after.nodes.keys().filter(|node| !before.nodes.contains_key(node)) {
            self.after(DIAL_PAUSE, Event::Meet(id, NodeId(*newcomer)));
        }
    }

    /// A node connects to a new member as soon as it can. A member that starts later connects by itself.
    pub(super) fn meet(&mut self, id: NodeId, peer: NodeId) {
        if self.nodes.process(peer).is_none() || !self.nodes.process(id).is_some_and(|process| process.knows(peer)) {
            return;
        }
        if self.nodes.know_each_other(id, peer) && self.network.passes(id, peer) {
            self.relink(id, peer);
        } else {
            self.after(DIAL_PAUSE, Event::Meet(id, peer));
        }
    }

    /// The periodic work of a process: it reconnects to peers without a link, learns from them of its own removal, and
    /// acknowledges a cluster version once that is recorded in its data directory.
    pub(super) fn attend(&mut self, id: NodeId) {
        let Some(map) = self.nodes.process(id).map(|process| process.table().map.clone()) else { return };
        let linked = |peer| self.nodes.process(id).is_some_and(|p| p.is_linked(peer));
        let missed: Vec<NodeId> = map.nodes.keys().map(|peer| NodeId(*peer)).filter(|peer| !linked(*peer)).collect();
        missed.into_iter().for_each(|peer| self.relink(id, peer));
        let has_removed = |theirs: Arc<ClusterMap>| theirs.version > map.version && !theirs.nodes.contains_key(&id.0);
        if self.nodes.reached(id, &self.network).any(|peer| has_removed(peer.table().map.clone())) {
            return self.part(id);
        }
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let (Some(version), Some(identity)) =
            (map.unacknowledged_version(id.0, slot.program), &mut slot.disks.identity)
        else {
            return;
        };
        identity.cluster_version = identity.cluster_version.max(version);
        self.suggest_at(id, &AdminCommand::AcknowledgeVersion { node: id.0, level: version });
    }

    /// Ends the process of a removed node, and switches its machine off. A gateway applies again instead.
    fn part(&mut self, id: NodeId) {
        if id == GATEWAY {
            return self.kill(id, ASK_PAUSE);
        }
        self.kill(id, Duration::ZERO);
        self.switch_off(id);
    }

    /// Removes a stopped node from the world.
    pub(super) fn switch_off(&mut self, id: NodeId) {
        if self.nodes.remove(&id).is_some() {
            self.counts.hit(Kind::NodeRemoved);
            self.note(format!("{id} is forgotten"));
        }
    }
}

/// The newest cluster map among the peers that accept a node with an empty data directory as a member. `None` until
/// it is admitted.
fn given(nodes: &Machines, network: &Network, zones: u64, id: NodeId) -> Option<Arc<ClusterMap>> {
    let applicant = Applicant { node: id.0, record: record(id.0, zones), directory: 0, token: None };
    let answer = |peer: &SimNode| {
        let map = peer.table().map.clone();
        let command = applicant.clone().order(map.nodes.get(&id.0), peer.hears(id));
        matches!(command, Ok(None)).then_some(map)
    };
    nodes.reached(id, network).filter_map(answer).max_by_key(|map| map.version)
}
