//! The state that all connections of a node share, and the context of one command.

use crate::audit::{AuditSettings, Auditor};
use crate::metrics::{HotSpots, RequestMetrics};
use crate::redis::clients::Clients;
use crate::redis::info::ExpiryCounts;
use crate::redis::namespaces::Namespaces;
use crate::redis::observe::{LatencyEvents, Monitors, Stats};
use crate::redis::peers::PeerLinks;
use crate::redis::pubsub::Hub;
use crate::redis::settings::Settings;
use crate::redis::tracking::{PushContext, Tracker};
use access::Users;
use cluster::{Layout, NamespaceId, Publication, slot_of};
use node::{KnownUsers, MemoryBudget, RouteTable};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use stdx::{Mono, NodeId, WallMs};

/// Constant information about the process.
#[derive(Clone, Debug, Default)]
pub struct ProcessInfo {
    /// Polder's version.
    pub version: &'static str,
    /// The setting `versions.redis`.
    pub redis_version: String,
    /// The operating system, as `uname` names it.
    pub os: String,
    /// Process ID.
    pub pid: u32,
    /// 40 hexadecimal digits that differ between runs.
    pub run_id: String,
    /// Port of the namespace `default`.
    pub port: u16,
    /// Port of the sharded namespace.
    pub cluster_port: u16,
    /// Path of the configuration file; empty when there is none.
    pub config_file: String,
    /// Bytes of main memory of the machine.
    pub memory_total: u64,
    /// Signs consistency tokens. The same on every node of a cluster, and on no other.
    pub token_key: Vec<u8>,
    /// Fills a buffer with cryptographically secure random bytes, for `ACL GENPASS`. Returns false on failure.
    pub secret: Option<fn(&mut [u8]) -> bool>,
    /// The setting `sentinel_mode`.
    pub sentinel_mode: bool,
    /// The setting `cluster_replicas`.
    pub cluster_replicas: bool,
    /// The setting `auth.required`.
    pub auth_required: bool,
}

/// The resource usage of the process, which the server samples periodically.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Resident bytes of the process.
    pub resident: u64,
    /// The peak of `resident`.
    pub resident_peak: u64,
    /// Processor time in user space, in microseconds.
    pub cpu_user_us: u64,
    /// Processor time in the kernel, in microseconds.
    pub cpu_system_us: u64,
}

/// The state that all connections of this node share.
#[derive(Debug)]
pub struct Gateway {
    /// This node.
    pub node: NodeId,
    /// Constant information about the process.
    pub process: ProcessInfo,
    /// The registry of Redis connections.
    pub clients: Clients,
    /// The `CONFIG` parameters.
    pub settings: Settings,
    /// The Redis users and their ACLs.
    pub users: Arc<KnownUsers>,
    /// The memory budget for requests and replies. Unlimited until the server sets it.
    pub memory: Arc<MemoryBudget>,
    /// The queue of audit events. The server sets it up with its settings.
    pub audit: Arc<Auditor>,
    /// The counters of `INFO`.
    pub stats: Stats,
    /// Durations and errors of requests. Off until the server sets it.
    pub requests: RequestMetrics,
    /// The busiest shards and keys. Off until the server sets it.
    pub hot: HotSpots,
    /// Quotas, fair shares and usage.
    pub tenants: Arc<tenancy::Tenants>,
    /// Pub/sub subscriptions.
    pub hub: Hub,
    /// Client-side cache tracking.
    pub tracker: Tracker,
    pub(crate) namespaces: Namespaces,
    /// The number of the next etcd call.
    pub(crate) calls: AtomicU64,
    /// The samples of `LATENCY`.
    pub latency: LatencyEvents,
    /// The connections in `MONITOR` mode.
    pub monitors: Monitors,
    /// The clients that get a replication stream.
    pub external_replicas: crate::ExternalReplicas,
    /// When the process started.
    pub started: Mono,
    /// The timeout of a request.
    pub request_timeout_ms: u32,
    /// How long a request may wait for a leader to be elected.
    pub leader_wait_ms: u32,
    usage: Mutex<Usage>,
    pub(crate) peers: Arc<PeerLinks>,
    /// The latest known leader of each namespace of one shard.
    pub(crate) masters: Mutex<BTreeMap<NamespaceId, NodeId>>,
    pub(crate) expiry_counts: ExpiryCounts,
}

impl Gateway {
    /// A gateway without connections. `users` is the list that the previous process saved.
    #[must_use]
    pub fn new(
        node: NodeId,
        process: ProcessInfo,
        settings: Settings,
        users: Users,
        started: Mono,
        request_timeout_ms: u32,
        leader_wait_ms: u32,
    ) -> Gateway {
        let clients = Clients::new(settings.max_clients());
        let peers = Arc::<PeerLinks>::default();
        Gateway {
            node,
            process,
            clients,
            settings,
            users: Arc::new(KnownUsers::new(users)),
            memory: Arc::default(),
            audit: Arc::new(Auditor::new(node, AuditSettings::default())),
            stats: Stats::default(),
            requests: RequestMetrics::default(),
            hot: HotSpots::default(),
            tenants: Arc::default(),
            hub: Hub::new(peers.clone(), started),
            tracker: Tracker::default(),
            namespaces: Namespaces::default(),
            calls: AtomicU64::new(crate::etcd::FIRST_CALL),
            latency: LatencyEvents::default(),
            monitors: Monitors::default(),
            external_replicas: Default::default(),
            started,
            request_timeout_ms,
            leader_wait_ms,
            usage: Mutex::default(),
            peers,
            masters: Mutex::default(),
            expiry_counts: ExpiryCounts::default(),
        }
    }

    /// Delivers a message from any node to this node's subscribers. Returns the number of receivers.
    pub fn publish(&self, what: &Publication, now: Mono) -> usize {
        self.hub.publish(what, self.settings.push_limits(), now)
    }

    /// The context that the tracker needs to send invalidations.
    #[must_use]
    pub fn push_context(&self, now: Mono) -> PushContext<'_> {
        PushContext {
            node: self.node,
            clients: &self.clients,
            peers: &self.peers,
            limits: self.settings.push_limits(),
            now,
        }
    }

    /// Ends the subscriptions to shard channels whose slots another node leads.
    pub fn unsubscribe_moved_channels(&self, table: &RouteTable, now: Mono) {
        for (namespace, record) in &table.map.namespaces {
            if record.layout == Layout::Sharded {
                let leader = |name: &[u8]| table.holder(*namespace, slot_of(name)).and_then(|shard| shard.leader());
                let has_moved = |name: &[u8]| leader(name).is_some_and(|leader| leader != self.node);
                self.hub.unsubscribe_moved(*namespace, has_moved, self.settings.push_limits(), now);
            }
        }
    }

    /// Stores a usage sample.
    pub fn set_usage(&self, usage: Usage) {
        *self.usage.lock() = usage;
    }

    /// The latest usage sample.
    #[must_use]
    pub fn usage(&self) -> Usage {
        *self.usage.lock()
    }
}

/// The context in which a command runs.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The state that all connections share.
    pub gateway: &'a Gateway,
    /// The cluster map and the shards' leaders.
    pub table: &'a Arc<RouteTable>,
    /// The monotonic clock, read after the command arrived.
    pub now: Mono,
    /// The wall clock.
    pub wall: WallMs,
}
