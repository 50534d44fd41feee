//! All tenants of a node, and the periodic step that reconciles them with the other nodes.

use crate::account::{Account, Counters};
use crate::contention::{Loads, Writers};
use crate::limiter::Limiter;
use crate::probation::Probations;
use crate::refusal::{Cause, Refusal};
use crate::report::{Load, QuotaLoad, Report, TenantLoad};
use crate::usage::{Tenant, Usage};
use cluster::{ClusterMap, Feature, NamespaceId, Quota, QuotaHolder, Resource};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How often `Tenants::tick` is to be called.
pub const TICK: Duration = Duration::from_millis(100);
/// A node's report counts for this long. An idle node sends none.
const REPORT_LIFE: Duration = Duration::from_secs(1);
/// The sizes of idempotency records outlast a failover of their namespace, but not its deletion.
const RECORD_SIZES_LIFE: Duration = Duration::from_secs(60);
/// The tenants in one report: the delayed ones first, then the heaviest.
const REPORTED_TENANTS_MAX: usize = 64;
/// An account without connections is dropped after this long. Metering has taken its usage by then.
const ACCOUNT_IDLE_MAX: Duration = Duration::from_secs(300);

/// What a tick needs to know of its node.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings<'a> {
    /// The time.
    pub now: Mono,
    /// The other nodes that are believed to be alive.
    pub peers: &'a [NodeId],
    /// The longest that a small request takes when it waits for nothing but disks and network.
    pub expected_latency: Duration,
    /// How long this tick has waited for a thread. Requests wait for the same threads.
    pub lateness: Duration,
    /// The logical sizes of the shards that this node leads in namespaces whose total size is limited.
    pub sizes: &'a [(u32, u64)],
}

/// One limit of one quota, and its use on all nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaStatus {
    /// Whose quota it is.
    pub holder: QuotaHolder,
    /// What is limited.
    pub resource: Resource,
    /// The limit.
    pub limit: u64,
    /// `None` for a setting that is not used up, such as a weight.
    pub used: Option<u64>,
}

/// What this node has held back since it started.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Throttling {
    /// Requests that waited for a quota.
    pub delayed_by_quota: u64,
    /// Requests that waited for their fair share.
    pub delayed_by_fair_share: u64,
    /// Refused requests and connections.
    pub refused: u64,
    /// The tenants that are paced now.
    pub paced: Vec<Tenant>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Tenants {
    state: Mutex<State>,
    counters: Arc<Counters>,
    /// Spares scripts the lock.
    has_probations: AtomicBool,
    has_zones: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    map: Option<Arc<ClusterMap>>,
    accounts: BTreeMap<Tenant, Arc<Account>>,
    limiters: BTreeMap<QuotaHolder, Arc<Mutex<Limiter>>>,
    /// Each peer's latest report, and when it arrived.
    reports: BTreeMap<NodeId, (Mono, Report)>,
    /// The last known size of each shard. It stays while a shard has no leader.
    sizes: BTreeMap<u32, u64>,
    /// The size of each namespace's idempotency records, and when that was reported.
    records: (BTreeMap<cluster::NamespaceId, u64>, Mono),
    writers: Writers,
    probations: Probations,
    expected_latency: Duration,
    ticked: Mono,
    had_news: bool,
}

impl Tenants {
    /// The account of a user in a namespace. Connections keep it, since finding it takes the node's lock.
    pub fn account(&self, namespace: NamespaceId, user: &[u8]) -> Arc<Account> {
        let tenant = Tenant::new(namespace, user);
        let mut state = self.state.lock();
        if let Some(account) = state.accounts.get(&tenant) {
            return account.clone();
        }
        let limiters = state.holders(&tenant).map(|holder| state.limiter(holder));
        let account = Arc::new(Account::new(tenant.clone(), limiters, self.counters.clone()));
        state.refresh(&account, state.ticked);
        state.accounts.insert(tenant, account.clone());
        account
    }

    /// Puts the quotas of a map into force. Call it before a connection can enter one of its namespaces.
    pub fn adopt_map(&self, map: &Arc<ClusterMap>, now: Mono) {
        let mut state = self.state.lock();
        state.accounts.values().for_each(|account| account.pay(now));
        let mut quotas: BTreeMap<QuotaHolder, &Quota> = map.quotas.all().collect();
        quotas.keys().for_each(|holder| drop(state.limiter(holder.clone())));
        for (holder, limiter) in &state.limiters {
            limiter.lock().set_quota(quotas.remove(holder).unwrap_or(&Quota::new()), map.nodes.len().max(1), now);
        }
        state.accounts.values().for_each(|account| state.refresh(account, now));
        state.map = Some(map.clone());
        let mut zones = map.nodes.values().map(|node| (&node.region, &node.zone));
        self.has_zones.store(zones.next().is_some_and(|first| zones.any(|zone| zone != first)), Relaxed);
    }

    /// Whether the nodes are in more than one zone.
    #[inline]
    #[must_use]
    pub fn has_zones(&self) -> bool {
        self.has_zones.load(Relaxed)
    }

    /// Notes that a shard of this node has ended a user's script at the time limit.
    pub fn script_timed_out(&self, namespace: NamespaceId, user: &[u8], now: Mono) {
        let (tenant, mut state) = (Tenant::new(namespace, user), self.state.lock());
        if state.writers.beside(&tenant).is_some() {
            state.probations.begin(tenant, now);
            self.has_probations.store(true, Relaxed);
        }
    }

    /// The refusal for a script that exceeds `PROBATION_SCRIPT_TIME`, if that limit applies to this user now.
    #[must_use]
    pub fn probation(&self, namespace: NamespaceId, user: &[u8], now: Mono) -> Option<Refusal> {
        if !self.has_probations.load(Relaxed) {
            return None;
        }
        let (tenant, state) = (Tenant::new(namespace, user), self.state.lock());
        state.writers.beside(&tenant)?;
        Some(Refusal { cause: Cause::Probation, retry_after: state.probations.left(&tenant, now)? })
    }

    /// Takes another node's report.
    pub fn receive(&self, from: NodeId, report: Report, now: Mono) {
        let mut state = self.state.lock();
        state.sizes.extend(report.sizes.iter().copied());
        state.reports.insert(from, (now, report));
    }

    /// Divides the quotas anew and adjusts the paces. Returns the report for all other nodes, unless there is nothing to tell.
    pub fn tick(&self, cx: Surroundings<'_>) -> Option<Report> {
        let mut state = self.state.lock();
        state.expected_latency = cx.expected_latency;
        let elapsed = cx.now.since(std::mem::replace(&mut state.ticked, cx.now)).max(Duration::from_millis(1));
        state.sizes.extend(cx.sizes.iter().copied());
        state.prune(cx);
        self.has_probations.store(!state.probations.is_empty(), Relaxed);
        state.accounts.values().for_each(|account| account.pay(cx.now));
        let (quotas, tenants) = (state.divide_quotas(cx, elapsed), state.pace(cx, elapsed));
        state.accounts.values().for_each(|account| state.refresh(account, cx.now));
        let report = Report { quotas, tenants, sizes: cx.sizes.to_vec() };
        // One empty report withdraws the previous one.
        let has_news = report != Report::default();
        (std::mem::replace(&mut state.had_news, has_news) || has_news).then_some(report)
    }

    /// Returns what each tenant has used on this node since the last call.
    pub fn take_usage(&self) -> Vec<(Tenant, Usage)> {
        let state = self.state.lock();
        let taken =
            state.accounts.iter().map(|(tenant, account)| (tenant, std::mem::take(&mut account.books.lock().usage)));
        taken.filter(|(_, usage)| *usage != Usage::default()).map(|(tenant, usage)| (tenant.clone(), usage)).collect()
    }

    /// The last known size of each shard in a namespace whose total size is limited.
    #[must_use]
    pub fn shard_sizes(&self) -> BTreeMap<u32, u64> {
        self.state.lock().sizes.clone()
    }

    /// Notes the size of each namespace's idempotency records. They count as the namespace's storage.
    pub fn set_record_sizes(&self, sizes: BTreeMap<cluster::NamespaceId, u64>, now: Mono) {
        self.state.lock().records = (sizes, now);
    }

    /// The last known size of each namespace's idempotency records.
    #[must_use]
    pub fn record_sizes(&self) -> BTreeMap<cluster::NamespaceId, u64> {
        self.state.lock().records.0.clone()
    }

    /// The size of one namespace's idempotency records, and that of all.
    #[must_use]
    pub fn record_size(&self, namespace: cluster::NamespaceId) -> (u64, u64) {
        let sizes = &self.state.lock().records.0;
        (sizes.get(&namespace).copied().unwrap_or(0), sizes.values().sum())
    }

    /// The last known size of a namespace that has a storage quota, with its idempotency records.
    #[must_use]
    pub fn stored_bytes(&self, namespace: cluster::NamespaceId) -> u64 {
        self.state.lock().stored_in(namespace)
    }

    /// Every limit of every quota.
    #[must_use]
    pub fn quota_statuses(&self) -> Vec<QuotaStatus> {
        let state = self.state.lock();
        let mut quota_statuses = Vec::new();
        for (holder, limiter) in &state.limiters {
            let limiter = limiter.lock();
            for (resource, limit) in limiter.quota() {
                let used = if *resource == Resource::Storage { state.stored(holder) } else { limiter.used(*resource) };
                quota_statuses.push(QuotaStatus { holder: holder.clone(), resource: *resource, limit: *limit, used });
            }
        }
        quota_statuses
    }

    /// What this node has held back.
    #[must_use]
    pub fn throttling(&self) -> Throttling {
        let state = self.state.lock();
        let paced = state.accounts.iter().filter(|(_, account)| account.books.lock().pacer.is_limiting());
        Throttling {
            delayed_by_quota: self.counters.delayed_by_quota.load(Relaxed),
            delayed_by_fair_share: self.counters.delayed_by_fair_share.load(Relaxed),
            refused: self.counters.refused.load(Relaxed),
            paced: paced.map(|(tenant, _)| tenant.clone()).collect(),
        }
    }
}

impl State {
    fn refresh(&self, account: &Account, now: Mono) {
        account.refresh(self.expected_latency, self.writers.beside(account.tenant()).is_some(), now);
    }

    fn holders(&self, tenant: &Tenant) -> [QuotaHolder; 2] {
        let record = self.map.as_ref().and_then(|map| map.namespaces.get(&tenant.namespace));
        let namespace = record.map(|record| record.name.clone()).unwrap_or_default();
        [QuotaHolder::Namespace(namespace), QuotaHolder::User(tenant.user.to_string())]
    }

    fn limiter(&mut self, holder: QuotaHolder) -> Arc<Mutex<Limiter>> {
        self.limiters
            .entry(holder)
            .or_insert_with_key(|holder| Arc::new(Mutex::new(Limiter::new(holder.clone()))))
            .clone()
    }

    fn stored(&self, holder: &QuotaHolder) -> Option<u64> {
        self.map.as_ref()?.namespace(holder.parts().1).map(|(namespace, _)| self.stored_in(namespace))
    }

    /// The quota applies to each site, so the largest counts.
    fn stored_in(&self, namespace: cluster::NamespaceId) -> u64 {
        let Some(map) = &self.map else { return 0 };
        let size = |copy| map.shards_of(copy).filter_map(|(shard, _)| self.sizes.get(&shard.0)).sum::<u64>();
        let largest = map.sites(namespace).and_then(|sites| sites.attached().map(|(site, _)| size(site)).max());
        largest.unwrap_or_else(|| size(namespace)) + self.records.0.get(&map.parent_of(namespace)).unwrap_or(&0)
    }

    fn prune(&mut self, cx: Surroundings<'_>) {
        self.probations.prune(cx.now);
        if cx.now.since(self.records.1) >= RECORD_SIZES_LIFE {
            self.records.0.clear();
        }
        self.reports.retain(|node, (arrived, _)| cx.now.since(*arrived) < REPORT_LIFE && cx.peers.contains(node));
        self.accounts.retain(|_, account| {
            Arc::strong_count(account) > 1 || cx.now.since(account.books.lock().last_used) < ACCOUNT_IDLE_MAX
        });
        self.limiters.retain(|_, limiter| Arc::strong_count(limiter) > 1 || !limiter.lock().quota().is_empty());
        let Some(map) = &self.map else { return };
        let has_quota = |namespace| map.namespace_limit(namespace, Resource::Storage).is_some();
        let is_limited = |namespace| has_quota(namespace) || map.is_grown(namespace);
        self.sizes.retain(|shard, _| map.shards.get(shard).is_some_and(|record| is_limited(record.namespace)));
    }

    /// Returns this node's loads.
    fn divide_quotas(&self, cx: Surroundings<'_>, elapsed: Duration) -> Vec<(QuotaHolder, QuotaLoad)> {
        let mut reported: BTreeMap<&QuotaHolder, Vec<QuotaLoad>> = BTreeMap::new();
        for (holder, load) in self.reports.values().flat_map(|(_, report)| &report.quotas) {
            reported.entry(holder).or_default().push(*load);
        }
        let mut loads = Vec::new();
        for (holder, limiter) in &self.limiters {
            let mut limiter = limiter.lock();
            if limiter.quota().is_empty() {
                continue;
            }
            let mut others = reported.remove(holder).unwrap_or_default();
            others.resize(cx.peers.len(), QuotaLoad::default());
            let load = limiter.tick(&others, elapsed, cx.now);
            loads.extend((load != QuotaLoad::default()).then(|| (holder.clone(), load)));
        }
        loads
    }

    /// Returns this node's loads.
    fn pace(&mut self, cx: Surroundings<'_>, elapsed: Duration) -> Vec<TenantLoad> {
        let mut own = Vec::new();
        for (Tenant { namespace, user }, account) in &self.accounts {
            let load = account.books.lock().pacer.measure(elapsed, cx);
            if load != Load::default() {
                own.push(TenantLoad { namespace: *namespace, user: user.to_string(), load });
            }
        }
        let Some(map) =
            self.map.as_ref().filter(|map| map.cluster_version.allows(Feature::Tenants) && !map.quotas.fair_shares_off)
        else {
            self.accounts.values().for_each(|account| account.books.lock().pacer.release());
            self.writers = Writers::default();
            return Vec::new();
        };
        let loads = Loads::sum(map, own.iter().chain(self.reports.values().flat_map(|(_, report)| &report.tenants)));
        for (tenant, account) in &self.accounts {
            let (contention, pacer) = (loads.contention(tenant), &mut account.books.lock().pacer);
            pacer.detector.learn(!loads.can_yield, cx.expected_latency, cx.now);
            match contention {
                Some(contention) => pacer.adjust(contention, cx.now),
                None => pacer.release(),
            }
        }
        self.writers = loads.writers;
        own.sort_by(|a, b| b.load.delay.cmp(&a.load.delay).then(b.load.cores.total_cmp(&a.load.cores)));
        own.truncate(REPORTED_TENANTS_MAX);
        own
    }
}
