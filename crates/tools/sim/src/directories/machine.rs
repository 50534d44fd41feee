//! A machine, and the checks of its start, as crates/server/src/directory.rs and crates/host/src/bootstrap make them.

use super::volume::Volume;
use crate::node::{Identity, SimNode, Start};
use crate::plan::Shape;
use cluster::directories::{Ledger, Outdated, PeerMaps, Return, Shards, Testimony};
use cluster::{ClusterMap, ClusterVersion};
use node::Origin;
use protocol::peer::DirectoryStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{Mono, NodeId, Rng};

/// Why a process has exited.
#[derive(Debug)]
pub enum Refusal {
    /// The identity file names another node.
    OtherNode,
    Outdated(Outdated),
}

/// What a machine's process does.
pub enum State {
    Stopped,
    /// From this time on it answers handshakes, and soon asks its peers.
    Starting(Mono),
    Running(Box<Process>),
    Refused(Refusal),
}

/// A process that takes part.
pub struct Process {
    pub node: SimNode,
    pub ledger: Ledger,
    /// The peers to which it has a link.
    pub links: BTreeSet<NodeId>,
}

pub struct Machine {
    pub id: NodeId,
    pub volume: Volume,
    pub state: State,
    /// The directories that have installed a snapshot here.
    pub rebuilt: BTreeSet<u64>,
    /// The setting `join.accept_rollback`.
    pub accepts_rollback: bool,
}

/// A peer's answer to a handshake.
pub struct Answer {
    pub node: NodeId,
    pub status: DirectoryStatus,
    pub testimony: Option<Testimony>,
    pub map: Option<Arc<ClusterMap>>,
}

impl Machine {
    pub fn process(&self) -> Option<&Process> {
        if let State::Running(process) = &self.state { Some(process) } else { None }
    }

    pub fn process_mut(&mut self) -> Option<&mut Process> {
        if let State::Running(process) = &mut self.state { Some(process) } else { None }
    }

    /// Its answer to a handshake of `asker`, if a process listens.
    pub fn answer(&self, asker: NodeId, now: Mono) -> Option<Answer> {
        let (ledger, map) = match &self.state {
            State::Running(process) => (Some(&process.ledger), Some(process.node.table().map.clone())),
            State::Starting(since) if *since <= now => (self.volume.saved.as_ref().map(|(_, ledger)| ledger), None),
            _ => return None,
        };
        let joined = map.as_ref().map_or(0, |map| map.nodes[&asker.0].joined);
        let testimony = ledger.map(|ledger| Testimony { ledger: ledger.clone(), joined });
        Some(Answer { node: self.id, status: self.volume.status.clone(), testimony, map })
    }

    /// Makes an empty directory an initial member of the cluster of these directories.
    pub fn bootstrap(&mut self, initial_members: BTreeMap<u64, u64>, map: Arc<ClusterMap>) {
        self.adopt(initial_members, Identity::of_initial_member(map, ClusterVersion::LATEST));
    }

    /// Makes an empty directory join, if the members that answer are of one cluster. Returns whether it has.
    pub fn join(&mut self, answers: &[Answer], first_map: &Arc<ClusterMap>) -> bool {
        let Some(member) = answers.iter().find(|answer| answer.status.bootstrapped) else { return false };
        if answers.iter().any(|other| other.status.is_foreign_to(&member.status)) {
            return false;
        }
        let map =
            answers.iter().filter_map(|answer| answer.map.as_ref()).max_by_key(|map| map.version).unwrap_or(first_map);
        let joined = Testimony::next_joined(&testimonies(answers), self.id, map.version);
        let identity = Identity { joined, ..Identity::of_newcomer(map.clone(), ClusterVersion::LATEST) };
        self.adopt(member.status.initial_members.clone(), identity);
        true
    }

    fn adopt(&mut self, initial_members: BTreeMap<u64, u64>, identity: Identity) {
        let volume = &mut self.volume;
        (volume.status.bootstrapped, volume.status.initial_members) = (true, initial_members);
        volume.saved = Some((self.id, Ledger::new(self.id, volume.status.directory, identity.joined, Shards::NONE)));
        volume.disks.identity = Some(identity);
    }

    /// Boots from a directory that may take part.
    ///
    /// # Errors
    /// The disks' error message.
    pub fn boot(
        &mut self,
        shape: &Shape,
        origin: Origin,
        returning: Option<Return>,
        now: Mono,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let Volume { disks, saved, .. } = &mut self.volume;
        if let Some(Return { adopted: Some(map), kept, .. }) = &returning {
            Start::adopt_history(disks, map, kept)?;
        }
        let (Some((_, saved)), Some(identity)) = (saved, &mut disks.identity) else { return Err("it is empty".into()) };
        let mut ledger = Ledger::from_json(&saved.to_json())?;
        let kept = returning.as_ref().map_or(Shards::All, |decided| decided.kept.clone());
        returning.into_iter().for_each(|decided| ledger.take_over(decided));
        identity.joined = ledger.own().joined;
        let node = Start::run_keeping(self.id, shape, disks, (origin, &kept), now, rng)?.process;
        *saved = ledger.begun(rng.next_u64());
        ledger.confirm(saved);
        let table = node.table();
        ledger.review(&table.map, |shard| table.has_intact_replica(shard));
        self.state = State::Running(Box::new(Process { node, ledger, links: BTreeSet::new() }));
        Ok(())
    }
}

pub fn testimonies(answers: &[Answer]) -> Vec<Testimony> {
    answers.iter().filter_map(|answer| answer.testimony.clone()).collect()
}

pub fn maps(answers: &[Answer]) -> PeerMaps {
    answers.iter().filter_map(|answer| Some((answer.node.0, answer.map.clone()?))).collect()
}
