//! What one node contributes to `INFO` about a namespace, and how the contributions are combined.

use crate::context::{Context, Gateway};
use cluster::NamespaceId;
use command::Reply;
use node::{RouteTable, ShardHandle};
use parking_lot::Mutex;
use state::{DataStats, DatabaseStats, KeyCounters, Policy};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use stdx::NodeId;

/// Hits, misses and expired keys.
type KeyCounts = [u64; 3];

/// One node's figures for a namespace.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Report {
    pub clients: u64,
    pub blocked_clients: u64,
    /// For each local replica, its series and its counts.
    key_counts: Vec<(u64, KeyCounts)>,
    /// `None` without a readable replica.
    pub data: Option<DataReport>,
    /// In a `single` namespace of several shards: each local replica by its shard. `data` is then that of slot 0.
    shards: Vec<(u32, DataReport)>,
}

/// The data in one node's replicas.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct DataReport {
    /// The applied log index, in a namespace of one shard.
    pub applied: u64,
    pub maxmemory: u64,
    pub policy: Policy,
    /// The size that `maxmemory` limits.
    pub bytes: u64,
    pub evicted: u64,
    pub databases: Vec<DatabaseStats>,
    /// The prepared transactions, which may be acknowledged but are not in these figures.
    pub prepared: Vec<u64>,
}

impl DataReport {
    fn new(applied: u64, DataStats { budget, databases }: DataStats) -> DataReport {
        let (maxmemory, policy, evicted) = (budget.limit, budget.policy, budget.evicted);
        DataReport { applied, maxmemory, policy, bytes: budget.size(), evicted, databases, prepared: Vec::new() }
    }

    /// Adds another shard of the namespace.
    fn add(mut self, other: DataReport) -> DataReport {
        self.bytes += other.bytes;
        self.evicted += other.evicted;
        self.prepared.extend(other.prepared);
        for more in other.databases {
            let Some(sum) = self.databases.iter_mut().find(|sum| sum.db == more.db) else {
                self.databases.push(more);
                continue;
            };
            let total_ttl = |db: &DatabaseStats| u128::from(db.avg_ttl_ms) * u128::from(db.expires);
            let mean = (total_ttl(sum) + total_ttl(&more)) / u128::from((sum.expires + more.expires).max(1));
            sum.avg_ttl_ms = u64::try_from(mean).unwrap_or(u64::MAX);
            sum.keys += more.keys;
            sum.expires += more.expires;
        }
        self.databases.sort_by_key(|stats| stats.db);
        self
    }

    fn encode(&self) -> Reply {
        let databases = self.databases.iter().map(|d| numbers(&[d.db.into(), d.keys, d.expires, d.avg_ttl_ms]));
        Reply::Array(vec![
            numbers(&[self.applied, self.maxmemory, self.bytes, self.evicted]),
            Reply::bulk(self.policy.name().as_bytes()),
            Reply::Array(databases.collect()),
            numbers(&self.prepared),
        ])
    }

    fn decode(data: &Reply) -> Option<DataReport> {
        let [sizes, Reply::Bulk(policy), databases, rest @ ..] = items(data) else { return None };
        let [applied, maxmemory, bytes, evicted] = read_numbers(sizes)?;
        let database =
            |[db, keys, expires, avg_ttl_ms]: [u64; 4]| DatabaseStats { db: db as u16, keys, expires, avg_ttl_ms };
        let databases = items(databases).iter().filter_map(read_numbers).map(database).collect();
        let prepared = rest.iter().take(1).flat_map(items).filter_map(read_number).collect();
        Some(DataReport { applied, maxmemory, policy: Policy::named(policy)?, bytes, evicted, databases, prepared })
    }

    /// The namespace's data, from the replica of each shard that has applied the most. The leader applies a write before it acknowledges it.
    pub(crate) fn newest(reports: &[(NodeId, Report)]) -> Option<DataReport> {
        let mut replicas = Vec::from_iter(reports.iter().flat_map(|(_, report)| &report.shards));
        replicas.sort_by_key(|(shard, data)| (*shard, std::cmp::Reverse(data.applied)));
        replicas.dedup_by_key(|(shard, _)| *shard);
        let of_one_shard =
            || reports.iter().filter_map(|(_, report)| report.data.clone()).max_by_key(|data| data.applied);
        replicas.into_iter().map(|(_, data)| data.clone()).reduce(DataReport::add).or_else(of_one_shard)
    }
}

fn key_counters(shard: &ShardHandle) -> Option<&KeyCounters> {
    Some(&shard.local.as_ref()?.directory.accesses().counters)
}

impl Report {
    /// Reads the local replicas. In a sharded namespace, as in Redis Cluster, only the keys of the shards that are led
    /// here count.
    pub(crate) fn collect(namespace: NamespaceId, keyspace: bool, cx: Context<'_>) -> Report {
        let read = |shard: &ShardHandle| {
            let is_readable = !shard.is_quarantined() && !shard.awaits_slots() && !shard.is_restoring();
            let local = shard.local.as_ref().filter(|_| is_readable)?;
            let is_counted = shard.layout != cluster::Layout::Sharded || shard.leader() == Some(cx.gateway.node);
            // The replica goes on applying during the count. The report with the highest index wins, so this one
            // claims only the index that all its figures reflect.
            let index = local.replica.applied().index;
            let prepared = local.directory.prepared().transactions();
            let expiring = (keyspace && is_counted).then(|| cx.gateway.expiry_counts.get(shard, index, cx));
            let view = local.replica.read();
            let env = shard.env(0, 2, cx.wall, view.applied().stamp_ms);
            let stats = DataStats::read(&view, &local.directory, env, expiring.as_deref()).ok()?;
            Some(DataReport { prepared, ..DataReport::new(index, stats) })
        };
        if let Some(first) = cx.table.shards_of(namespace).next().filter(|first| first.has_transactions()) {
            let shards =
                Vec::from_iter(cx.table.shards_of(namespace).filter_map(|shard| Some((shard.id.0, read(shard)?))));
            let data = shards.first().filter(|(shard, _)| *shard == first.id.0).map(|(_, data)| data.clone());
            return Report { data, shards, ..Report::without_data(namespace, cx) };
        }
        let data = cx.table.shards_of(namespace).filter_map(|shard| read(shard)).reduce(DataReport::add);
        Report { data, ..Report::without_data(namespace, cx) }
    }

    /// The report for a script, which has read its own shard.
    pub(crate) fn for_script(namespace: NamespaceId, stats: DataStats, cx: Context<'_>) -> Report {
        let applied = cx.table.shards_of(namespace).next().map_or(0, |shard| shard.applied());
        Report { data: Some(DataReport::new(applied, stats)), ..Report::without_data(namespace, cx) }
    }

    fn without_data(namespace: NamespaceId, cx: Context<'_>) -> Report {
        let (clients, blocked) = cx.gateway.clients.count_in(namespace);
        let counts = cx.table.shards_of(namespace).filter_map(|shard| {
            let counters = key_counters(shard)?;
            // The time of the first report names a series. The shard's number sets it apart from the others.
            let fresh = cx.now.0.wrapping_add(shard.id.0.into()) | 1 << 62;
            let series = counters.series.compare_exchange(0, fresh, Relaxed, Relaxed).map_or_else(|old| old, |_| fresh);
            Some((series, [&counters.hits, &counters.misses, &counters.expired].map(|counter| counter.load(Relaxed))))
        });
        Report {
            clients: clients as u64,
            blocked_clients: blocked as u64,
            key_counts: counts.collect(),
            data: None,
            shards: Vec::new(),
        }
    }

    /// The answer to `Query::Info`: `[[clients, blocked], [[series, hits, misses, expired]…], data, [[[shard], data]…]]`. `data` is null or
    /// `[[applied, maxmemory, bytes, evicted], policy, [[db, keys, expires, avg_ttl]…], [prepared…]]`. Decoding ignores further
    /// elements, so that a later release can append some.
    pub(crate) fn encode(&self) -> Reply {
        let counts = self.key_counts.iter().map(|(series, [a, b, c])| numbers(&[*series, *a, *b, *c]));
        let data = self.data.as_ref().map_or(Reply::Null, DataReport::encode);
        let own = [numbers(&[self.clients, self.blocked_clients]), Reply::Array(counts.collect()), data];
        let shards =
            self.shards.iter().map(|(shard, data)| Reply::Array(vec![numbers(&[(*shard).into()]), data.encode()]));
        Reply::Array(own.into_iter().chain([Reply::Array(shards.collect())]).collect())
    }

    fn decode(answer: &Reply) -> Option<Report> {
        let [clients, counts, data, rest @ ..] = items(answer) else { return None };
        let [clients, blocked_clients] = read_numbers(clients)?;
        let key_counts = items(counts).iter().filter_map(read_numbers).map(|[series, a, b, c]| (series, [a, b, c]));
        let shard = |entry: &Reply| {
            let [number, data] = items(entry) else { return None };
            Some((read_numbers::<1>(number)?[0] as u32, DataReport::decode(data)?))
        };
        let shards = rest.iter().take(1).flat_map(items).filter_map(shard).collect();
        Some(Report {
            clients,
            blocked_clients,
            key_counts: key_counts.collect(),
            data: DataReport::decode(data),
            shards,
        })
    }

    /// The reports among the answers to `Query::Info`.
    pub(crate) fn decode_all(answers: Vec<(NodeId, Reply)>) -> Vec<(NodeId, Report)> {
        answers.into_iter().filter_map(|(node, answer)| Some((node, Report::decode(&answer)?))).collect()
    }
}

fn numbers(numbers: &[u64]) -> Reply {
    Reply::Array(numbers.iter().map(|n| Reply::Integer(n.cast_signed())).collect())
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn read_number(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(n) = reply { Some(n.cast_unsigned()) } else { None }
}

fn read_numbers<const N: usize>(reply: &Reply) -> Option<[u64; N]> {
    items(reply).iter().take(N).map(read_number).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// The latest counts of every replica that this node has had a report of. Those of a node that stops are kept, so that
/// the totals never fall.
#[derive(Debug, Default)]
pub(crate) struct KeyTotals(Mutex<BTreeMap<(NodeId, u64), KeyCounts>>);

impl KeyTotals {
    /// Takes new reports, and returns the totals.
    pub(super) fn update(&self, reports: &[(NodeId, Report)]) -> KeyCounts {
        let mut latest = self.0.lock();
        for (node, report) in reports {
            for (series, counts) in &report.key_counts {
                let known = latest.entry((*node, *series)).or_default();
                *known = [0, 1, 2].map(|at: usize| known[at].max(counts[at]));
            }
        }
        [0, 1, 2].map(|at: usize| latest.values().map(|counts| counts[at]).sum())
    }
}

impl Gateway {
    /// `CONFIG RESETSTAT` on this node.
    pub(crate) fn reset_stats(&self, table: &RouteTable) {
        self.stats.reset();
        for counters in table.shards.values().filter_map(|shard| key_counters(shard)) {
            for counter in [&counters.hits, &counters.misses, &counters.expired, &counters.series] {
                counter.store(0, Relaxed);
            }
        }
        self.namespaces.all().iter().for_each(|namespace| namespace.key_totals.0.lock().clear());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_survives_encoding() {
        let databases = vec![DatabaseStats { db: 3, keys: 5, expires: 2, avg_ttl_ms: 900 }];
        let data = DataReport {
            applied: 7,
            maxmemory: 8,
            policy: Policy::VolatileTtl,
            bytes: 9,
            evicted: 1,
            databases,
            prepared: vec![5],
        };
        for data in [None, Some(data)] {
            let report = Report {
                shards: Default::default(),
                clients: 4,
                blocked_clients: 2,
                key_counts: vec![(u64::MAX, [1, 2, 3])],
                data,
            };
            assert_eq!(Report::decode(&report.encode()), Some(report));
        }
    }

    #[test]
    fn totals_do_not_fall_when_a_node_stops_or_restarts() {
        let totals = KeyTotals::default();
        let report = |node, series, hits| {
            (NodeId(node), Report { key_counts: vec![(series, [hits, 0, 0])], ..Report::default() })
        };
        assert_eq!(totals.update(&[report(1, 1, 10), report(2, 1, 5)])[0], 15);
        assert_eq!(totals.update(&[report(2, 1, 6)])[0], 16, "node 1 is down");
        assert_eq!(totals.update(&[report(1, 2, 1), report(2, 1, 5)])[0], 17, "it is back, and a report is late");
    }
}
