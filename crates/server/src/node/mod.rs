//! Shared node state and routing between threads.

pub mod alerting;
mod audit;
mod backups;
mod certificates;
mod damage;
mod diagnostics;
mod export;
mod health;
mod history;
mod hosting;
mod inbox;
mod key_trials;
mod memory;
mod meters;
mod probe_meters;
mod pubsub;
mod purging;
mod queries;
mod reads;
mod replies;
mod reports;
mod requests;
mod return_paths;
mod rewriting;
mod shared_settings;
mod shredder;
mod standby;
mod tenants;
mod time;
mod traces;
mod users;
mod version;

pub use audit::{PendingEvent, log_checkpoints, require_audit_log, system_event, write_audit_log};
pub use backups::run_backups;
pub use certificates::{RENEWAL_TOPIC, renew_certificate};
pub use diagnostics::keep_diagnostics;
pub use export::{Export, ExportError, ExportEvent};
pub use health::{Evidence, LogSampler, NodeState};
pub use history::{HistoryRange, keep_history};
pub use hosting::{AdminOutcome, admin_outcome};
pub use inbox::{HEADROOM_MIN_BYTES, STALL_LIMIT, Step, WorkerInbox};
pub use key_trials::try_master_keys;
pub use memory::{Memory, cache_bytes, large_write_bytes, manage_memory};
pub use meters::{DiskUse, ReplicationLag};
pub use purging::PURGE_TOPIC;
pub use queries::count_expiring_keys;
pub use reads::serve_long_reads;
pub use reports::{Gathered, Reporting};
pub use rewriting::finish_rewrites;
pub use shredder::shred_subjects;
pub use tenants::govern_tenants;
pub use traces::{TIMELINES_TOPIC, assemble_traces};
pub use users::{USERS_TOPIC, learn_users, users_in};
pub use version::acknowledge_versions;

use crate::admission::Namespaces;
use crate::clock;
use crate::config::Config;
use crate::datadir::SideFile;
use crate::keys::NodeKeys;
use crate::link::Peers;
use crate::login_limits::LoginLimits;
use crate::mailbox::{Waiter, Wakes};
use crate::net::Transport;
use crate::trace::Tracer;
use cluster::{Changes, Fitness, Order, Pause, PeerMessage};
use queries::Queries;
use reads::LongReads;
use requests::Forwards;

use gateway::Gateway;
use node::{ConsensusInput, Dispatcher, Liveness, LivenessOutput, Shared, StateInput, worker_of};
use parking_lot::Mutex;
use protocol::peer::Standing;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool,
    Ordering::{Acquire, Relaxed, Release},
};
use stdx::{NodeId, ShardId};
use storage::Store;
use telemetry::Histogram;
use tokio::sync::watch;

/// The state that all threads and tasks of the process share.
pub struct Node {
    /// This node's ID.
    pub id: NodeId,
    /// The configuration.
    pub config: Config,
    /// TLS for its ports and links.
    pub transport: Transport,
    /// The keys for encryption at rest.
    pub keys: Arc<NodeKeys>,
    /// The route table: the cluster map and each shard's leader.
    pub shared: Arc<Shared>,
    /// The state that client connections share.
    pub gateway: Arc<Gateway>,
    /// The workers' queues.
    pub workers: Vec<WorkerInbox>,
    /// Links to the other nodes.
    pub peers: Peers,
    /// The durations of log syncs.
    pub(crate) sync_times: Histogram,
    /// The durations of flushes of applied state to the engine.
    pub(crate) flush_times: Histogram,
    /// The other measurements that metrics and history read.
    pub(crate) meters: meters::Meters,
    /// A day of this node's metrics.
    pub(crate) history: history::History,
    /// Sources of metrics in the modules above this one, for the admin port's page.
    pub(crate) collectors: parking_lot::Mutex<Vec<std::sync::Weak<dyn telemetry::Collector>>>,
    /// Answers other nodes' requests for reports.
    pub(crate) reporter: std::sync::OnceLock<reports::Reporter>,
    /// The memory budget.
    pub memory: Memory,
    /// The request counters of admission.
    pub namespaces: Namespaces,
    /// Traces and slow requests.
    pub tracer: Tracer,
    /// Reads that run from snapshots.
    pub long_reads: LongReads,
    /// The version of the current cluster map, for tasks that follow it.
    pub map_version: watch::Sender<u64>,
    /// The namespaces whose own port cannot be listened on here, with the reason.
    pub port_errors: Mutex<Vec<String>>,
    /// Redis connections that were closed in place of an error.
    pub unavailable_closes: requests::UnavailableCloses,
    /// Its part in backup jobs.
    pub(crate) backups: backups::Backups,
    /// Its part in erasures.
    pub(crate) purging: purging::Purging,
    /// Its part in the built-in alerts.
    pub(crate) alerting: alerting::Alerting,
    saved_diagnostics: diagnostics::Saved,
    /// The peers that were logged as unreachable.
    logged_suspects: Mutex<BTreeMap<NodeId, stdx::Mono>>,
    audit_writer: audit::AuditWriter,
    dispatcher: Mutex<Dispatcher<Waiter>>,
    liveness: Mutex<Liveness>,
    queries: Queries,
    unsent_executions: tenants::Unsent,
    exports: export::Exports,
    return_paths: return_paths::ReturnPaths,
    /// The forwarded requests in flight here, by peer and client ID.
    forwarded: Mutex<BTreeMap<(NodeId, u64), Forwards>>,
    /// The peers that have tracking clients, and need to know which keys change.
    tracking_peers: Mutex<BTreeSet<NodeId>>,
    pub(crate) quarantined: Mutex<BTreeMap<ShardId, String>>,
    /// The differences that the last consistency check found, by shard.
    differences: Mutex<BTreeMap<ShardId, String>>,
    /// New local replicas that wait for a snapshot.
    pub(crate) arriving: Mutex<BTreeSet<ShardId>>,
    /// Held while a cluster map is adopted.
    pub(crate) adopting: Mutex<()>,
    pub(crate) store: Store,
    /// The constant part of the data-directory status.
    standing: Standing,
    engine_damage: Mutex<Option<String>>,
    /// When damage was last found.
    damaged_at: Mutex<Option<stdx::Mono>>,
    draining: AtomicBool,
    refusing: AtomicBool,
    stopping: AtomicBool,
    end: Mutex<Option<End>>,
    stop: tokio::sync::Notify,
    /// Set once this node has a user list of the cluster. The Redis ports accept no client before that.
    pub(crate) knows_users: watch::Sender<bool>,
    /// Bounds what logins cost.
    pub(crate) login_limits: LoginLimits,
    /// Held while users are saved.
    saving_users: Mutex<()>,
    /// Notified when a peer becomes unreachable. This node may be the one that is cut off, and miss changes.
    pub(crate) peer_unreachable: tokio::sync::Notify,
}

/// Why a node stops by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// A fatal error. Nothing in memory may be assumed to be durable.
    Failed(String),
    /// The engine is damaged. The node restarts with an empty one.
    EngineDamaged,
    /// The node was removed from the cluster.
    Removed,
    /// Peers reject this process's identity, for this reason.
    Refused(String),
}

impl Node {
    /// Assembles a node from its parts.
    #[must_use]
    pub fn new(
        config: Config,
        shared: Arc<Shared>,
        gateway: Arc<Gateway>,
        workers: Vec<WorkerInbox>,
        store: Store,
        standing: Standing,
        memory: Memory,
        transport: Transport,
        keys: Arc<NodeKeys>,
    ) -> Node {
        // A peer is suspected after an election timeout without a heartbeat.
        let mut liveness = Liveness::new(shared.clone(), gateway.users.clone(), [], config.raft.election_timeout);
        clock::publish(liveness.compare_clocks(clock::now(), clock::machine_offset()));
        let peers = Peers::new(config.limits.peer_queue_bytes, memory.budget.clone());
        crate::logging::journal::restore(diagnostics::load(SideFile::EVENTS, &config, &*keys));
        transport.restore_client_certificates(diagnostics::load(SideFile::CLIENTS, &config, &*keys));
        let differences: Vec<(u32, String)> = diagnostics::load(SideFile::DIFFERENCES, &config, &*keys);
        let node = Node {
            alerting: alerting::Alerting::new(&config, diagnostics::load(SideFile::ALERTS, &config, &*keys)),
            saved_diagnostics: diagnostics::Saved::default(),
            logged_suspects: Mutex::default(),
            id: config.node,
            namespaces: Namespaces::new(&gateway),
            memory,
            transport,
            keys,
            tracer: Tracer::new(&config.telemetry, workers.len()),
            long_reads: LongReads::new(config.limits.memory.total_bytes),
            map_version: watch::Sender::new(shared.table().map.version),
            unavailable_closes: requests::UnavailableCloses::default(),
            dispatcher: Mutex::new(Dispatcher::new(shared.clone(), config.timeouts.leader_wait, first_request())),
            liveness: Mutex::new(liveness),
            queries: Queries::new(first_request()),
            unsent_executions: tenants::Unsent::default(),
            exports: export::Exports::default(),
            config,
            shared,
            gateway,
            workers,
            peers,
            backups: backups::Backups::new(first_request()),
            audit_writer: audit::AuditWriter::default(),
            purging: purging::Purging::default(),
            sync_times: Histogram::default(),
            flush_times: Histogram::default(),
            meters: meters::Meters::default(),
            history: history::History::default(),
            collectors: Default::default(),
            reporter: Default::default(),
            port_errors: Mutex::default(),
            forwarded: Mutex::default(),
            tracking_peers: Mutex::default(),
            quarantined: Mutex::default(),
            differences: Mutex::new(differences.into_iter().map(|(shard, how)| (ShardId(shard), how)).collect()),
            arriving: Mutex::default(),
            adopting: Mutex::default(),
            store,
            standing,
            engine_damage: Mutex::default(),
            damaged_at: Mutex::default(),
            draining: AtomicBool::new(false),
            refusing: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            end: Mutex::default(),
            stop: tokio::sync::Notify::new(),
            knows_users: watch::Sender::new(false),
            login_limits: LoginLimits::default(),
            saving_users: Mutex::default(),
            return_paths: Default::default(),
            peer_unreachable: tokio::sync::Notify::new(),
        };
        node.sync_peers();
        node
    }

    /// Makes the other nodes of the cluster map the peers of the links and the failure detector.
    pub fn sync_peers(&self) {
        let others = self.others();
        let gone = self.liveness.lock().meet(&others, clock::now());
        // A later node with the same ID must not inherit a removed node's status.
        gone.iter().for_each(|id| self.broadcast_fitness(*id, Fitness::Fit));
        gone.iter().for_each(|id| self.set_tracking_peer(*id, false));
        self.peers.set_peers(&others);
    }

    /// The other nodes of the cluster.
    #[must_use]
    pub fn others(&self) -> BTreeSet<NodeId> {
        self.shared.table().map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != self.id).collect()
    }

    /// Updates this node's record in the cluster map, if its advertised addresses have changed.
    pub fn correct_addresses(&self, wakes: &mut Wakes) {
        let map = &self.shared.table().map;
        let record = &map.storable(&self.config.advertise);
        let Some(known) = map.nodes.get(&self.id.0).filter(|known| *known != record) else { return };
        let admit = Order::Admit { node: self.id.0, record: record.clone() };
        self.send_admin_command(&admit, wakes);
        // Peers dial the old address, so this node learns of no leader. Its own messages still arrive, so ask all of
        // them.
        if known.peer != record.peer {
            for peer in self.others() {
                let (id, request) =
                    (self.dispatcher.lock().draw_id(), self.gateway.control(ShardId::SYSTEM, admit.clone().into()));
                wakes.send(peer, PeerMessage::Forward { id, request });
            }
        }
    }

    /// The queues of the worker that owns a shard. A gateway has no workers.
    #[must_use]
    pub fn worker(&self, shard: ShardId) -> Option<&WorkerInbox> {
        self.workers.get(worker_of(shard, self.workers.len()))
    }

    /// Sends an input to the state side of a shard's worker, if this node has workers.
    pub fn send_to_state(&self, shard: ShardId, input: StateInput<Waiter>) {
        if let Some(worker) = self.worker(shard) {
            worker.state.send(input);
        }
    }

    /// Sends an input to the consensus side of a shard's worker, if this node has workers.
    pub fn send_to_consensus(&self, shard: ShardId, input: ConsensusInput) {
        if let Some(worker) = self.worker(shard) {
            worker.consensus.send(input);
        }
    }

    /// Sends a local `CLIENT PAUSE` or `UNPAUSE` to all other nodes.
    pub fn broadcast_pause(&self, pause: Pause) {
        let Pause { namespace, everything, left_ms, .. } = pause;
        tracing::info!(
            event = "client-pause",
            namespace,
            everything,
            left_ms,
            "clients of all nodes are paused or resumed"
        );
        self.peers.send_to_all(&PeerMessage::Pause(pause));
    }

    /// Applies a `CLIENT PAUSE` or `UNPAUSE` from another node.
    pub fn adopt_pause(&self, pause: Pause) {
        if self.gateway.adopt_pause(pause, &self.shared.table().map, clock::now()) {
            tracing::info!(left_ms = pause.left_ms, "another node has paused or resumed clients");
        }
    }

    /// Invalidates keys that changed on a shard led here. Tracking peers get the keys after this round's replies.
    pub fn changed(&self, changes: &Changes, wakes: &mut Wakes) {
        self.gateway.tracker.changed(changes, self.gateway.push_context(clock::now()));
        let tracking_peers = self.tracking_peers.lock();
        for id in &*tracking_peers {
            wakes.send(*id, PeerMessage::Changed(changes.clone()));
        }
        if tracking_peers.is_empty() {
            self.gateway.tracker.if_idle(|| self.set_heard(false));
        }
    }

    /// Invalidates keys that changed on a peer. If no local client is tracking, the peer is told to stop sending them;
    /// the `Listen` of a client that starts later follows that message.
    pub fn peer_keys_changed(&self, from: NodeId, changes: &Changes) {
        self.gateway.tracker.changed(changes, self.gateway.push_context(clock::now()));
        self.gateway.tracker.if_idle(|| self.peers.send(from, PeerMessage::Deaf));
    }

    /// Records whether a peer has tracking clients.
    pub fn set_tracking_peer(&self, id: NodeId, is_tracking: bool) {
        let mut tracking_peers = self.tracking_peers.lock();
        if !is_tracking {
            tracking_peers.remove(&id);
            return;
        }
        tracking_peers.insert(id);
        drop(tracking_peers);
        self.set_heard(true);
    }

    fn set_heard(&self, heard: bool) {
        self.shared.table().shards.values().for_each(|shard| shard.set_heard(heard));
    }

    /// Tells all tracking clients to flush their caches, because this node may have missed changes.
    pub fn invalidate_client_caches(&self) {
        self.gateway.tracker.invalidate_all(self.gateway.push_context(clock::now()));
    }

    /// Reacts to a shard's leader becoming known or being lost.
    pub fn leaders_changed(&self, wakes: &mut Wakes) {
        self.invalidate_client_caches();
        self.gateway.unsubscribe_moved_channels(&self.shared.table(), clock::now());
        self.gateway.announce_masters(&self.shared.table(), clock::now());
        self.dispatch(wakes, |dispatcher, out| dispatcher.leaders_changed(clock::now(), out));
    }

    /// Abandons the requests of an unreachable peer, so that no blocking command consumes data that it cannot deliver.
    fn peer_lost(&self, id: NodeId) {
        self.forwards_abandoned(id, 0..=u64::MAX);
        self.queries.abandon(id);
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerLost(id)));
    }

    fn peer_found(&self, id: NodeId) {
        self.workers.iter().for_each(|w| w.state.send(StateInput::PeerFound(id)));
    }

    /// Runs `f` on the failure detector and carries out its outputs.
    pub fn liveness(&self, wakes: &mut Wakes, f: impl FnOnce(&mut Liveness, &mut Vec<LivenessOutput>)) {
        let mut out = Vec::new();
        f(&mut self.liveness.lock(), &mut out);
        let mut leaders = false;
        let mut suspects = false;
        for output in out {
            match output {
                LivenessOutput::Send(to, message) => wakes.send(to, message),
                LivenessOutput::Silent(id) => {
                    self.log_suspected(id);
                    self.peer_unreachable.notify_one();
                    suspects = true;
                    leaders = true;
                    self.broadcast_to_consensus(|| ConsensusInput::Silent(id));
                    self.peer_lost(id);
                    // Requests sent there will not be answered in time, if ever. Their waiters are notified at once,
                    // and later requests wait for the election instead of for a paused node.
                    self.dispatch(wakes, |dispatcher, out| dispatcher.link_down(id, clock::now(), out));
                }
                LivenessOutput::Heard(id) => {
                    self.log_heard(id);
                    suspects = true;
                    self.broadcast_to_consensus(|| ConsensusInput::LinkUp(id));
                    self.peer_found(id);
                    if self.peers.is_up(id) {
                        self.dispatch(wakes, |dispatcher, out| dispatcher.link_up(id, clock::now(), out));
                    }
                }
                LivenessOutput::NewMap(map) => self.adopt_map(&map),
                LivenessOutput::NewUsers(users) => self.adopt_users(&users),
                LivenessOutput::Fitness(id, fitness) => {
                    self.log_fitness(id, fitness);
                    self.broadcast_fitness(id, fitness);
                }
                LivenessOutput::LeadersChanged => leaders = true,
            }
        }
        if suspects {
            self.publish_suspects();
        }
        if leaders {
            self.leaders_changed(wakes);
        }
    }

    /// This node's leader eligibility, judged by its local state alone.
    #[must_use]
    pub fn condition(&self) -> Fitness {
        if self.workers.iter().any(|w| w.full.load(Relaxed)) {
            Fitness::Full
        } else if self.draining() {
            Fitness::Unfit
        } else if self.workers.iter().any(|w| w.stalled.load(Relaxed)) {
            Fitness::Stalled
        } else {
            Fitness::Fit
        }
    }

    /// Tells every worker whether a node, possibly this one, can lead.
    pub fn broadcast_fitness(&self, id: NodeId, fitness: Fitness) {
        self.broadcast_to_consensus(|| ConsensusInput::Fitness(id, fitness));
        self.workers.iter().for_each(|w| w.state.send(StateInput::Fitness(id, fitness)));
    }

    /// Whether the failure detector considers a node alive.
    #[must_use]
    pub fn alive(&self, id: NodeId) -> bool {
        self.liveness.lock().alive(id)
    }

    fn publish_suspects(&self) {
        let mut suspects = self.others();
        let liveness = self.liveness.lock();
        suspects.retain(|id| !liveness.alive(*id));
        drop(liveness);
        self.gateway.set_suspects(suspects);
    }

    /// Handles an outbound link coming up.
    pub fn link_up(&self, id: NodeId) {
        let mut wakes = Wakes::default();
        self.peer_found(id);
        for pause in self.gateway.pauses(clock::now()) {
            self.peers.send(id, PeerMessage::Pause(pause));
        }
        self.gateway.share_state(Some(id));
        // This must precede any request of a tracking client.
        if self.gateway.tracker.counts().clients > 0 {
            self.peers.send(id, PeerMessage::Listen);
        }
        self.liveness(&mut wakes, |liveness, _| liveness.link_up(id));
        self.resume_forwarding(id, &mut wakes);
        wakes.finish(&self.peers);
        self.publish_suspects();
    }

    /// Handles a broken link from or to a peer, which suggests that its process has died.
    pub fn link_down(&self, id: NodeId) {
        let mut wakes = Wakes::default();
        let now = clock::now();
        self.liveness(&mut wakes, |liveness, _| liveness.link_down(id, now));
        self.broadcast_to_consensus(|| ConsensusInput::LinkDown(id));
        self.peer_lost(id);
        self.invalidate_client_caches();
        self.dispatch(&mut wakes, |dispatcher, out| dispatcher.link_down(id, now, out));
        wakes.finish(&self.peers);
        self.publish_suspects();
    }

    /// Sends an input to the consensus side of every worker.
    pub fn broadcast_to_consensus(&self, input: impl Fn() -> ConsensusInput) {
        for worker in &self.workers {
            worker.consensus.send(input());
        }
    }

    /// The data-directory status that this node reports in handshakes.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let whole = self.quarantined.lock().is_empty()
            && self.arriving.lock().is_empty()
            && self.engine_damage.lock().is_none();
        let level = self.shared.table().map.required().max(self.standing.level);
        Standing { whole, level, ..self.standing.clone() }
    }

    /// Whether the node is being shut down.
    #[must_use]
    pub fn draining(&self) -> bool {
        self.draining.load(Acquire)
    }

    /// Begins the shutdown.
    pub fn begin_drain(&self) {
        self.draining.store(true, Release);
    }

    /// Whether new requests are refused because of a shutdown.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.refusing.load(Acquire)
    }

    /// Starts refusing new requests from clients and peers. Those in flight are completed.
    pub fn begin_refusing(&self) {
        self.refusing.store(true, Release);
        self.gateway.clients.drain_all();
    }

    /// Whether the threads are being stopped.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Acquire)
    }

    /// Tells background work to stop.
    pub fn begin_stop(&self) {
        self.stopping.store(true, Release);
    }

    /// Requests that wait for a leader, a peer or a worker.
    #[must_use]
    pub fn pending(&self) -> usize {
        let workers: usize = self.workers.iter().map(|w| w.unanswered.load(Relaxed)).sum();
        workers + self.dispatcher.lock().pending()
    }

    /// Whether all client connections are closed and all forwarded requests are answered.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.gateway.clients.is_empty() && self.forwarded.lock().is_empty()
    }

    /// The number of shards that this node leads.
    #[must_use]
    pub fn leading(&self) -> usize {
        self.shared.table().shards.values().filter(|s| s.leader() == Some(self.id)).count()
    }

    /// Stops the process with a failure exit code.
    pub fn fail(&self, why: String) {
        tracing::error!(event = "node-failed", why, "this node is stopping");
        self.end(End::Failed(why));
    }

    /// Stops the node. The first reason is kept.
    pub fn end(&self, why: End) {
        self.end.lock().get_or_insert(why);
        self.stop.notify_one();
    }

    /// Completes when the node stops by itself.
    pub async fn ended(&self) -> End {
        loop {
            if let Some(why) = self.end.lock().clone() {
                return why;
            }
            self.stop.notified().await;
        }
    }
}

/// The ID of the first forwarded request. It is random, so that a late reply to an earlier process matches no request
/// of this one.
fn first_request() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(()) >> 1
}
