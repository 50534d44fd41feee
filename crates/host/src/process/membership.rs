//! The other nodes as this one knows them: who they are, which of them are reachable, and which can lead.

use super::link_history::Outages;
use crate::mailbox::Wakes;
use crate::{Node, clock, datadir};
use cluster::{AdminCommand, Eligibility, PeerMessage};
use config::Config;
use gateway::Gateway;
use node::{ConsensusInput, Liveness, LivenessOutput, Shared, StateInput};
use parking_lot::Mutex;
use platform::AbortOnPanic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use tokio::sync::{Notify, watch};

/// The state that follows the cluster map and the heartbeats.
pub struct Membership {
    pub(super) shared: Arc<Shared>,
    gateway: Arc<Gateway>,
    /// How long a node must be unreachable to count as dead.
    pub(super) repair_after: Duration,
    /// The version of the current cluster map, for tasks that follow it.
    pub map_version: watch::Sender<u64>,
    /// Held while a cluster map is adopted.
    pub(super) adopting: Mutex<()>,
    /// Held from a change in a peer's reachability or eligibility until the dispatcher and the workers have it. Otherwise a thread that
    /// is descheduled in between could undo a later change, for good. Taken before `liveness` and the dispatcher's lock.
    changing: Mutex<()>,
    pub(super) liveness: Mutex<Liveness>,
    /// The peers that were logged as unreachable.
    pub(super) logged_suspects: Mutex<BTreeMap<NodeId, Mono>>,
    pub(super) outages: Mutex<BTreeMap<NodeId, Outages>>,
    /// Notified when a peer becomes unreachable. This node may be the one that is cut off, and miss changes.
    pub(super) peer_unreachable: Notify,
}

impl Membership {
    pub(super) fn new(config: &Config, shared: &Arc<Shared>, gateway: &Arc<Gateway>) -> Membership {
        // A peer is suspected after an election timeout without a heartbeat.
        let mut liveness = Liveness::new(shared.clone(), gateway.users.clone(), [], config.raft.election_timeout);
        if let Some(known) = datadir::load_time(&config.data_dir, clock::now()).filter(|_| !config.is_gateway()) {
            liveness.recall_time(known);
        }
        let status = liveness.compare_clocks(clock::now(), clock::machine_offset());
        clock::publish(status);
        // Only this process can tell the next one whether the machine's clock is corrected from here on, however soon it ends.
        if let Some(known) = status.known.filter(|known| !known.is_exact) {
            super::time::save(&config.data_dir, known, clock::now());
        }
        Membership {
            shared: shared.clone(),
            gateway: gateway.clone(),
            repair_after: config.placement.repair_after,
            map_version: watch::Sender::new(shared.table().map.version),
            adopting: Mutex::default(),
            changing: Mutex::default(),
            liveness: Mutex::new(liveness),
            logged_suspects: Mutex::default(),
            outages: Mutex::default(),
            peer_unreachable: Notify::new(),
        }
    }

    /// The other nodes of the cluster.
    #[must_use]
    pub fn others(&self) -> BTreeSet<NodeId> {
        self.shared.table().map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != self.shared.node).collect()
    }

    /// Whether the failure detector considers a node alive.
    #[must_use]
    pub fn alive(&self, id: NodeId) -> bool {
        self.liveness.lock().alive(id)
    }

    fn change_liveness(&self, change: impl FnOnce(&mut Liveness)) {
        // The failure detector must not be used after a panic in it.
        let _guard = AbortOnPanic;
        change(&mut self.liveness.lock());
    }

    fn publish_suspects(&self) {
        let mut suspects = self.others();
        let (liveness, mut outages, now) = (self.liveness.lock(), self.outages.lock(), clock::now());
        outages.retain(|id, _| suspects.contains(id));
        for id in &suspects {
            let is_stopping = || liveness.health(*id, now).eligibility.0 == Eligibility::Ineligible;
            outages.entry(*id).or_insert_with(|| Outages::new(now)).observe(liveness.alive(*id), is_stopping, now);
        }
        suspects.retain(|id| !liveness.alive(*id));
        drop((liveness, outages));
        self.gateway.set_suspects(suspects);
    }
}

impl Node {
    /// Makes the other nodes of the cluster map the peers of the links and the failure detector.
    pub(crate) fn sync_peers(&self) {
        let others = self.membership.others();
        let gone = self.membership.liveness.lock().meet(&others, clock::now());
        // A later node with the same ID must not inherit a removed node's status.
        gone.iter().for_each(|id| self.broadcast_eligibility(*id, Eligibility::Eligible));
        gone.iter().for_each(|id| self.relay.set_tracking_peer(*id, false));
        self.peers.set_peers(&others);
    }

    /// Updates this node's record in the cluster map, if its advertised addresses have changed.
    pub fn correct_addresses(&self, wakes: &mut Wakes) {
        let map = &self.shared.table().map;
        let record = &map.storable(&self.config.advertise);
        let Some(known) = map.nodes.get(&self.id.0).filter(|known| *known != record) else { return };
        let admit = AdminCommand::Admit { node: self.id.0, record: record.clone() };
        self.send_admin_command(&admit, wakes);
        // Peers dial the old address, so this node learns of no leader. Its own messages still arrive, so ask all of
        // them.
        if known.peer != record.peer {
            for peer in self.membership.others() {
                let id = self.routing.dispatcher.lock().draw_id();
                let request = self.gateway.control(ShardId::SYSTEM, admit.clone().into());
                wakes.send(peer, PeerMessage::Forward { id, request: request.into() });
            }
        }
    }

    /// Reacts to a shard's leader becoming known or being lost.
    pub(crate) fn leaders_changed(&self, wakes: &mut Wakes) {
        self.relay.invalidate_client_caches();
        self.gateway.unsubscribe_moved_channels(&self.shared.table(), clock::now());
        self.gateway.announce_masters(&self.shared.table(), clock::now());
        self.dispatch(wakes, |dispatcher, out| dispatcher.leaders_changed(clock::now(), out));
    }

    /// Abandons the requests of an unreachable peer, so that no blocking command consumes data that it cannot deliver.
    fn peer_lost(&self, id: NodeId) {
        self.routing.forwards_abandoned(id, 0..=u64::MAX);
        self.calls.abandon(id);
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerLost(id)));
    }

    fn peer_found(&self, id: NodeId) {
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerFound(id)));
    }

    /// Runs `f` on the failure detector and carries out its outputs.
    pub fn liveness(&self, wakes: &mut Wakes, f: impl FnOnce(&mut Liveness, &mut Vec<LivenessOutput>)) {
        let (mut out, changing) = (Vec::new(), self.membership.changing.lock());
        self.membership.change_liveness(|liveness| f(liveness, &mut out));
        let (mut leaders, mut suspects) = (false, false);
        let (mut map, mut users) = (None, None);
        for output in out {
            match output {
                LivenessOutput::Send(to, message) => wakes.send(to, message),
                LivenessOutput::Unreachable(id) => {
                    self.membership.log_suspected(id);
                    self.membership.peer_unreachable.notify_one();
                    suspects = true;
                    leaders = true;
                    self.broadcast_to_consensus(|| ConsensusInput::Unreachable(id));
                    self.peer_lost(id);
                    // Requests sent there will not be answered in time, if ever. Their waiters are notified at once,
                    // and later requests wait for the election instead of for a paused node.
                    self.dispatch(wakes, |dispatcher, out| dispatcher.link_down(id, clock::now(), out));
                }
                LivenessOutput::Reachable(id) => {
                    self.membership.log_heard(id);
                    suspects = true;
                    self.broadcast_to_consensus(|| ConsensusInput::LinkUp(id));
                    self.peer_found(id);
                    if self.peers.is_up(id) {
                        self.dispatch(wakes, |dispatcher, out| dispatcher.link_up(id, clock::now(), out));
                    }
                }
                LivenessOutput::NewMap(new) => map = Some(new),
                LivenessOutput::NewUsers(new) => users = Some(new),
                LivenessOutput::Eligibility(id, eligibility) => {
                    self.membership.log_eligibility(id, eligibility);
                    self.broadcast_eligibility(id, eligibility);
                }
                LivenessOutput::LeadersChanged => leaders = true,
            }
        }
        if suspects {
            self.membership.publish_suspects();
        }
        // Adopting can take long, and must not hold up heartbeats.
        drop(changing);
        if let Some(map) = map {
            self.adopt_map(&map);
        }
        if let Some(users) = users {
            self.adopt_users(&users);
        }
        if leaders {
            self.leaders_changed(wakes);
        }
    }

    /// This node's leader eligibility, judged by its local state alone.
    #[must_use]
    pub fn condition(&self) -> Eligibility {
        if self.workers.iter().any(|w| w.full.load(Relaxed)) {
            Eligibility::Full
        } else if self.lifecycle.draining() {
            Eligibility::Ineligible
        } else if self.workers.iter().any(|w| w.stalled.load(Relaxed)) {
            Eligibility::Stalled
        } else if self.trials.forbid_leading() {
            Eligibility::Impaired
        } else {
            Eligibility::Eligible
        }
    }

    /// Handles an outbound link coming up.
    pub(crate) fn link_up(&self, id: NodeId) {
        let (mut wakes, _changing) = (Wakes::default(), self.membership.changing.lock());
        self.peer_found(id);
        for pause in self.gateway.pauses(clock::now()) {
            self.peers.send(id, PeerMessage::Pause(pause));
        }
        self.gateway.share_state(Some(id));
        // This must precede any request of a tracking client.
        if self.gateway.tracker.counts().clients > 0 {
            self.peers.send(id, PeerMessage::TrackingOn);
        }
        self.membership.change_liveness(|liveness| liveness.link_up(id));
        self.resume_forwarding(id, &mut wakes);
        wakes.finish(&self.peers);
        self.membership.publish_suspects();
    }

    /// Handles a broken link from or to a peer, which suggests that its process has died.
    pub(crate) fn link_down(&self, id: NodeId) {
        let (mut wakes, _changing) = (Wakes::default(), self.membership.changing.lock());
        let now = clock::now();
        self.membership.change_liveness(|liveness| liveness.link_down(id, now));
        self.broadcast_to_consensus(|| ConsensusInput::LinkDown(id));
        self.peer_lost(id);
        self.relay.invalidate_client_caches();
        self.dispatch(&mut wakes, |dispatcher, out| dispatcher.link_down(id, now, out));
        wakes.finish(&self.peers);
        self.membership.publish_suspects();
    }
}
