//! Drives this node's `alerts::Alerter`: its rounds over the peer links, and its deliveries.

mod credentials;
mod delivery;
mod facts;

pub use delivery::Sender;

use super::Node;
use crate::clock;
use crate::config::Config;
use alerts::{Alert, Alerter, Change, Context, Ledger, Policy, Poll, Rank, Receiver, Report, Rule, Settings, Update};
use cluster::{AlertPolicy, Feature};
use facts::Measurements;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::WallMs;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// The topic of a [`Poll`].
pub const POLL_TOPIC: &str = "alerts-poll";
/// The topic of an [`Update`].
pub const UPDATE_TOPIC: &str = "alerts-update";

/// What a node keeps for alerts.
pub struct Alerting {
    /// The deterministic part.
    pub alerter: Mutex<Alerter>,
    /// One for each receiver.
    pub senders: Vec<Arc<Sender>>,
    /// Notifications that left a full queue unsent.
    pub overflowed: AtomicU64,
    /// The spent share of each namespace's budget, while this node leads the metering shard.
    pub budget_shares: Mutex<Option<BTreeMap<String, f64>>>,
    measurements: Mutex<Measurements>,
    /// Signalled after each round that this node has evaluated and published.
    rounds: watch::Sender<()>,
}

impl Alerting {
    pub(super) fn new(config: &Config, ledger: Ledger) -> Alerting {
        let settings = &config.alerts;
        let receivers: Vec<Receiver> = settings.receivers.iter().map(|receiver| receiver.kind).collect();
        let rank = Rank { lacks_receivers: receivers.is_empty(), is_gateway: config.is_gateway(), node: config.node.0 };
        // A round asks twice, and each time waits two election timeouts for a node that hangs.
        let takeover = 3 * settings.interval + 4 * config.raft.election_timeout;
        Alerting {
            alerter: Mutex::new(Alerter::new(rank, &receivers, takeover, ledger, clock::now())),
            senders: settings.receivers.iter().map(|receiver| Arc::new(Sender::new(receiver, config))).collect(),
            overflowed: AtomicU64::new(0),
            budget_shares: Mutex::default(),
            measurements: Mutex::default(),
            rounds: watch::Sender::new(()),
        }
    }
}

/// The alert policy of a cluster map at one time.
pub struct PolicyAt<'a>(pub &'a AlertPolicy, pub WallMs);

impl Policy for PolicyAt<'_> {
    fn settings(&self, rule: Rule) -> Settings {
        let (defaults, overrides) = (rule.defaults(), self.0.rules.get(rule.name()).copied().unwrap_or_default());
        Settings {
            threshold: overrides.threshold_micros.map(|micros| micros as f64 / 1e6).or(defaults.threshold),
            duration: overrides.for_seconds.map_or(defaults.duration, Duration::from_secs),
            enabled: overrides.enabled.unwrap_or(defaults.enabled),
        }
    }

    fn is_silenced(&self, alert: Alert) -> bool {
        self.0.is_silenced(alert.rule.name(), &alert.labels(), self.1)
    }
}

/// Measures, and evaluates while this node is the evaluator.
pub async fn run_alerts(node: Arc<Node>) {
    tokio::spawn(facts::watch_disk(node.clone()));
    for sender in &node.alerting.senders {
        tokio::spawn(delivery::deliver(node.clone(), sender.clone()));
    }
    let mut tick = tokio::time::interval(node.config.alerts.interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !node.draining() {
        node.sample_counters();
        tick.tick().await;
        if node.can_gather_alerts() {
            node.run_alert_round().await;
        }
    }
}

impl Node {
    /// Answers the evaluator's poll.
    #[must_use]
    pub fn alert_report(&self, poll: &Poll) -> Report {
        let facts = self.alert_facts();
        self.alerting.alerter.lock().report(poll, facts, clock::now())
    }

    /// Takes the evaluator's update.
    pub fn alert_update(&self, update: Update) {
        self.alerting.alerter.lock().receive(update, clock::now());
    }

    /// Below the cluster version for reports, each node would see only itself, and all would notify.
    fn can_gather_alerts(&self) -> bool {
        let map = &self.shared.table().map;
        map.nodes.contains_key(&self.id.0) && (map.level.allows(Feature::Observability) || map.nodes.len() == 1)
    }

    async fn run_alert_round(self: &Arc<Self>) {
        let Some(poll) = self.alerting.alerter.lock().poll(clock::now()) else { return };
        let reports: Vec<Report> = self.gather(POLL_TOPIC, &poll).await.reports.into_values().collect();
        // A node that shuts down loses its links, and must not report the others as down.
        if self.draining() {
            return;
        }
        let evaluated = {
            let (map, now, wall) = (self.shared.table().map.clone(), clock::now(), clock::wall());
            let cx = Context { now, wall, topology: &facts::topology(&map), policy: &PolicyAt(&map.alerts, wall) };
            self.alerting.alerter.lock().evaluate(&poll, &reports, cx)
        };
        let Some((update, changes)) = evaluated else { return };
        changes.into_iter().for_each(|change| self.log_alert_change(change));
        self.publish_alerts(&update).await;
        self.alerting.alerter.lock().published();
        self.alerting.rounds.send_replace(());
    }

    async fn publish_alerts(self: &Arc<Self>, update: &Update) {
        self.gather::<()>(UPDATE_TOPIC, update).await;
    }

    fn log_alert_change(&self, change: Change) {
        match change {
            Change::TookOver => tracing::info!(event = "alert-evaluator", "this node evaluates the alert rules"),
            Change::Fired(alert, summary) => {
                tracing::warn!(event = "alert-firing", alert = alert.fingerprint(), summary, "an alert fires");
            }
            Change::Resolved(alert) => {
                tracing::info!(event = "alert-resolved", alert = alert.fingerprint(), "an alert is resolved");
            }
            Change::Dropped(count) => {
                self.alerting.overflowed.fetch_add(count, Relaxed);
                tracing::warn!(event = "notifications-dropped", count, "the queue of notifications is full");
            }
        }
    }
}
