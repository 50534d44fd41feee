//! The table of rules.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A built-in rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// No node reaches a member.
    NodeDown,
    /// A node or a link is half broken.
    NodeDegraded,
    /// Shards have no leader or no majority.
    ShardUnavailable,
    /// Shards have fewer intact replicas than they should.
    ShardUnderReplicated,
    /// A transaction across shards keeps keys locked.
    TransactionStuck,
    /// A node's disk is nearly full.
    DiskFilling,
    /// A node's log syncs are slow.
    SlowDisk,
    /// A consistency check failed.
    ReplicasDiffer,
    /// A node has found damaged data.
    DataDamaged,
    /// The backup schedule has fallen behind.
    BackupLate,
    /// The backup schedule cannot prove a restore.
    BackupUnproven,
    /// Objects of the backup schedule are missing or damaged.
    BackupDamaged,
    /// A backup destination holds another writer's history.
    BackupForked,
    /// A standby's data is old.
    StandbyLate,
    /// A site of an available namespace is far behind another.
    SiteLagging,
    /// A site has lost committed state.
    SiteDetached,
    /// A node's certificate or CA expires soon.
    CertificateExpiring,
    /// Users' client certificates expire soon.
    ClientCertificateExpiring,
    /// A master key failed a node's trial.
    MasterKeyFailing,
    /// A node's wall clock differs from the cluster time.
    ClockSkew,
    /// The cluster time has stepped.
    TimeStepped,
    /// Many requests fail through the cluster's fault.
    ErrorRate,
    /// A node closes clients that do not read.
    SlowClients,
    /// A node refuses connections.
    ConnectionLimit,
    /// A task of a node has panicked.
    TaskFailed,
    /// Nothing reads a node's standard error.
    LogStalled,
    /// A namespace or a user has nearly reached a quota.
    QuotaNearlyReached,
    /// Namespaces have spent most of their monthly budget.
    BudgetSpent,
}

/// How urgent an alert is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// Needs attention within hours.
    Warning,
    /// Clients are affected, or one more failure would affect them.
    Critical,
}

impl Severity {
    /// The name in notifications.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// What an operator can change about a rule.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Settings {
    /// In the rule's unit; `None` if the rule has no threshold.
    pub threshold: Option<f64>,
    /// How long the condition must hold before the alert fires.
    pub duration: Duration,
    /// Whether the rule is evaluated.
    pub enabled: bool,
}

/// A row of the table.
struct Row {
    rule: Rule,
    name: &'static str,
    severity: Severity,
    /// The default, the maximum and the unit.
    threshold: Option<(f64, f64, &'static str)>,
    for_seconds: u64,
    is_per_node: bool,
    description: &'static str,
    remedy: &'static str,
}

const ROWS: &[Row] = &[
    Row {
        rule: Rule::NodeDown,
        name: "node-down",
        severity: Severity::Critical,
        threshold: None,
        for_seconds: 30,
        is_per_node: true,
        description: "A node other than a gateway is unreachable.",
        remedy: "Start the node or repair its network; `polder status` shows the link error. If it is gone for good, replace it.",
    },
    Row {
        rule: Rule::NodeDegraded,
        name: "node-degraded",
        severity: Severity::Critical,
        threshold: None,
        for_seconds: 2,
        is_per_node: true,
        description: "A node keeps failing the trials of its links, its requests or its disk, or has stopped on an error.",
        remedy: "The first lines of `polder status` name the cause and its remedy.",
    },
    Row {
        rule: Rule::ShardUnavailable,
        name: "shard-unavailable",
        severity: Severity::Critical,
        threshold: Some((1.0, 1e6, "shards")),
        for_seconds: 10,
        is_per_node: false,
        description: "Shards have no leader, or no reachable majority, and no other site serves their namespace.",
        remedy: "Bring back the nodes that `polder status` shows as unreachable. If they are lost, see `polder cluster recover`.",
    },
    Row {
        rule: Rule::ShardUnderReplicated,
        name: "shard-under-replicated",
        severity: Severity::Warning,
        threshold: Some((1.0, 1e6, "shards")),
        for_seconds: 300,
        is_per_node: false,
        description: "Shards have fewer reachable, intact replicas than their namespace asks for.",
        remedy: "`polder cluster plan` shows the repair, or what blocks it. Start the missing node, or add one.",
    },
    Row {
        rule: Rule::TransactionStuck,
        name: "transaction-stuck",
        severity: Severity::Critical,
        threshold: Some((30.0, 1e8, "seconds")),
        for_seconds: 0,
        is_per_node: false,
        description: "A transaction across shards keeps keys locked, because its coordinating shard does not finish it.",
        remedy: "Bring back the coordinating shard; `polder cluster plan` shows the nodes that it needs. The locks then end by themselves.",
    },
    Row {
        rule: Rule::DiskFilling,
        name: "disk-filling",
        severity: Severity::Warning,
        threshold: Some((85.0, 100.0, "percent")),
        for_seconds: 60,
        is_per_node: true,
        description: "The disk of a node's data directory is nearly full.",
        remedy: "Free space on the disk or enlarge it, delete data, or add a node.",
    },
    Row {
        rule: Rule::SlowDisk,
        name: "slow-disk",
        severity: Severity::Warning,
        threshold: Some((0.1, 3600.0, "seconds")),
        for_seconds: 120,
        is_per_node: true,
        description: "The mean time of a node's log syncs over the last minute is high.",
        remedy: "Look for other users of the disk and for throttling. `polder node drain` moves the node's replicas away.",
    },
    Row {
        rule: Rule::ReplicasDiffer,
        name: "replicas-differ",
        severity: Severity::Critical,
        threshold: Some((1.0, 1e6, "shards")),
        for_seconds: 0,
        is_per_node: false,
        description: "The last consistency check found replicas that differ.",
        remedy: "Check the disk and memory of the node that differed, then compare again with `polder cluster check`.",
    },
    Row {
        rule: Rule::DataDamaged,
        name: "data-damaged",
        severity: Severity::Warning,
        threshold: None,
        for_seconds: 0,
        is_per_node: true,
        description: "A node has damaged or lost data, or has found some in the last 15 minutes.",
        remedy: "`polder cluster plan` shows the repair, or what to do if there is none. Check the node's disk and memory.",
    },
    Row {
        rule: Rule::BackupLate,
        name: "backup-late",
        severity: Severity::Warning,
        threshold: Some((900.0, 1e8, "seconds")),
        for_seconds: 60,
        is_per_node: false,
        description: "The newest time that the backup schedule can restore is long ago.",
        remedy: "`polder backup status` shows the cause. The schedule catches up by itself once that is gone.",
    },
    Row {
        rule: Rule::BackupUnproven,
        name: "backup-unproven",
        severity: Severity::Warning,
        threshold: Some((3_600.0, 1e8, "seconds")),
        for_seconds: 60,
        is_per_node: false,
        description: "The backup schedule's proof of restorability fails, or is overdue.",
        remedy: "`polder backup status` shows the cause. Check the store and the master key.",
    },
    Row {
        rule: Rule::BackupDamaged,
        name: "backup-damaged",
        severity: Severity::Warning,
        threshold: Some((86_400.0, 1e8, "seconds")),
        for_seconds: 0,
        is_per_node: false,
        description: "The backup schedule has recently found missing or damaged objects.",
        remedy: "`polder backup status` names the affected times. Find what removes or alters objects in the store.",
    },
    Row {
        rule: Rule::BackupForked,
        name: "backup-forked",
        severity: Severity::Critical,
        threshold: None,
        for_seconds: 0,
        is_per_node: false,
        description: "A copy of the cluster writes to its backup destination, or the cluster was reverted to a snapshot.",
        remedy: "Run `polder backup pause` on the copy, if there is one, and then `polder backup dismiss-fork`.",
    },
    Row {
        rule: Rule::StandbyLate,
        name: "standby-late",
        severity: Severity::Warning,
        threshold: Some((60.0, 1e8, "seconds")),
        for_seconds: 60,
        is_per_node: false,
        description: "The cluster is a standby, and its data is old.",
        remedy: "Check that `polder backup restore --follow` runs, and `polder backup status` at the source.",
    },
    Row {
        rule: Rule::SiteLagging,
        name: "site-lagging",
        severity: Severity::Warning,
        threshold: Some((60.0, 1e8, "seconds")),
        for_seconds: 60,
        is_per_node: false,
        description: "A site of an available namespace is far behind another.",
        remedy: "`polder status` shows each site's lag. Repair the site or its link; if its disks are lost, remove it with --force and add it again.",
    },
    Row {
        rule: Rule::SiteDetached,
        name: "site-detached",
        severity: Severity::Warning,
        threshold: None,
        for_seconds: 0,
        is_per_node: false,
        description: "A site of an available namespace is detached after a loss of committed state.",
        remedy: "Export its data if you need it, then remove it with `polder namespace site remove NAME ID`.",
    },
    Row {
        rule: Rule::CertificateExpiring,
        name: "certificate-expiring",
        severity: Severity::Warning,
        threshold: Some((14.0, 36_500.0, "days")),
        for_seconds: 0,
        is_per_node: true,
        description: "A node's certificate, or a CA that it trusts, expires soon.",
        remedy: "Renew it, for example with `polder cert renew`. The node loads it without a restart.",
    },
    Row {
        rule: Rule::ClientCertificateExpiring,
        name: "client-certificate-expiring",
        severity: Severity::Warning,
        threshold: Some((14.0, 36_500.0, "days")),
        for_seconds: 0,
        is_per_node: false,
        description: "Users connect with certificates that expire soon.",
        remedy: "Renew them, for example with `polder cert renew`, and let their clients reconnect.",
    },
    Row {
        rule: Rule::MasterKeyFailing,
        name: "master-key-failing",
        severity: Severity::Critical,
        threshold: None,
        for_seconds: 120,
        is_per_node: true,
        description: "A node cannot use a master key, or its Vault token is about to expire.",
        remedy: "Do not restart the node. Restore the key file, the key service or its credentials; `polder doctor` shows the cause.",
    },
    Row {
        rule: Rule::ClockSkew,
        name: "clock-skew",
        severity: Severity::Warning,
        threshold: Some((2.0, 1e8, "seconds")),
        for_seconds: 0,
        is_per_node: true,
        description: "The clock of a node's machine differs from the cluster time.",
        remedy: "Repair the machine's time synchronisation. The node serves by the cluster time meanwhile, and needs no restart.",
    },
    Row {
        rule: Rule::TimeStepped,
        name: "time-stepped",
        severity: Severity::Critical,
        threshold: None,
        for_seconds: 0,
        is_per_node: false,
        description: "In the last hour, a majority of clocks stepped by 2 s or more, and the cluster time with them.",
        remedy: "Compare the machines' clocks with one that you trust, and correct them at once: keys and sessions expire by them.",
    },
    Row {
        rule: Rule::ErrorRate,
        name: "error-rate",
        severity: Severity::Warning,
        threshold: Some((5.0, 100.0, "percent")),
        for_seconds: 60,
        is_per_node: false,
        description: "Many requests of the last minute failed through the cluster's fault.",
        remedy: "Look for lost leaders, full disks and overload in `polder status` and `polder events`.",
    },
    Row {
        rule: Rule::SlowClients,
        name: "slow-clients",
        severity: Severity::Warning,
        threshold: Some((1.0, 1e6, "connections")),
        for_seconds: 0,
        is_per_node: true,
        description: "In the last minute, a node freed memory by closing clients that did not read.",
        remedy: "`polder events --kind slow-client-closed` names the clients. Repair or stop them, or raise `limits.memory.total`.",
    },
    Row {
        rule: Rule::ConnectionLimit,
        name: "connection-limit",
        severity: Severity::Warning,
        threshold: Some((1.0, 1e6, "connections")),
        for_seconds: 0,
        is_per_node: true,
        description: "In the last minute, a node refused connections at a port's limit.",
        remedy: "`polder events --kind connection-limit` names the port. Stop clients that leak connections, or raise `limits.max_clients`.",
    },
    Row {
        rule: Rule::TaskFailed,
        name: "task-failed",
        severity: Severity::Warning,
        threshold: None,
        for_seconds: 0,
        is_per_node: true,
        description: "In the last 15 minutes, a bug ended one of a node's requests or restarted one of its jobs.",
        remedy: "Report the panic's message from the node's standard error. If it repeats, restart the node.",
    },
    Row {
        rule: Rule::LogStalled,
        name: "log-stalled",
        severity: Severity::Warning,
        threshold: None,
        for_seconds: 0,
        is_per_node: true,
        description: "Nothing reads a node's standard error. The node serves on, and drops log lines.",
        remedy: "Restart the program that reads it. `polder events` still shows the node's recent events.",
    },
    Row {
        rule: Rule::QuotaNearlyReached,
        name: "quota-nearly-reached",
        severity: Severity::Warning,
        threshold: Some((80.0, 100.0, "percent")),
        for_seconds: 60,
        is_per_node: false,
        description: "A namespace or a user uses most of a quota.",
        remedy: "`polder quota` shows each limit and its use. Raise the limit, or have the tenant send or store less.",
    },
    Row {
        rule: Rule::BudgetSpent,
        name: "budget-spent",
        severity: Severity::Warning,
        threshold: Some((80.0, 10_000.0, "percent")),
        for_seconds: 0,
        is_per_node: false,
        description: "Namespaces have spent most of their budget for this month.",
        remedy: "`polder cost report` shows what they spent it on, and `polder cost advise` what could be saved.",
    },
];

impl Rule {
    /// All rules.
    pub fn all() -> impl Iterator<Item = Rule> {
        ROWS.iter().map(|row| row.rule)
    }

    /// The rule with this name, in any case and with or without separators, or with its name in Prometheus.
    #[must_use]
    pub fn named(name: &str) -> Option<Rule> {
        let letters = |name: &str| name.trim().replace(['-', '_', ' '], "").to_ascii_lowercase();
        let wanted = letters(name);
        Rule::all().find(|rule| letters(rule.name()) == wanted.strip_prefix("polder").unwrap_or(&wanted))
    }

    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// Its name, such as `node-down`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Its name in Prometheus and Alertmanager, such as `PolderNodeDown`.
    #[must_use]
    pub fn prometheus_name(self) -> String {
        format!("Polder{self:?}")
    }

    /// The severity of its alerts.
    #[must_use]
    pub fn severity(self) -> Severity {
        self.row().severity
    }

    /// What it detects, in one sentence.
    #[must_use]
    pub fn description(self) -> &'static str {
        self.row().description
    }

    /// The first steps of its runbook.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        self.row().remedy
    }

    /// The unit of its threshold; empty if it has none.
    #[must_use]
    pub fn unit(self) -> &'static str {
        self.row().threshold.map_or("", |(_, _, unit)| unit)
    }

    /// The largest threshold that makes sense.
    #[must_use]
    pub fn threshold_max(self) -> Option<f64> {
        self.row().threshold.map(|(_, max, _)| max)
    }

    /// Whether it has one alert for each node, with the label `node`. Otherwise it has one for the cluster.
    #[must_use]
    pub fn is_per_node(self) -> bool {
        self.row().is_per_node
    }

    /// Its settings until an operator changes them.
    #[must_use]
    pub fn defaults(self) -> Settings {
        let Row { threshold, for_seconds, .. } = *self.row();
        let threshold = threshold.map(|(default, ..)| default);
        Settings { threshold, duration: Duration::from_secs(for_seconds), enabled: true }
    }
}

/// What can fire: a rule, and the node that it is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Alert {
    /// The rule.
    pub rule: Rule,
    /// `None` for a rule about the whole cluster.
    pub node: Option<u64>,
}

impl Alert {
    /// The labels that silences match.
    #[must_use]
    pub fn labels(self) -> BTreeMap<String, String> {
        self.node.map(|node| ("node".to_owned(), node.to_string())).into_iter().collect()
    }

    /// A name that all episodes of the alert share, such as `node-down/n3`.
    #[must_use]
    pub fn fingerprint(self) -> String {
        let name = self.rule.name();
        self.node.map_or_else(|| name.to_owned(), |node| format!("{name}/n{node}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_its_row_and_is_found_by_its_names() {
        for (index, rule) in Rule::all().enumerate() {
            assert_eq!(rule as usize, index);
            assert_eq!(serde_json::json!(rule), rule.name());
            for name in [rule.name(), &rule.prometheus_name(), &rule.name().replace('-', "_").to_uppercase()] {
                assert_eq!(Rule::named(name), Some(rule));
            }
        }
        assert_eq!([Rule::named(""), Rule::named("node")], [None, None]);
    }
}
