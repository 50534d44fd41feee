//! Rightsizing advice: pure rules over what was measured. Each piece carries its evidence and, where there is a price, its saving.

use crate::prices::MONTH_SECONDS;
use crate::{Money, Period, PriceSheet, Resource, Usage, UsageRecord};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use stdx::{Size, show_span};

/// The share of its CPU that each remaining node may use at the observed peak.
const CPU_TARGET: f64 = 0.6;
/// The share of its disk that each remaining node may fill.
const DISK_TARGET: f64 = 0.7;
/// A prefix is large from this share of its namespace on.
const LARGE_PREFIX_SHARE: f64 = 0.5;
/// A prefix never expires if this share of its sampled keys has no expiry.
const PERSISTENT_SHARE: f64 = 0.9;
/// Fewer sampled keys of a prefix say too little.
const SAMPLES_MIN: u64 = 10;

/// What a piece of advice is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AdviceKind {
    /// Fewer nodes would carry the load.
    TooManyNodes,
    /// A namespace had no request.
    IdleNamespace,
    /// The keys of a prefix have no expiry.
    NeverExpiringPrefix,
    /// One prefix holds most of a namespace.
    LargePrefix,
    /// A namespace sends much between zones.
    ZoneTraffic,
}

/// One way to spend less.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Advice {
    /// What it is about.
    pub kind: AdviceKind,
    /// The namespace, unless it is about the cluster.
    pub namespace: Option<String>,
    /// What was measured.
    pub evidence: String,
    /// What to do.
    pub action: String,
    /// The most that it saves in a month. Null if the resource has no price.
    pub monthly_saving: Option<Money>,
}

/// The hourly records of a window, summed by namespace.
pub struct Activity {
    hours_ms: Range<u64>,
    window_seconds: u32,
    namespaces: BTreeMap<String, (Usage, Vec<bool>)>,
}

impl Activity {
    /// A window that ends now. It is extended back to the start of an hour.
    #[must_use]
    pub fn new(now_ms: u64, window_seconds: u32) -> Activity {
        let start_ms = Period::Hour.start_ms(now_ms.saturating_sub(u64::from(window_seconds) * 1000));
        Activity { hours_ms: start_ms..now_ms + 1, window_seconds, namespaces: BTreeMap::new() }
    }

    /// The starts of the records that it needs.
    #[must_use]
    pub fn hours_ms(&self) -> Range<u64> {
        self.hours_ms.clone()
    }

    /// Adds an hourly record.
    pub fn add(&mut self, record: UsageRecord) {
        let hour = |time_ms: u64| (time_ms.saturating_sub(self.hours_ms.start) / Period::Hour.ms()) as usize;
        let fresh = || (Usage::default(), vec![false; hour(self.hours_ms.end - 1) + 1]);
        let (usage, is_metered) = self.namespaces.entry(record.account.namespace).or_insert_with(fresh);
        *usage += record.usage;
        if let Some(is_metered) = is_metered.get_mut(hour(record.start_ms)) {
            *is_metered = true;
        }
    }
}

/// Everything that advice is drawn from.
pub struct Evidence<'a> {
    /// The usage in the window.
    pub activity: Activity,
    /// The namespaces that exist.
    pub namespaces: Vec<NamespaceFacts>,
    /// `None` unless every node has reported enough history.
    pub nodes: Option<NodeFacts>,
    /// The current prices.
    pub prices: Option<&'a PriceSheet>,
    /// Smaller prefixes, and less traffic between zones in a month, are not worth advice.
    pub bytes_min: u64,
}

/// A namespace as it is now.
#[derive(Clone, Debug, Default)]
pub struct NamespaceFacts {
    /// Its name.
    pub name: String,
    /// Whether it can be deleted, and all its use is metered.
    pub may_be_idle: bool,
    /// The size of all its replicas.
    pub stored_bytes: u64,
    /// The prefixes in a random sample of its keys.
    pub prefixes: Vec<PrefixFacts>,
}

/// The sampled keys that begin alike.
#[derive(Clone, Debug, Default)]
pub struct PrefixFacts {
    /// How advice names them.
    pub label: String,
    /// Their estimated share of the namespace's bytes.
    pub share: f64,
    /// Their number in the sample.
    pub sampled: u64,
    /// Those without an expiry.
    pub persistent: u64,
}

/// The nodes that hold data, which are taken to be alike.
#[derive(Clone, Copy, Debug)]
pub struct NodeFacts {
    /// Their number.
    pub count: usize,
    /// The fewest that replication factors, zones and regions allow.
    pub count_min: usize,
    /// The cores of the smallest.
    pub cores: f64,
    /// The sum of each one's highest CPU use, in cores.
    pub peak_cores: f64,
    /// The space that the smallest has for data.
    pub disk_bytes: u64,
    /// The sum of each one's largest data directory.
    pub used_bytes: u64,
    /// How far their history reaches back.
    pub observed_seconds: u64,
}

/// The advice that the evidence supports, largest saving first.
#[must_use]
pub fn advise(evidence: &Evidence<'_>) -> Vec<Advice> {
    let mut all = Vec::from_iter(evidence.too_many_nodes());
    for namespace in &evidence.namespaces {
        match evidence.idle(namespace) {
            Some(idle) => all.push(idle),
            None => all.extend(namespace.prefixes.iter().filter_map(|prefix| evidence.prefix(namespace, prefix))),
        }
        all.extend(evidence.zone_traffic(namespace));
    }
    all.sort_by_key(|advice| (Reverse(advice.monthly_saving), advice.kind));
    all
}

impl Evidence<'_> {
    fn too_many_nodes(&self) -> Option<Advice> {
        let nodes = self.nodes?;
        let for_cpu = nodes.peak_cores / (nodes.cores * CPU_TARGET);
        let for_disk = nodes.used_bytes as f64 / (nodes.disk_bytes as f64 * DISK_TARGET);
        let needed = nodes.count_min.max(for_cpu.max(for_disk).ceil() as usize);
        let spare = nodes.count.checked_sub(needed).filter(|spare| *spare > 0)?;
        Some(Advice {
            kind: AdviceKind::TooManyNodes,
            namespace: None,
            evidence: format!(
                "In the last {}, {} nodes together used at most {:.2} cores and {} of disk. Each has {} cores and {}.",
                show_span(Duration::from_secs(nodes.observed_seconds)),
                nodes.count,
                nodes.peak_cores,
                Size(nodes.used_bytes),
                nodes.cores,
                Size(nodes.disk_bytes),
            ),
            action: format!(
                "Keep {needed} nodes, and remove {spare} with `polder node drain`. Fewer nodes cache less, so watch the latency."
            ),
            monthly_saving: self.charge(Resource::Node, spare as u64),
        })
    }

    fn idle(&self, namespace: &NamespaceFacts) -> Option<Advice> {
        let (usage, is_metered) = self.activity.namespaces.get(&namespace.name)?;
        // An hour without even a record of storage was not metered. The current hour may have none yet.
        let is_covered = is_metered.iter().rev().skip(1).all(|is_metered| *is_metered);
        // A watch, a subscription or a lease can be in use for weeks after its one request.
        let is_unused = [usage.requests, usage.bytes_in, usage.bytes_out] == [0; 3];
        (namespace.may_be_idle && is_covered && is_unused).then(|| Advice {
            kind: AdviceKind::IdleNamespace,
            namespace: Some(namespace.name.clone()),
            evidence: format!(
                "No request was metered in the last {}. Its replicas hold {}.",
                show_span(Duration::from_secs(self.activity.window_seconds.into())),
                Size(namespace.stored_bytes)
            ),
            action: format!("Ask its owner, back it up, and run `polder namespace delete {}`.", namespace.name),
            monthly_saving: self.storage_charge(namespace.stored_bytes),
        })
    }

    fn prefix(&self, namespace: &NamespaceFacts, prefix: &PrefixFacts) -> Option<Advice> {
        let PrefixFacts { label, share, sampled, persistent } = prefix;
        let bytes = (namespace.stored_bytes as f64 * share) as u64;
        let (kind, action) = if bytes < self.bytes_min || *sampled < SAMPLES_MIN {
            return None;
        } else if *persistent as f64 >= PERSISTENT_SHARE * *sampled as f64 {
            (AdviceKind::NeverExpiringPrefix, "If these keys are a cache or a log, give them an expiry.")
        } else if *share >= LARGE_PREFIX_SHARE {
            (AdviceKind::LargePrefix, "Shorten their expiry, or make their values smaller.")
        } else {
            return None;
        };
        Some(Advice {
            kind,
            namespace: Some(namespace.name.clone()),
            evidence: format!(
                "{label} take about {} on all replicas, {:.0}% of the namespace. {persistent} of {sampled} samples have no expiry.",
                Size(bytes),
                100.0 * share
            ),
            action: action.to_owned(),
            monthly_saving: self.storage_charge(bytes),
        })
    }

    fn zone_traffic(&self, namespace: &NamespaceFacts) -> Option<Advice> {
        let (usage, is_metered) = self.activity.namespaces.get(&namespace.name)?;
        let (bytes, hours) = (usage.bytes_between_zones, is_metered.iter().filter(|is| **is).count().max(1) as u64);
        let monthly = (bytes / hours).saturating_mul(MONTH_SECONDS / 3_600);
        (monthly > 0 && monthly >= self.bytes_min).then(|| Advice {
            kind: AdviceKind::ZoneTraffic,
            namespace: Some(namespace.name.clone()),
            evidence: format!(
                "{} crossed zones in {} of records, which makes {} a month.",
                Size(bytes),
                show_span(Duration::from_secs(hours * 3_600)),
                Size(monthly)
            ),
            action:
                "Connect clients to the leaders' zone, or read at a weaker consistency level, which a local replica \
                     serves. Replication between zones remains."
                    .to_owned(),
            monthly_saving: self.charge(Resource::BytesBetweenZones, monthly),
        })
    }

    fn storage_charge(&self, bytes: u64) -> Option<Money> {
        self.charge(Resource::Storage, (bytes / 1024).saturating_mul(MONTH_SECONDS))
    }

    fn charge(&self, resource: Resource, quantity: u64) -> Option<Money> {
        self.prices?.charge(resource, quantity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Account;
    use crate::sheet::read_sheet;

    const GIB: u64 = 1 << 30;
    const HOUR_MS: u64 = Period::Hour.ms();
    const NODES: NodeFacts = NodeFacts {
        count: 6,
        count_min: 3,
        cores: 4.0,
        peak_cores: 1.0,
        disk_bytes: 100 * GIB,
        used_bytes: 10 * GIB,
        observed_seconds: 86_400,
    };

    /// Advice about a namespace of 10 GiB with the same usage in the given hours of the last three, as kinds and savings.
    fn advice(hours: &[u64], usage: Usage, change: impl FnOnce(&mut Evidence<'_>)) -> Vec<String> {
        let (prices, _) = read_sheet("resource,price\nstorage,0.10\nnode,70\nbytes_between_zones,0.02").unwrap();
        let mut activity = Activity::new(3 * HOUR_MS + 1, 3 * 3_600);
        for hour in hours {
            activity.add(UsageRecord { start_ms: hour * HOUR_MS, account: Account::new("shop", ""), usage });
        }
        let shop = NamespaceFacts { name: "shop".into(), may_be_idle: true, stored_bytes: 10 * GIB, prefixes: vec![] };
        let mut evidence =
            Evidence { activity, namespaces: vec![shop], nodes: None, prices: Some(&prices), bytes_min: GIB };
        change(&mut evidence);
        advise(&evidence).iter().map(|advice| format!("{:?} {}", advice.kind, advice.monthly_saving.unwrap())).collect()
    }

    #[test]
    fn a_namespace_is_idle_only_if_every_hour_was_metered() {
        let none = Usage::default();
        assert_eq!(advice(&[0, 1, 2], none, |_| {}), ["IdleNamespace 1.00"]);
        assert!(advice(&[0, 2, 3], none, |_| {}).is_empty());
        assert!(advice(&[0, 1, 2], Usage { requests: 1, ..none }, |_| {}).is_empty());
        assert!(advice(&[0, 1, 2], Usage { bytes_out: 1, ..none }, |_| {}).is_empty());
        assert!(advice(&[0, 1, 2], none, |evidence| evidence.namespaces[0].may_be_idle = false).is_empty());
    }

    #[test]
    fn nodes_are_spare_beyond_what_replicas_cpu_and_disk_need() {
        let with = |nodes| advice(&[], Usage::default(), |evidence| evidence.nodes = Some(nodes));
        assert_eq!(with(NODES), ["TooManyNodes 210.00"]);
        assert_eq!(with(NodeFacts { peak_cores: 9.0, ..NODES }), ["TooManyNodes 140.00"]);
        assert_eq!(with(NodeFacts { used_bytes: 300 * GIB, ..NODES }), ["TooManyNodes 70.00"]);
        assert!(with(NodeFacts { peak_cores: 20.0, ..NODES }).is_empty());
    }

    #[test]
    fn prefixes_and_zone_traffic_are_ranked_by_their_saving() {
        let usage = Usage { requests: 1, bytes_between_zones: GIB, ..Usage::default() };
        let prefix = |share, sampled, persistent| PrefixFacts { label: String::new(), share, sampled, persistent };
        let prefixes = vec![prefix(0.2, 20, 20), prefix(0.5, 50, 0), prefix(0.15, 2, 2), prefix(0.05, 28, 28)];
        let found = advice(&[1, 2], usage, |evidence| evidence.namespaces[0].prefixes = prefixes);
        assert_eq!(found, ["ZoneTraffic 14.60", "LargePrefix 0.50", "NeverExpiringPrefix 0.20"]);
    }
}
