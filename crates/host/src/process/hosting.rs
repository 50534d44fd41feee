//! Adopting a newer cluster map at run time, and sending the admin commands that change it.

use crate::datadir::FIRST_MAP;
use crate::inbox::Hurry;
use crate::mailbox::{Answer, Waiter, Wakes};
use crate::{End, Node, clock};
use gateway::RequestPath;

use cluster::{AdminCommand, ClusterMap, Control, IdentityError, PeerMessage, Refused};
use command::{Fault, Reply};
use node::hosting::{Adoption, Host, adopt, remove_orphans, without};
use node::{ConsensusInput, StateInput, Task, worker_of};

use std::sync::Arc;

use stdx::ShardId;

/// The outcome of an admin command: applied or refused, or a fault if no leader decided it.
pub type AdminOutcome = Result<Result<(), Refused>, Fault>;

/// Converts a leader's answer into an `AdminOutcome`.
pub fn admin_outcome(answer: Answer) -> AdminOutcome {
    match answer? {
        Reply::Error(line) => Ok(Err(Refused::of_line(&line))),
        _ => Ok(Ok(())),
    }
}

impl Node {
    /// The work of [`Node::adopt_map`]. Blocks on the disk.
    pub(super) fn install_map(&self, map: &Arc<ClusterMap>) {
        let _one_at_a_time = self.membership.adopting.lock();
        let table = self.shared.table();
        let same_shards = map.founded().eq(table.map.founded());
        // This node built its first map from its own configuration, which does not match the cluster's.
        if !same_shards && (map.version == table.map.version || table.map.version == FIRST_MAP) {
            let (theirs, ours) = (map.founded().count(), table.map.founded().count());
            self.lifecycle.fail(format!(
                "the cluster was bootstrapped with {theirs} shards and this node with {ours}: give all nodes the \
                 same namespaces.cluster.shards, and run `polder data set-aside` for this one"
            ));
            return;
        }
        if map.version <= table.map.version {
            return;
        }
        if !same_shards {
            tracing::warn!(version = map.version, "a cluster map with other shards is not served by this version");
            return;
        }
        let is_removed = table.map.nodes.contains_key(&self.id.0) && !map.lists(self.id.0, self.config.advertise.role);
        // The cluster version may have risen because this node was removed. Report the removal rather than an outdated
        // release.
        if is_removed && map.cluster_version > self.config.cluster_version_max {
            self.lifecycle.end(End::Removed);
            return;
        }
        if !self.persist_version(map.cluster_version) {
            return;
        }
        if let Err(error) = crate::datadir::save_map(&self.store, map) {
            // Do not use an unsaved map: after a restart with the older one, the node would delete its new replicas.
            tracing::warn!(%error, "the cluster map could not be saved; it will be learned again");
            return;
        }
        if is_removed {
            self.lifecycle.end(End::Removed);
            return;
        }
        if map.nodes.get(&self.id.0).is_some_and(|record| record.joined > self.config.advertise.joined) {
            let replaced = IdentityError::Replaced(self.id.0).to_string();
            self.lifecycle.end(if self.config.is_gateway() { End::Refused(replaced) } else { End::Outdated });
            return;
        }
        if !self.config.is_gateway()
            && let Err(error) = crate::datadir::save_map_copy(&self.config.data_dir, map)
        {
            tracing::warn!(%error, "the copy of the cluster map could not be saved; it is written with the next map");
        }
        // Send removed nodes the map before their links close, so that they learn of their removal.
        for gone in self.membership.others().into_iter().filter(|id| !map.nodes.contains_key(&id.0)) {
            self.peers.send(gone, PeerMessage::Map { json: map.to_json() });
        }
        self.host(map.clone());
        self.sync_peers();
    }

    /// Stops this node if a peer's newer map, of `version`, no longer lists it.
    pub fn not_a_member(&self, version: u64) {
        let map = &self.shared.table().map;
        if version > map.version && map.nodes.contains_key(&self.id.0) {
            self.lifecycle.end(End::Removed);
        }
    }

    /// Creates, updates and abandons local replicas to match a map, which must be saved already.
    fn host(&self, map: Arc<ClusterMap>) {
        let (version, cluster_version, before) = (map.version, map.cluster_version, self.shared.table());
        let host = Host { node: self.id, engine: self.config.advertise.engine, workers: self.workers.len() };
        let adoption = match adopt(host, &before, map, &self.store, clock::now()) {
            Ok(adoption) => adoption,
            Err(error) => {
                tracing::warn!(%error, version, "no replica could be created; the cluster map will be learned again");
                return;
            }
        };
        let Adoption { hosted, placed, abandoned, table } = adoption;
        for boot in hosted {
            let handle = &boot.handle;
            tracing::info!(event = "replica-added", shard = %handle.id, "creating a replica on this node");
            if handle.is_quarantined() {
                self.replicas.await_snapshot(handle.id);
            }
            self.send_to_state(handle.id, StateInput::Host(handle.clone()));
            self.send_to_consensus(handle.id, ConsensusInput::Host(boot.into()));
        }
        let mut by_worker: Vec<Vec<ConsensusInput>> = self.workers.iter().map(|_| Vec::new()).collect();
        for (shard, placement) in placed {
            by_worker[worker_of(shard, self.workers.len())].push(ConsensusInput::Place(shard, placement));
        }
        for shard in abandoned {
            if before.shards.get(&shard).is_some_and(|handle| handle.extent().forming) {
                tracing::info!(%shard, "the creation of a shard was aborted");
            }
            by_worker[worker_of(shard, self.workers.len())].push(ConsensusInput::Abandon(shard));
        }
        for (worker, mut inputs) in self.workers.iter().zip(by_worker) {
            worker.consensus.send_all(&mut inputs, Hurry::Soon);
        }
        tracing::info!(version, "cluster map adopted");
        self.gateway.tenants.adopt_map(&table.map, clock::now());
        self.shared.replace(table);
        self.gateway.adopt_map(&self.shared.table().map);
        self.admission.namespaces.adopt_map(&self.shared.table().map);
        self.membership.map_version.send_replace(version);
        // Slots may have moved to a shard that another node leads.
        self.gateway.unsubscribe_moved_channels(&self.shared.table(), clock::now());
        if cluster_version != before.map.cluster_version {
            tracing::info!(
                event = "cluster-version-raised",
                cluster_version = cluster_version.0,
                "the cluster version was raised"
            );
            self.workers.iter().for_each(|w| w.state.send(StateInput::ClusterVersion(cluster_version)));
        }
    }

    /// Deletes a local replica that has left its Raft group and that its worker has dropped.
    pub fn release(&self, shard: ShardId) {
        let _one_at_a_time = self.membership.adopting.lock();
        self.replicas.quarantined.lock().remove(&shard);
        self.replicas.record_comparison(shard, None);
        self.replicas.arriving.lock().remove(&shard);
        let before = self.shared.table();
        if let Some(handle) = before.shards.get(&shard) {
            self.replicas.keep_merged_log(shard, &handle.log_holds);
        }
        let table = without(&before, shard, clock::now());
        drop(before);
        let map = table.map.clone();
        self.shared.replace(table);
        match self.store.remove_replica(shard) {
            Ok(()) => tracing::info!(event = "replica-removed", %shard, "removed this node's replica"),
            // `remove_orphans` tries again.
            Err(error) => tracing::warn!(%shard, %error, "a replica that is not needed could not be removed"),
        }
        if map.hosts(self.id, shard) {
            // The map has meanwhile placed the shard here again.
            self.host(map);
        }
    }

    /// Deletes the replicas that a failed adoption or release has left behind.
    pub(crate) fn remove_orphans(&self) {
        let Some(_one_at_a_time) = self.membership.adopting.try_lock() else { return };
        if let Err(error) = remove_orphans(self.id, &self.shared.table(), &self.store) {
            tracing::warn!(%error, "a replica that is not needed could not be removed");
        }
    }

    /// Sends an admin command without waiting for its outcome. The caller repeats it until the map shows it.
    pub fn send_admin_command(&self, command: &AdminCommand, wakes: &mut Wakes) {
        self.send_to_leader(ShardId::SYSTEM, command.clone().into(), wakes);
    }

    /// Sends a control message to the leader of a shard, and drops the answer. An admin command is skipped while an equal
    /// one is in flight.
    pub(crate) fn send_to_leader(&self, shard: ShardId, control: Control, wakes: &mut Wakes) {
        let mailbox = match &control {
            Control::Admin(command) => self.routing.commands_in_flight.lock().begin(command),
            _ => Some(Arc::default()),
        };
        let Some(mailbox) = mailbox else { return };
        let task = Task::new(self.gateway.control(shard, control), clock::now(), Waiter::only(mailbox, shard));
        self.submit_elsewhere(&mut vec![task], wakes);
    }

    /// Sends an admin command and waits for its outcome.
    ///
    /// # Errors
    /// The faults of any write.
    pub async fn run_admin_command(&self, command: &AdminCommand) -> AdminOutcome {
        // A leader of an earlier release could not explain this refusal.
        if let Err(refusal) = self.shared.table().map.cluster_version.permits(command) {
            return Ok(Err(refusal.into()));
        }
        admin_outcome(self.call_system(self.gateway.control(ShardId::SYSTEM, command.clone().into())).await)
    }

    /// Sends a control message to the leader of a shard and waits for the answer.
    ///
    /// # Errors
    /// The faults of any write.
    pub async fn ask_leader(&self, shard: ShardId, control: Control) -> Answer {
        self.call(self.gateway.control(shard, control), RequestPath::Dispatched).await.answer
    }
}
