//! The rules' conditions, as pure functions of the facts.

use crate::{Alert, Facts, Rule, Shard, Topology, health};
use diagnosis::Problem;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{show_skew, show_span, show_step};

/// Fewer errors in a minute are no rate, however few requests there were.
const ERRORS_MIN: u64 = 10;
/// The shards or namespaces that a summary names.
const NAMED_MAX: usize = 5;
pub(crate) const DAY_SECONDS: f64 = 86_400.0;

/// An alert whose condition holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Condition {
    /// The alert.
    pub alert: Alert,
    /// What was last observed.
    pub summary: String,
    /// When it was first observed.
    pub since_ms: u64,
}

/// The result of evaluating one alert.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The condition holds, with this summary.
    Holds(String),
    Clear,
    /// The node that would know has not reported. The alert stays as it is.
    Unknown,
}

fn verdict(holds: bool, summary: impl FnOnce() -> String) -> Verdict {
    if holds { Verdict::Holds(summary()) } else { Verdict::Clear }
}

/// The cluster as the nodes that reported see it.
pub(crate) struct Cluster<'a> {
    topology: &'a Topology,
    facts: BTreeMap<u64, &'a Facts>,
    /// The nodes that reported, and those that they reach.
    up: BTreeSet<u64>,
    problems: Vec<Problem>,
}

impl<'a> Cluster<'a> {
    pub fn new(evaluator: u64, topology: &'a Topology, facts: BTreeMap<u64, &'a Facts>) -> Cluster<'a> {
        let reached = facts.values().flat_map(|it| it.reaches.iter().copied().chain(health::excused(it)));
        let up = facts.keys().copied().chain(reached).collect();
        Cluster { topology, problems: health::diagnose(evaluator, topology, &facts), facts, up }
    }

    /// The verdict on each alert of a rule.
    pub fn evaluate(&self, rule: Rule, threshold: f64) -> Vec<(Alert, Verdict)> {
        let of_cluster = |verdict| vec![(Alert { rule, node: None }, verdict)];
        let of_nodes = |judge: fn(u64, &Facts, f64) -> Verdict| {
            let verdict = |node| self.facts.get(&node).map_or(Verdict::Unknown, |facts| judge(node, facts, threshold));
            self.topology.nodes().map(|node| (Alert { rule, node: Some(node) }, verdict(node))).collect()
        };
        let of_problems = |judge: fn(u64, &[Problem]) -> Verdict| {
            self.topology.nodes().map(|node| (Alert { rule, node: Some(node) }, judge(node, &self.problems))).collect()
        };
        match rule {
            Rule::NodeDegraded => of_problems(health::degraded),
            Rule::LogStalled => of_problems(health::log_stalled),
            Rule::NodeDown => {
                let down = |node: u64| verdict(!self.up.contains(&node), || format!("Node {node} is unreachable."));
                self.topology.members.iter().map(|node| (Alert { rule, node: Some(*node) }, down(*node))).collect()
            }
            Rule::ShardUnavailable => of_cluster(self.shards(Self::is_unavailable, threshold, "unavailable")),
            Rule::ShardUnderReplicated => {
                of_cluster(self.shards(Self::is_under_replicated, threshold, "under-replicated"))
            }
            Rule::TransactionStuck => of_cluster(self.transaction_stuck(threshold)),
            Rule::DiskFilling => of_nodes(disk_filling),
            Rule::SlowDisk => of_nodes(slow_disk),
            Rule::ReplicasDiffer => of_cluster(self.replicas_differ(threshold)),
            Rule::DataDamaged => of_nodes(|node, facts, _| {
                verdict(facts.has_damage, || format!("Node {node} has found damaged or lost data."))
            }),
            Rule::BackupLate => of_cluster(self.backup_late(threshold)),
            Rule::BackupUnproven => of_cluster(self.of_proofs("A restore from the backups is not proven.", |proofs| {
                proofs.is_failing || proofs.overdue_seconds as f64 > threshold
            })),
            Rule::BackupDamaged => {
                of_cluster(self.of_proofs("Objects of the backups are missing or damaged.", |proofs| {
                    proofs.damage_age_seconds.is_some_and(|age| (age as f64) < threshold)
                }))
            }
            Rule::BackupForked => of_cluster(verdict(!self.topology.backup_forks.is_empty(), || {
                format!(
                    "The backups also hold another writer's history: {}.",
                    listed(self.topology.backup_forks.iter())
                )
            })),
            Rule::StandbyLate => of_cluster(self.standby_late(threshold)),
            Rule::SiteLagging => of_cluster(crate::sites::lagging(&self.facts, threshold)),
            Rule::SiteDetached => of_cluster(verdict(!self.topology.detached_sites.is_empty(), || {
                format!("Detached sites: {}.", listed(self.topology.detached_sites.iter()))
            })),
            Rule::CertificateExpiring => of_nodes(certificate_expiring),
            Rule::ClientCertificateExpiring => of_cluster(crate::credentials::expiring_users(&self.facts, threshold)),
            Rule::MasterKeyFailing => of_nodes(crate::credentials::master_key_failing),
            Rule::ClockSkew => of_nodes(clock_skew),
            Rule::TimeStepped => of_cluster(self.time_stepped()),
            Rule::ErrorRate => of_cluster(self.error_rate(threshold)),
            Rule::SlowClients => of_nodes(slow_clients),
            Rule::ConnectionLimit => of_nodes(connection_limit),
            Rule::TaskFailed => of_nodes(task_failed),
            Rule::QuotaNearlyReached => of_cluster(self.quotas(threshold)),
            Rule::BudgetSpent => of_cluster(self.budget_spent(threshold)),
        }
    }

    fn shards(&self, is_affected: fn(&Self, &Shard) -> bool, threshold: f64, state: &str) -> Verdict {
        let affected: Vec<&Shard> = self.topology.shards.iter().filter(|shard| is_affected(self, shard)).collect();
        verdict(!affected.is_empty() && affected.len() as f64 >= threshold, || {
            let namespaces: BTreeSet<&str> = affected.iter().map(|shard| shard.namespace.as_str()).collect();
            let (count, all) = (affected.len(), self.topology.shards.len());
            let (verb, up) = (if count == 1 { "is" } else { "are" }, self.topology.members.intersection(&self.up));
            let nodes = format!("{} of {} nodes can be reached", up.count(), self.topology.members.len());
            format!("{count} of {all} shards {verb} {state}, in {}; {nodes}.", listed(namespaces.iter()))
        })
    }

    /// An available namespace serves as long as one of its sites is whole.
    fn is_unavailable(&self, shard: &Shard) -> bool {
        let serves =
            |site: &BTreeSet<u32>| !self.topology.shards.iter().any(|it| site.contains(&it.id) && self.is_down(it));
        self.is_down(shard) && !self.topology.serving_sites.get(&shard.namespace).into_iter().flatten().any(serves)
    }

    /// An idle leader does not notice that it has lost its majority, so its claim alone proves nothing.
    fn is_down(&self, shard: &Shard) -> bool {
        let has_majority = |nodes: &[u64]| 2 * nodes.iter().filter(|node| self.up.contains(node)).count() > nodes.len();
        let may_lead =
            |node: &u64| self.facts.get(node).map_or(self.up.contains(node), |f| f.leads.contains(&shard.id));
        !(has_majority(&shard.replicas) || has_majority(&shard.targets))
            || !shard.replicas.iter().chain(&shard.targets).any(may_lead)
    }

    fn is_under_replicated(&self, shard: &Shard) -> bool {
        let is_intact = |node: &&u64| {
            self.up.contains(node) && self.facts.get(node).is_none_or(|facts| !facts.incomplete.contains(&shard.id))
        };
        shard.replicas.iter().filter(is_intact).count() < shard.wanted.max(shard.replicas.len())
    }

    fn transaction_stuck(&self, threshold: f64) -> Verdict {
        let prepared = self.facts.values().flat_map(|facts| &facts.prepared);
        let stuck = BTreeSet::from_iter(
            prepared.filter(|it| it.seconds as f64 >= threshold).map(|it| (it.shard, it.coordinator)),
        );
        verdict(!stuck.is_empty(), || {
            let named = stuck.iter().map(|(shard, coordinator)| format!("on s{shard} by one of s{coordinator}"));
            format!("Keys are locked by unfinished transactions: {}.", listed(named))
        })
    }

    fn replicas_differ(&self, threshold: f64) -> Verdict {
        let shards: BTreeSet<u32> = self.facts.values().flat_map(|facts| &facts.differing).copied().collect();
        if !shards.is_empty() && shards.len() as f64 >= threshold {
            Verdict::Holds(format!("Replicas differ in {}.", listed(shards.iter().map(|id| format!("shard {id}")))))
        } else if self.topology.members.iter().all(|node| self.facts.contains_key(node)) {
            Verdict::Clear
        } else {
            Verdict::Unknown
        }
    }

    fn time_stepped(&self) -> Verdict {
        let step = self.facts.values().map(|facts| facts.time_step_seconds).find(|seconds| *seconds != 0.0);
        step.map_or(Verdict::Clear, |step| Verdict::Holds(format!("The cluster time stepped {}.", show_step(step))))
    }

    fn backup_late(&self, threshold: f64) -> Verdict {
        match self.facts.values().filter_map(|facts| facts.backup_lag_seconds).min() {
            _ if !self.topology.has_backup_schedule => Verdict::Clear,
            None => Verdict::Unknown,
            Some(lag) => verdict(lag as f64 >= threshold, || format!("Writes of the last {lag} s are not backed up.")),
        }
    }

    /// A replica that trails has an old checkpoint, so the lowest lag counts.
    fn standby_late(&self, threshold: f64) -> Verdict {
        let lag = self.facts.values().filter_map(|facts| facts.standby_lag_seconds).min().unwrap_or(0);
        verdict(lag as f64 > threshold, || {
            format!("The standby's data is {} old.", show_span(Duration::from_secs(lag)))
        })
    }

    /// A node that is cut off from the job has an old report, so the one that is least overdue counts.
    fn of_proofs(&self, summary: &str, is_bad: impl Fn(crate::BackupProofs) -> bool) -> Verdict {
        let reports = self.facts.values().filter_map(|facts| facts.backup_proofs);
        match reports.min_by_key(|proofs| (proofs.overdue_seconds, !is_bad(*proofs))) {
            _ if !self.topology.has_backup_schedule => Verdict::Clear,
            None => Verdict::Unknown,
            Some(proofs) => verdict(is_bad(proofs), || summary.to_owned()),
        }
    }

    /// Every node knows the use on all nodes. One that has just started knows too little, so the highest figure counts.
    fn quotas(&self, threshold: f64) -> Verdict {
        let mut reached: BTreeMap<&str, f64> = BTreeMap::new();
        for quota in self.facts.values().flat_map(|facts| &facts.quotas).filter(|quota| quota.percent >= threshold) {
            reached
                .entry(&quota.name)
                .and_modify(|percent| *percent = percent.max(quota.percent))
                .or_insert(quota.percent);
        }
        verdict(!reached.is_empty(), || {
            format!("In use: {}.", listed(reached.iter().map(|(name, percent)| format!("{percent:.0}% of {name}"))))
        })
    }

    fn budget_spent(&self, threshold: f64) -> Verdict {
        match self.facts.values().find_map(|facts| facts.budget_shares.as_ref()) {
            _ if !self.topology.has_metering => Verdict::Clear,
            None => Verdict::Unknown,
            Some(shares) => {
                let percents = shares.iter().map(|(namespace, share)| (namespace, 100.0 * share));
                let mut spent: Vec<_> = percents.filter(|(_, percent)| *percent >= threshold).collect();
                spent.sort_by(|a, b| b.1.total_cmp(&a.1));
                let named = spent.iter().map(|(namespace, percent)| format!("{percent:.0}% by {namespace}"));
                verdict(!spent.is_empty(), || format!("Spent of this month's budget: {}.", listed(named)))
            }
        }
    }

    fn error_rate(&self, threshold: f64) -> Verdict {
        let sum = |count: fn(&Facts) -> u64| self.facts.values().map(|facts| count(facts)).fold(0, u64::saturating_add);
        let errors = sum(|facts| facts.errors);
        let requests = sum(|facts| facts.requests).max(errors);
        let percent = 100.0 * errors as f64 / requests.max(1) as f64;
        let reported = self.topology.members.iter().filter(|node| self.facts.contains_key(node)).count();
        if errors >= ERRORS_MIN && percent >= threshold {
            Verdict::Holds(format!("{percent:.1}% of the requests of the last minute failed ({errors} of {requests})."))
        } else if 2 * reported > self.topology.members.len() {
            Verdict::Clear
        } else {
            // The clients of the other side of a partition may still fail.
            Verdict::Unknown
        }
    }
}

fn disk_filling(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let Some(disk) = facts.disk else { return Verdict::Unknown };
    let percent = 100.0 * disk.used_bytes as f64 / disk.used_bytes.saturating_add(disk.free_bytes).max(1) as f64;
    verdict(disk.is_full || percent >= threshold, || {
        let effect = if disk.is_full { ", and the node takes no writes" } else { "" };
        format!("The disk of node {node} is {percent:.0}% full; {} MiB are free{effect}.", disk.free_bytes >> 20)
    })
}

fn slow_disk(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let seconds = facts.sync_seconds;
    verdict(seconds > 0.0 && seconds >= threshold, || format!("A log sync takes {seconds:.3} s on node {node}."))
}

fn certificate_expiring(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let Some(certificate) = facts.certificate else { return Verdict::Clear };
    let days = certificate.seconds_left as f64 / DAY_SECONDS;
    let which = if certificate.is_authority { "A CA" } else { "The certificate" };
    verdict(days <= threshold, || match certificate.seconds_left {
        0 => format!("{which} of node {node} has expired."),
        _ => format!("{which} of node {node} expires in {days:.1} days."),
    })
}

fn clock_skew(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let seconds = facts.clock_skew_seconds;
    verdict(seconds.abs() > threshold, || format!("The clock of node {node} is {}.", show_skew(seconds)))
}

/// `a, b, c and 4 more`.
pub(crate) fn listed(names: impl ExactSizeIterator<Item: ToString>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let named = names.take(NAMED_MAX).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

fn slow_clients(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let count = facts.slow_clients;
    verdict(count as f64 >= threshold.max(1.0), || {
        format!("Slow clients that node {node} closed in the last minute: {count}.")
    })
}

fn task_failed(node: u64, facts: &Facts, _: f64) -> Verdict {
    verdict(!facts.failed_tasks.is_empty(), || {
        format!("Tasks that have panicked on node {node}: {}.", facts.failed_tasks.join(", "))
    })
}

fn connection_limit(node: u64, facts: &Facts, threshold: f64) -> Verdict {
    let count = facts.refused_connections;
    verdict(count as f64 >= threshold.max(1.0), || {
        format!("Connections that node {node} refused in the last minute: {count}.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Certificate, Disk};

    type Reports = BTreeMap<u64, Facts>;

    /// Changes a healthy cluster of three nodes and one shard, and compares the summaries of all alerts that hold.
    #[track_caller]
    fn check(change: impl FnOnce(&mut Topology, &mut Reports), expected: &[&str]) {
        let shard = Shard { id: 7, namespace: "shop".into(), replicas: vec![1, 2, 3], targets: vec![], wanted: 3 };
        let mut topology = Topology { members: [1, 2, 3].into(), shards: vec![shard], ..Topology::default() };
        let mut reports: Reports = (1..=3).map(|node| (node, Facts::default())).collect();
        first(&mut reports).leads.insert(7);
        change(&mut topology, &mut reports);
        let cluster = Cluster::new(1, &topology, reports.iter().map(|(node, facts)| (*node, facts)).collect());
        let verdicts = Rule::all().flat_map(|rule| cluster.evaluate(rule, rule.defaults().threshold.unwrap_or(0.0)));
        let holding = verdicts.filter_map(|(_, verdict)| if let Verdict::Holds(s) = verdict { Some(s) } else { None });
        assert_eq!(holding.collect::<Vec<_>>(), expected);
    }

    fn first(reports: &mut Reports) -> &mut Facts {
        reports.get_mut(&1).unwrap()
    }

    #[test]
    fn nodes_and_shards() {
        check(|_, _| {}, &[]);
        check(|topology, _| topology.gateways = [10].into(), &[]);
        let short = |up| format!("1 of 1 shards is under-replicated, in shop; {up} of 3 nodes can be reached.");
        let lost = |up| format!("1 of 1 shards is unavailable, in shop; {up} of 3 nodes can be reached.");
        check(|_, reports| reports.retain(|node, _| *node < 3), &["Node 3 is unreachable.", &short(2)]);
        let alone = ["Node 2 is unreachable.", "Node 3 is unreachable.", &lost(1), &short(1)];
        check(|_, reports| reports.retain(|node, _| *node == 1), &alone);
        check(|_, reports| first(reports).leads.clear(), &[&lost(3)]);
        check(|_, reports| first(reports).incomplete = [7].into(), &[&short(3)]);
        check(|topology, _| topology.shards[0].wanted = 5, &[&short(3)]);
    }

    #[test]
    fn a_node_behind_a_black_hole_blames_only_itself() {
        let alone = |_: &mut Topology, reports: &mut Reports| {
            let link = diagnosis::Link { state: diagnosis::LinkState::DropsLargePackets, ..Default::default() };
            let health = diagnosis::Report { links: [(2, link.clone()), (3, link)].into(), ..Default::default() };
            *reports = [(1, Facts { health: Some(health), ..Facts::default() })].into();
        };
        check(alone, &["Node 1 has links that drop large packets, as with a wrong MTU."]);
    }

    #[test]
    fn a_stuck_transaction_is_named_with_its_coordinator() {
        let prepared = |seconds| vec![crate::Prepared { shard: 7, coordinator: 9, seconds }];
        check(|_, reports| first(reports).prepared = prepared(29), &[]);
        let stuck = "Keys are locked by unfinished transactions: on s7 by one of s9.";
        check(|_, reports| first(reports).prepared = prepared(30), &[stuck]);
    }

    #[test]
    fn a_node_that_another_one_reaches_is_up_and_may_lead() {
        let through_node_2 = |_: &mut Topology, reports: &mut Reports| {
            reports.remove(&1);
            reports.get_mut(&2).unwrap().reaches.insert(1);
        };
        check(through_node_2, &[]);
    }

    #[test]
    fn a_minority_does_not_clear_the_error_rate() {
        let (topology, idle) = (Topology { members: [1, 2, 3].into(), ..Topology::default() }, Facts::default());
        let verdict = |reported: u64| {
            let cluster = Cluster::new(1, &topology, (1..=reported).map(|node| (node, &idle)).collect());
            cluster.error_rate(5.0)
        };
        assert_eq!([verdict(1), verdict(2)], [Verdict::Unknown, Verdict::Clear]);
    }

    #[test]
    fn budgets() {
        let spent = |shop: f64| {
            move |topology: &mut Topology, reports: &mut Reports| {
                topology.has_metering = true;
                first(reports).budget_shares = Some([("shop".to_owned(), shop), ("web".to_owned(), 0.1)].into());
            }
        };
        check(spent(0.79), &[]);
        check(spent(1.25), &["Spent of this month's budget: 125% by shop."]);
    }

    #[test]
    fn disks() {
        let disk = |used: u64, is_full| Some(Disk { used_bytes: used << 20, free_bytes: (100 - used) << 20, is_full });
        check(|_, reports| first(reports).disk = disk(84, false), &[]);
        let filling = "The disk of node 1 is 85% full; 15 MiB are free.";
        check(|_, reports| first(reports).disk = disk(85, false), &[filling]);
        let full = "The disk of node 1 is 50% full; 50 MiB are free, and the node takes no writes.";
        check(|_, reports| first(reports).disk = disk(50, true), &[full]);
        check(|_, reports| first(reports).sync_seconds = 0.09, &[]);
        check(|_, reports| first(reports).sync_seconds = 0.25, &["A log sync takes 0.250 s on node 1."]);
        check(|_, reports| first(reports).differing = [7].into(), &["Replicas differ in shard 7."]);
    }

    #[test]
    fn proofs_of_backups() {
        let proofs = |overdue_seconds, is_failing, damage_age_seconds| {
            move |topology: &mut Topology, reports: &mut Reports| {
                topology.has_backup_schedule = true;
                first(reports).backup_proofs =
                    Some(crate::BackupProofs { overdue_seconds, is_failing, damage_age_seconds });
            }
        };
        check(proofs(3_600, false, Some(86_400)), &[]);
        check(proofs(3_601, false, None), &["A restore from the backups is not proven."]);
        check(proofs(0, true, None), &["A restore from the backups is not proven."]);
        check(proofs(0, false, Some(86_399)), &["Objects of the backups are missing or damaged."]);
    }

    #[test]
    fn backups_certificates_and_errors() {
        let late = |is_scheduled, lag| {
            move |topology: &mut Topology, reports: &mut Reports| {
                (topology.has_backup_schedule, first(reports).backup_lag_seconds) = (is_scheduled, Some(lag));
            }
        };
        check(late(true, 899), &[]);
        check(late(false, 900), &[]);
        check(late(true, 900), &["Writes of the last 900 s are not backed up."]);
        let left = |days: u64, is_authority| Some(Certificate { seconds_left: days * 86_400, is_authority });
        check(|_, reports| first(reports).certificate = left(15, false), &[]);
        check(|_, reports| first(reports).certificate = left(3, true), &["A CA of node 1 expires in 3.0 days."]);
        check(|_, reports| first(reports).certificate = left(0, false), &["The certificate of node 1 has expired."]);
        let failing = |errors, requests| {
            move |_: &mut Topology, reports: &mut Reports| {
                *first(reports) = Facts { errors, requests, ..first(reports).clone() }
            }
        };
        check(failing(9, 9), &[]);
        check(failing(49, 1_000), &[]);
        check(failing(50, 1_000), &["5.0% of the requests of the last minute failed (50 of 1000)."]);
    }
}
