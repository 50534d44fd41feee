//! Who takes part in the cluster: what a node begins with, whom it speaks with, and when it ends for good. Here nodes are asked and answer
//! at once what they ask each other in their introductions (crates/host/host/src/bootstrap, peer/admit.rs, level.rs).

use super::{Event, World, reshape};
use crate::fault::Kind;
use crate::node::{Disks, Identity, SimNode, record};
use crate::upkeep::GATEWAY;
use cluster::{AdminCommand, Applicant, ClusterMap, ClusterVersion, PeerMessage};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// A node that nobody answers, or whom nobody lets in yet, asks again after so long.
const ASK_PAUSE: Duration = Duration::from_millis(200);
/// A later program is started so long after an earlier one was refused.
const REPLACE: Duration = Duration::from_millis(300);
/// A connection that cannot be made is tried again after so long.
const DIAL_PAUSE: Duration = Duration::from_millis(50);

impl World {
    /// Whether a node can start: with an empty data directory it has to be told what it begins with, and its program has to know what the
    /// directory may hold. Otherwise it is started again later.
    pub(super) fn may_start(&mut self, id: NodeId) -> bool {
        let Some(slot) = self.nodes.get_mut(&id) else { return false };
        if id == GATEWAY {
            // Nothing survives its process, and without logs it gets no workers.
            slot.disks = Disks::new(0, None);
        }
        let program = slot.program;
        let mut identity = match slot.disks.identity.clone() {
            Some(identity) => identity,
            None if !slot.founded => Identity::of_founder(self.founded.clone(), program),
            None => {
                let Some(map) = self.given(id) else {
                    self.after(ASK_PAUSE, Event::Start(id));
                    return false;
                };
                Identity::of_newcomer(map, program)
            }
        };
        if identity.level > program {
            self.counts.hit(Kind::Outdated);
            self.note(format!(
                "{id} does not start with a program for cluster version {program}: there is {}",
                identity.level
            ));
            self.run_program(id, ClusterVersion::LATEST);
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

    /// The program of a node is another one from its next start on.
    pub(super) fn run_program(&mut self, id: NodeId, program: ClusterVersion) {
        if let Some(slot) = self.nodes.get_mut(&id) {
            slot.program = program;
        }
    }

    /// The newest cluster map of those who say that a node with an empty data directory is a member. None before it is let in.
    fn given(&self, id: NodeId) -> Option<Arc<ClusterMap>> {
        let applicant =
            Applicant { node: id.0, record: record(id.0, self.plan.shape.zones), directory: 0, token: None };
        let answer = |peer: &SimNode| {
            let map = peer.table().map.clone();
            let order = applicant.clone().order(map.nodes.get(&id.0), peer.hears(id));
            matches!(order, Ok(None)).then_some(map)
        };
        self.reached(id).filter_map(answer).max_by_key(|map| map.version)
    }

    /// The processes that a node reaches, itself left out.
    fn reached(&self, id: NodeId) -> impl Iterator<Item = &SimNode> {
        let others = self.nodes.iter().filter(move |(other, _)| **other != id && self.network.passes(id, **other));
        others.filter_map(|(_, slot)| slot.process.as_ref())
    }

    /// A process has started.
    pub(super) fn takes_part(&mut self, id: NodeId) {
        let Some(slot) = self.nodes.get(&id) else { return };
        let Some(map) = slot.process.as_ref().map(|process| process.table().map.clone()) else { return };
        if let Err(why) = self.invariants.adopted(id, slot.program, &map) {
            self.break_rule(why);
        }
    }

    /// A process has heard of a newer cluster map.
    pub(super) fn adopted(&mut self, id: NodeId, before: &ClusterMap, after: &ClusterMap) {
        let latest = self.map();
        reshape::count_changes(&self.latest, &latest, &mut self.counts);
        self.latest = latest;
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        if let Some(identity) = &mut slot.disks.identity {
            identity.level = identity.level.max(after.cluster_version);
        }
        if !after.nodes.contains_key(&id.0) {
            return self.part(id);
        }
        if let Err(why) = self.invariants.adopted(id, slot.program, after) {
            self.break_rule(why);
        }
        for newcomer in after.nodes.keys().filter(|node| !before.nodes.contains_key(node)) {
            self.after(DIAL_PAUSE, Event::Meet(id, NodeId(*newcomer)));
        }
    }

    /// A node connects to one that it has heard of, as soon as it can. Whoever starts later connects by itself.
    pub(super) fn meet(&mut self, id: NodeId, peer: NodeId) {
        let process = |id| self.nodes.get(&id).and_then(|slot| slot.process.as_ref());
        if process(peer).is_none() || !process(id).is_some_and(|process| process.cluster_version_max(peer)) {
            return;
        }
        if self.know_each_other(id, peer) && self.network.passes(id, peer) {
            self.relink(id, peer);
        } else {
            self.after(DIAL_PAUSE, Event::Meet(id, peer));
        }
    }

    /// Whether two processes each take the other for a node of the cluster.
    pub(super) fn know_each_other(&self, a: NodeId, b: NodeId) -> bool {
        let cluster_version_max =
            |a, b| self.nodes.get(&a).and_then(|s| s.process.as_ref()).is_some_and(|p| p.cluster_version_max(b));
        cluster_version_max(a, b) && cluster_version_max(b, a)
    }

    /// Whether a message leaves and is taken. Who is forgotten is told so, and is heard until its link ends.
    pub(super) fn speaks(&self, from: NodeId, to: NodeId, message: &PeerMessage) -> bool {
        let process = |id| self.nodes.get(&id).and_then(|slot| slot.process.as_ref());
        let (Some(sender), Some(receiver)) = (process(from), process(to)) else { return false };
        let leaves = sender.cluster_version_max(to) || matches!(message, PeerMessage::Map { .. });
        leaves && (receiver.cluster_version_max(from) || receiver.is_linked(from))
    }

    /// What a process sees to now and then: it connects again to whoever it has no link with, hears why others do not speak with it any more,
    /// and promises to know a level once that is noted in its data directory.
    pub(super) fn attend(&mut self, id: NodeId) {
        let process = |slot: &super::Slot| slot.process.as_ref().map(|process| process.table().map.clone());
        let Some(map) = self.nodes.get(&id).and_then(process) else { return };
        let linked = |peer| self.nodes.get(&id).and_then(|s| s.process.as_ref()).is_some_and(|p| p.is_linked(peer));
        let missed: Vec<NodeId> = map.nodes.keys().map(|peer| NodeId(*peer)).filter(|peer| !linked(*peer)).collect();
        missed.into_iter().for_each(|peer| self.relink(id, peer));
        let forgets = |theirs: Arc<ClusterMap>| theirs.version > map.version && !theirs.nodes.contains_key(&id.0);
        if self.reached(id).any(|peer| forgets(peer.table().map.clone())) {
            return self.part(id);
        }
        let Some(slot) = self.nodes.get_mut(&id) else { return };
        let (Some(level), Some(identity)) = (map.unacknowledged_version(id.0, slot.program), &mut slot.disks.identity)
        else {
            return;
        };
        identity.level = identity.level.max(level);
        let promise = AdminCommand::AcknowledgeVersion { node: id.0, level };
        self.with(id, None, |node, now, _, out| node.suggest(&promise, now, out));
    }

    /// The cluster has no such node any more: its process ends, and its machine is switched off. A gateway applies again instead.
    fn part(&mut self, id: NodeId) {
        if id == GATEWAY {
            return self.kill(id, ASK_PAUSE);
        }
        self.kill(id, Duration::ZERO);
        self.switch_off(id);
    }

    /// Nothing more is heard of a node that does not run.
    pub(super) fn switch_off(&mut self, id: NodeId) {
        if self.nodes.remove(&id).is_some() {
            self.counts.hit(Kind::Forget);
            self.note(format!("{id} is forgotten"));
        }
    }
}
