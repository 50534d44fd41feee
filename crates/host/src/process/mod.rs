//! [`Node`]: the state that all threads and tasks of the process share, and the routing between them.

mod audit;
mod calls;
mod commands_in_flight;
mod health;
mod hosting;
mod inbox;
mod leader_jobs;
mod lifecycle;
mod link_history;
mod membership;
mod memory;
mod meters;
pub mod namespaces;
mod probe_meters;
mod pubsub;
mod queries;
mod reads;
mod relay;
mod replicas;
mod replies;
mod requests;
mod return_paths;
mod saver;
mod tenants;
mod time;
mod traces;
mod trials;
mod usage;
mod users;
mod version;

pub use audit::{AuditLog, PendingEvent, system_event};
pub use calls::{Call, Gathered, Json, Notice};
pub use health::{Evidence, LogSampler, NodeState};
pub use hosting::{AdminOutcome, admin_outcome};
pub use inbox::{HEADROOM_MIN_BYTES, STALL_LIMIT, Step, WorkerInbox};
pub use lifecycle::{End, Lifecycle};
pub use link_history::LinkHistory;
pub use membership::Membership;
pub(crate) use memory::spare_bytes;
pub use memory::{Memory, cache_bytes, large_write_bytes};
pub use meters::{DiskUse, ReplicationLag};
pub use queries::Calls;
pub use trials::TrialVerdict;
pub use users::users_in;

use crate::keys::NodeKeys;
use crate::link::Peers;
use crate::login_limits::LoginLimits;
use crate::mailbox::{Waiter, Wakes};
use crate::net::Transport;
use crate::tasks;
use crate::trace::{ClockReading, Tracer};
use config::Config;
use gateway::Gateway;
use namespaces::Namespaces;
use node::{ConsensusInput, Shared, StateInput, worker_of};
use protocol::peer::DirectoryStatus;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{NodeId, ShardId};
use storage::Store;

/// The state that all threads and tasks of the process share.
pub struct Node {
    /// The node's ID.
    pub id: NodeId,
    /// Its settings, as they were at the start.
    pub config: Config,
    /// TLS for its ports and links.
    pub transport: Transport,
    /// The keys for encryption at rest.
    pub keys: Arc<NodeKeys>,
    /// The route table: the cluster map and each shard's leader.
    pub shared: Arc<Shared>,
    /// The state that client connections share.
    pub gateway: Arc<Gateway>,
    /// The state of logins and quotas.
    pub admission: Admission,
    /// The audit log.
    pub audit: AuditLog,
    /// Whether the users are known.
    pub users: users::KnownUsers,
    /// Requests on their way to a shard.
    pub routing: requests::Routing,
    /// The workers' queues.
    pub workers: Vec<WorkerInbox>,
    /// The applied state of the local replicas.
    pub store: Store,
    /// The status of the local replicas.
    pub replicas: replicas::Replicas,
    /// Links to the other nodes.
    pub peers: Arc<Peers>,
    /// Liveness of the other nodes, and the adoption of cluster maps.
    pub membership: Arc<Membership>,
    /// Calls between nodes, and their handlers.
    pub calls: Arc<Calls>,
    /// What Redis clients of one node ask of all nodes.
    pub relay: relay::Relay,
    /// The memory budget.
    pub memory: Memory,
    /// Counters outside the gateway.
    pub meters: meters::Meters,
    /// What its trials of itself have found.
    pub(crate) trials: trials::Trials,
    /// Traces and slow requests.
    pub tracer: Tracer,
    /// The stage of the shutdown, and the reason for it.
    pub lifecycle: Arc<Lifecycle>,
    saver: saver::Saver,
}

/// The state of logins and quotas that is not part of the deterministic gateway.
pub struct Admission {
    /// The namespaces that requests have entered.
    pub namespaces: Namespaces,
    /// Bounds what logins cost.
    pub login_limits: LoginLimits,
    /// Charges scripts and long reads to their tenants.
    pub executions: Arc<tenants::Executions>,
    /// The sizes of the `single` namespaces of several shards.
    usage: Arc<usage::SharedUsage>,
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
        directory_status: DirectoryStatus,
        memory: Memory,
        transport: Transport,
        keys: Arc<NodeKeys>,
    ) -> Node {
        let peers = Arc::new(Peers::new(config.limits.peer_queue_bytes, memory.budget.clone()));
        let admission = Admission {
            namespaces: Namespaces::new(&gateway),
            login_limits: LoginLimits::default(),
            executions: Arc::new(tenants::Executions::new(shared.clone(), gateway.clone(), peers.clone())),
            usage: Arc::default(),
        };
        let membership = Arc::new(Membership::new(&config, &shared, &gateway));
        let node = Node {
            id: config.node,
            routing: requests::Routing::new(&config, &shared),
            replicas: replicas::Replicas::new(shared.clone(), store.clone(), directory_status),
            audit: AuditLog::new(gateway.audit.clone(), shared.clone(), membership.clone(), config.timeouts.request),
            users: users::KnownUsers::new(gateway.clone()),
            calls: Arc::new(Calls::new(shared.clone(), gateway.clone(), peers.clone(), config.raft.election_timeout)),
            relay: relay::Relay::new(shared.clone(), gateway.clone(), peers.clone(), config.raft.lease_reads),
            meters: meters::Meters::default(),
            trials: trials::Trials::default(),
            saver: saver::Saver::default(),
            tracer: Tracer::new(&config.telemetry, workers.len()),
            lifecycle: Arc::default(),
            config,
            transport,
            keys,
            shared,
            gateway,
            admission,
            membership,
            workers,
            store,
            peers,
            memory,
        };
        node.sync_peers();
        node
    }

    /// Registers the host's own handlers, and starts its tasks. Needs the runtime's context.
    pub fn start_tasks(self: &Arc<Self>) {
        self.calls.serve_call(self, &users::USERS_VERSION, async |node, _, ()| node.users.version());
        self.calls.serve_call(self, &traces::Timelines, async |node, _, query| {
            node.tracer.journal.answer(query, ClockReading::now())
        });
        self.calls.serve_notice(&self.admission.executions, tenants::Executions::receive);
        self.calls.serve_notice(&self.admission.usage, usage::SharedUsage::receive);
        self.lifecycle.spawn_essential("users", users::learn_users(self.clone()));
        self.lifecycle.spawn_essential("long-reads", reads::serve_long_reads(self.clone()));
        self.lifecycle.spawn_essential("audit-writer", audit::write_audit_log(self.clone()));
        tasks::spawn_job("audit-policy", self, audit::require_audit_log);
        tasks::spawn_job("audit-checkpoints", self, audit::log_checkpoints);
        tasks::spawn_job("saved-time", self, time::keep_time_saved);
        tasks::spawn_job("memory", self, memory::manage_memory);
        tasks::spawn_job("slow-clients", self, memory::close_slow_clients);
        tasks::spawn_job("quotas", self, tenants::govern_tenants);
        tasks::spawn_job("traces", self, traces::assemble_traces);
        tasks::spawn_job("expiry-counts", self, queries::count_expiring_keys);
        tasks::spawn_job("cluster-version", self, version::acknowledge_versions);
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

    /// Sends an input to the consensus side of every worker.
    pub fn broadcast_to_consensus(&self, input: impl Fn() -> ConsensusInput) {
        for worker in &self.workers {
            worker.consensus.send(input());
        }
    }

    /// Runs `work` as a round of its own: afterwards its connections are woken and its messages are sent.
    pub(crate) fn with_wakes(&self, work: impl FnOnce(&mut Wakes)) {
        let mut wakes = Wakes::default();
        work(&mut wakes);
        wakes.finish(&self.peers);
    }

    /// Requests that wait for a leader, a peer or a worker.
    #[must_use]
    pub fn pending(&self) -> usize {
        let workers: usize = self.workers.iter().map(|w| w.unanswered.load(Relaxed)).sum();
        workers + self.routing.dispatcher.lock().pending()
    }

    /// Whether all client connections are closed and all forwarded requests are answered.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.gateway.clients.is_empty() && self.routing.forwarded.lock().is_empty()
    }
}

/// The ID of the first forwarded request. It is random, so that a late reply to an earlier process matches no request
/// of this one.
pub fn first_request() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(()) >> 1
}
