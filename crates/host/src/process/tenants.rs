//! Drives this node's `tenancy::Tenants`: its ticks, its messages, and the quotas that shards and caches enforce.

use crate::link::Peers;
use crate::{Node, Notice, clock, tasks};
use cluster::{Feature, NamespaceId, PeerMessage, QuotaHolder, Resource};
use gateway::Gateway;
use node::{Execution, RouteTable, Shared};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::CacheShare;
use tenancy::{Message, QuotaStatus, Spent, Surroundings, TICK};

/// The latency that threads and timers may add to a request on an idle node.
const SCHEDULING: Duration = Duration::from_millis(2);
/// How fast the lowest known sync time and round trip may rise, per tick. They double in 10 s.
const BASELINE_GROWTH: f64 = 1.007;
/// Execution times for a peer's clients are sent once they add up to this, and otherwise with the next tick.
const SEND_AT_NS: u64 = 1_000_000;
/// A quota is logged when its use reaches the first percentage, and again only after it has fallen below the second.
const WARNING_PERCENT: (u64, u64) = (80, 70);

/// Charges execution times to tenants, and exchanges them and the reports of usage with the other nodes.
pub struct Executions {
    shared: Arc<Shared>,
    gateway: Arc<Gateway>,
    peers: Arc<Peers>,
    /// Execution times that are still to be sent, by the node of their clients.
    unsent: Mutex<BTreeMap<NodeId, Vec<Spent>>>,
}

/// What the task keeps between ticks.
#[derive(Default)]
struct Ticker {
    /// The recent minimum of the slowest node's sync time, and of the longest round trip.
    baselines: [Option<Duration>; 2],
    warned: BTreeSet<(QuotaHolder, Resource)>,
    cache_shares: BTreeMap<u32, CacheShare>,
}

/// Runs a tick every `TICK`.
pub async fn govern_tenants(node: Arc<Node>) {
    let mut ticker = Ticker::default();
    loop {
        let due = clock::now() + TICK;
        tokio::time::sleep(TICK).await;
        // A woken request waits behind the other tasks, and so does this one after it has yielded.
        tokio::task::yield_now().await;
        ticker.tick(&node, due);
    }
}

fn led_sizes(node: &Node, table: &RouteTable) -> Vec<(u32, u64)> {
    let led = table.shards.values().filter(|shard| shard.leader() == Some(node.id) && shard.reports_size());
    led.filter(|shard| !shard.extent().forming).filter_map(|shard| Some((shard.id.0, shard.logical_bytes()?))).collect()
}

/// Tells each shard with a storage quota, or in a grown namespace, how much the others hold.
fn share_storage(node: &Node, table: &RouteTable) {
    let sizes = node.gateway.tenants.shard_sizes();
    let limited =
        || table.shards.values().filter(|shard| shard.storage_quota.limit().is_some() || shard.has_transactions());
    let size = |shard: u32| sizes.get(&shard).copied().unwrap_or(0);
    let (records, mut totals) = (node.gateway.tenants.record_sizes(), BTreeMap::<NamespaceId, u64>::new());
    limited().for_each(|shard| *totals.entry(shard.namespace).or_default() += size(shard.id.0));
    for shard in limited() {
        let others = shard.storage_quota.others().filter(|_| shard.has_transactions()).map(|others| others.bytes);
        let others = others.unwrap_or_else(|| totals[&shard.namespace] - size(shard.id.0));
        let records = records.get(&table.map.parent_of(shard.namespace)).copied().unwrap_or(0);
        shard.storage_quota.set_elsewhere(others + records);
    }
}

impl Ticker {
    /// Not inlined, so that profiles show its cost.
    #[inline(never)]
    fn tick(&mut self, node: &Arc<Node>, due: Mono) {
        let (table, now) = (node.shared.table(), clock::now());
        let peers: Vec<NodeId> =
            node.membership.others().into_iter().filter(|peer| node.gateway.alive(*peer)).collect();
        let (expected_latency, sizes) = (self.expected_latency(node, &peers, now), led_sizes(node, &table));
        let cx = Surroundings { now, peers: &peers, expected_latency, lateness: now.since(due), sizes: &sizes };
        let executions = &node.admission.executions;
        if let Some(report) = node.gateway.tenants.tick(cx) {
            executions.send(None, &Message::Report(report));
        }
        let unsent = std::mem::take(&mut *executions.unsent.lock());
        unsent.into_iter().for_each(|(peer, spent)| executions.send(Some(peer), &Message::Spent(spent)));
        node.admission.usage.exchange(node, &table);
        share_storage(node, &table);
        self.warn(node, &table);
        self.share_cache(node, &table);
    }

    /// A forwarded write takes two round trips and up to two syncs. Twice that is allowed.
    fn expected_latency(&mut self, node: &Node, peers: &[NodeId], now: Mono) -> Duration {
        let healths: Vec<_> = peers.iter().chain([&node.id]).map(|id| node.membership.health(*id, now)).collect();
        let sync =
            healths.iter().filter_map(|health| health.health_sample.as_ref()?.sync_us).max().map(Duration::from_micros);
        let round_trip = healths.iter().filter_map(|health| health.round_trip).max();
        for (baseline, current) in self.baselines.iter_mut().zip([sync, round_trip]) {
            let grown = baseline.map(|baseline| baseline.mul_f64(BASELINE_GROWTH) + Duration::from_micros(1));
            *baseline = current.map(|current| grown.unwrap_or(current).min(current)).or(*baseline);
        }
        SCHEDULING + 4 * self.baselines.iter().flatten().sum::<Duration>()
    }

    /// One node logs for the cluster.
    fn warn(&mut self, node: &Node, table: &RouteTable) {
        let leads = node.membership.runs_jobs_of(stdx::ShardId::SYSTEM);
        let statuses =
            if leads && !table.map.quotas.is_default() { node.gateway.tenants.quota_statuses() } else { Vec::new() };
        let before = std::mem::take(&mut self.warned);
        for QuotaStatus { holder, resource, limit, used } in statuses {
            let (used, key) = (used.unwrap_or(0), (holder, resource));
            let (was_warned, percent) = (before.contains(&key), used.saturating_mul(100) / limit);
            if !was_warned && percent >= WARNING_PERCENT.0 {
                let (holder, resource) = (key.0.to_string(), resource.name());
                tracing::warn!(
                    event = "quota-nearly-reached",
                    holder,
                    resource,
                    used,
                    limit,
                    "a quota is nearly used up"
                );
            }
            if percent >= if was_warned { WARNING_PERCENT.1 } else { WARNING_PERCENT.0 } {
                self.warned.insert(key);
            }
        }
    }

    fn share_cache(&mut self, node: &Arc<Node>, table: &RouteTable) {
        let shares = cache_shares(table);
        if shares != self.cache_shares {
            self.cache_shares = shares;
            // Evicting takes a while. The task reads the latest map, so the order of two such tasks does not matter.
            let node = node.clone();
            let evict = move || {
                let _no_newer_map = node.membership.adopting.lock();
                node.store.set_cache_shares(&cache_shares(&node.shared.table()));
            };
            tasks::spawn("cache-shares", tasks::blocking(evict));
        }
    }
}

fn cache_shares(table: &RouteTable) -> BTreeMap<NamespaceId, CacheShare> {
    let share = |(name, quota): (&String, &cluster::Quota)| {
        let (percent, (namespace, _)) = (*quota.get(&Resource::Cache)?, table.map.namespace(name)?);
        let local = table
            .shards
            .values()
            .filter(|shard| table.map.parent_of(shard.namespace) == namespace && shard.local.is_some());
        let shards: Vec<_> = local.map(|shard| shard.id).collect();
        (!shards.is_empty()).then_some((namespace, CacheShare { percent, shards }))
    };
    table.map.quotas.namespaces.iter().filter_map(share).collect()
}

impl Executions {
    pub(super) fn new(shared: Arc<Shared>, gateway: Arc<Gateway>, peers: Arc<Peers>) -> Executions {
        Executions { shared, gateway, peers, unsent: Mutex::default() }
    }

    /// Charges the time of a script or long read to its client's tenant, on whichever node that is connected.
    pub(crate) fn charge(&self, Execution { session, is_script, time }: Execution) {
        let spent = Spent { client: session.client, is_script, nanos: u64::try_from(time.as_nanos()).unwrap_or(0) };
        if session.node == self.shared.node {
            return self.charge_client(spent);
        }
        let mut unsent = self.unsent.lock();
        let of_peer = unsent.entry(session.node).or_default();
        of_peer.push(spent);
        if of_peer.iter().map(|spent| spent.nanos).sum::<u64>() >= SEND_AT_NS {
            let message = Message::Spent(std::mem::take(of_peer));
            unsent.remove(&session.node);
            drop(unsent);
            self.send(Some(session.node), &message);
        }
    }

    fn charge_client(&self, spent: Spent) {
        if let Some(account) = self.gateway.clients.get(spent.client).and_then(|client| client.account()) {
            account.record_spent(spent, clock::now());
        }
    }

    /// Takes a peer's message.
    pub(super) fn receive(self: &Arc<Self>, from: NodeId, message: Message) {
        match message {
            Message::Report(report) => self.gateway.tenants.receive(from, report, clock::now()),
            Message::Spent(all) => all.into_iter().for_each(|spent| self.charge_client(spent)),
        }
    }

    /// Sends a message to one peer, or to all.
    fn send(&self, to: Option<NodeId>, message: &Message) {
        if !self.shared.table().map.cluster_version.allows(Feature::Tenants) {
            return;
        }
        let message = message.to_peer_message();
        match to {
            Some(peer) => self.peers.send(peer, message),
            None => self.peers.send_to_all(&message),
        }
    }
}

impl Notice for Message {
    fn to_peer_message(&self) -> PeerMessage {
        Message::to_peer_message(self)
    }

    fn from_peer_message(message: &PeerMessage) -> Option<Message> {
        Message::from_peer_message(message)
    }
}
