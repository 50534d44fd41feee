//! The simulated machines, and what can be read from their processes.

use super::slot::Slot;
use crate::atlas::{NodeView, may_destroy};
use crate::engine::TableDisk;
use crate::invariants::Invariants;
use crate::network::Network;
use crate::node::SimNode;
use cluster::placement::{Rules, plan};
use cluster::{ClusterMap, ClusterVersion, Feature, PeerMessage};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use stdx::{NodeId, ShardId};

/// All machines, as a map by node.
pub struct Machines {
    slots: BTreeMap<NodeId, Slot>,
    /// The newest cluster map that any process has had, running or not.
    pub latest: Arc<ClusterMap>,
}

impl Machines {
    pub fn new(slots: BTreeMap<NodeId, Slot>, latest: Arc<ClusterMap>) -> Machines {
        Machines { slots, latest }
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.slots.keys().copied().collect()
    }

    pub fn living(&self) -> Vec<NodeId> {
        self.slots.iter().filter(|(_, s)| s.process.is_some()).map(|(id, _)| *id).collect()
    }

    /// The nodes whose process runs and is not paused.
    pub fn unpaused(&self) -> Vec<NodeId> {
        self.living().into_iter().filter(|id| !self.slots[id].paused).collect()
    }

    pub fn process(&self, id: NodeId) -> Option<&SimNode> {
        self.slots.get(&id)?.process.as_ref()
    }

    pub fn processes(&self) -> impl Iterator<Item = &SimNode> {
        self.slots.values().filter_map(|slot| slot.process.as_ref())
    }

    /// A node's process, if it is still this incarnation.
    pub fn incarnation(&self, id: NodeId, incarnation: u64) -> Option<&SimNode> {
        self.slots.get(&id)?.incarnation(incarnation)
    }

    /// Whether a node runs, and the cluster version that it knows allows a feature.
    pub fn allows(&self, id: NodeId, feature: Feature) -> bool {
        self.process(id).is_some_and(|process| process.table().map.cluster_version.allows(feature))
    }

    /// The newest cluster map that a process has, or had.
    pub fn map(&self) -> Arc<ClusterMap> {
        let newest = self.processes().map(|process| process.table().map.clone()).max_by_key(|map| map.version);
        newest.filter(|map| map.version > self.latest.version).unwrap_or_else(|| self.latest.clone())
    }

    /// Whether each of two processes has the other in its cluster map.
    pub fn know_each_other(&self, a: NodeId, b: NodeId) -> bool {
        let knows = |a, b| self.process(a).is_some_and(|p| p.knows(b));
        knows(a, b) && knows(b, a)
    }

    /// Whether a message is sent and accepted. A removed node is sent the map that removes it, and its messages are
    /// accepted until its link ends.
    pub fn speaks(&self, from: NodeId, to: NodeId, message: &PeerMessage) -> bool {
        let (Some(sender), Some(receiver)) = (self.process(from), self.process(to)) else { return false };
        let leaves = sender.knows(to) || matches!(message, PeerMessage::Map { .. });
        leaves && (receiver.knows(from) || receiver.is_linked(from))
    }

    /// The other processes that a node reaches.
    pub fn reached<'a>(&'a self, id: NodeId, network: &'a Network) -> impl Iterator<Item = &'a SimNode> {
        let others = self.slots.iter().filter(move |(other, _)| **other != id && network.passes(id, **other));
        others.filter_map(|(_, slot)| slot.process.as_ref())
    }

    /// Changes a node's release from its next start on.
    pub fn run_program(&mut self, id: NodeId, program: ClusterVersion) {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.program = program;
        }
    }

    pub fn tables_of(&mut self, id: NodeId) -> Option<&mut TableDisk> {
        self.slots.get_mut(&id)?.disks.engine.tables_mut()
    }

    /// Whether the atlas allows the destruction of a node's data.
    pub fn may_destroy(&self, victim: NodeId, at_rest: bool, invariants: &Invariants) -> bool {
        let view = |(id, slot): (&NodeId, &Slot)| {
            let table = slot.process.as_ref().map(|p| p.table());
            let applied =
                move |shard| table.as_ref().and_then(|t| t.shards.get(&shard)).map_or(0, |handle| handle.applied());
            NodeView { id: *id, well: slot.is_well(), applied: Box::new(applied) }
        };
        let nodes: Vec<NodeView> = self.slots.iter().map(view).collect();
        may_destroy(victim, at_rest, &self.map(), &nodes, invariants)
    }

    /// The node that leads a shard by its own account.
    ///
    /// # Errors
    /// When none does.
    pub fn leader_of(&self, shard: ShardId) -> Result<NodeId, String> {
        let leader = |process: &SimNode| process.table().shards.get(&shard)?.leader().filter(|id| process.is(*id));
        self.processes().find_map(leader).ok_or_else(|| format!("{shard} has no leader"))
    }

    /// The lowest version of the cluster map that a process has.
    pub fn oldest_map_version(&self) -> u64 {
        self.processes().map(|process| process.table().map.version).min().unwrap_or(0)
    }

    /// Why placement has not finished; `None` once it has.
    pub fn misplaced(&self) -> Option<String> {
        let map = self.map();
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.moving) {
            return Some(format!("shard {id} is moving"));
        }
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.forming.is_some()) {
            return Some(format!("shard {id} is being formed"));
        }
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.merging.is_some()) {
            return Some(format!("shard {id} is being merged"));
        }
        let unwanted = |(id, slot): (&NodeId, &Slot)| {
            let process = slot.process.as_ref()?;
            let table = process.table();
            let left = table.shards.values().find(|handle| handle.local.is_some() && !map.hosts(*id, handle.id));
            Some(format!("{id} still has a replica of {}", left.map(|handle| handle.id).or_else(|| process.orphan())?))
        };
        let rules = Rules::default();
        let next = || plan(&map, &BTreeMap::new(), &rules).into_iter().next().map(|step| step.reason);
        self.slots.iter().find_map(unwanted).or_else(next).or_else(|| super::survival::exposed(&map))
    }

    /// The replicas of a shard that are not at the same applied index; `None` when there are none.
    pub fn lagging(&self) -> Option<String> {
        for (id, record) in &self.map().shards {
            let shard = ShardId(*id);
            let slots = record.replicas.iter().filter_map(|node| self.slots.get(&NodeId(*node)));
            let mut all: Vec<u64> = slots.map(|slot| slot.applied(shard)).collect();
            all.dedup();
            if all.len() > 1 {
                return Some(format!("replicas of {shard} stand at {all:?}"));
            }
        }
        None
    }

    /// The watchers that lack the last events of the etcd namespace; `None` if there are none.
    pub fn lagging_watchers(&self) -> Option<String> {
        let processes = || self.slots.iter().filter_map(|(id, slot)| Some((id, slot.process.as_ref()?)));
        let (reached, id) = processes().filter_map(|(id, process)| Some((process.watched_revision()?, id))).min()?;
        let present = processes().filter_map(|(_, process)| process.etcd_revision()).max()?;
        (reached < present).then(|| format!("the watchers of {id} stand at revision {reached} of {present}"))
    }
}

impl Deref for Machines {
    type Target = BTreeMap<NodeId, Slot>;

    fn deref(&self) -> &Self::Target {
        &self.slots
    }
}

impl DerefMut for Machines {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.slots
    }
}
