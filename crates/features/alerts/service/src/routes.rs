//! The built-in alerts in the admin API.

use crate::evaluator::{Alerts, PolicyAt, Sender};
use alerts::{Alerter, Delivery, Notification, Policy as _, Receiver, Rule};
use api::{
    ALERT_SECONDS_MAX, Alert, AlertList, AlertReceiver, AlertRule, AlertState, AlertTest, CreateSilence, Error,
    ErrorCode, SILENCE_COMMENT_MAX, Severity, Silence, UpdateAlertRule,
};
use cluster::{AdminCommand, AlertChange, AlertOverrides, Refusal};
use futures_util::future::join_all;
use host::admin::access::Caller;
use host::admin::handlers::{commit_policy, invalid};
use host::{Node, clock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use telemetry::Registry;

pub fn list(alerts: &Alerts) -> AlertList {
    let node = &alerts.node;
    let (map, wall) = (node.shared.table().map.clone(), clock::wall());
    let policy = PolicyAt(&map.alerts, wall);
    let alerter = alerts.alerter.lock();
    let view = alerter.view();
    // Until an evaluator is heard, this node's own receivers stand for the cluster's.
    let own = alerts.senders.iter().map(|sender| (sender.kind, None));
    let receivers = if view.node == 0 { own.collect() } else { view.receivers.clone() };
    let describe = |(kind, error)| describe_receiver(kind, alerter.ledger().queue(kind).len(), error);
    AlertList {
        alerts: active(&alerter, &policy),
        rules: Rule::all().map(|rule| describe_rule(rule, &policy)).collect(),
        silences: map.alerts.active_silences(wall).map(|(id, silence)| describe_silence(id, silence)).collect(),
        receivers: receivers.into_iter().map(describe).collect(),
        evaluator: alerter.evaluator(clock::now()).map(|rank| rank.node),
        evaluated_ms: (view.node != 0).then_some(view.time_ms),
    }
}

/// The evaluator's conditions are pending, unless the ledger has an open episode.
fn active(alerter: &Alerter, policy: &PolicyAt<'_>) -> Vec<Alert> {
    let describe = |alert: alerts::Alert, summary: &str, since_ms| Alert {
        rule: alert.rule.name().to_owned(),
        severity: severity(alert.rule),
        summary: summary.to_owned(),
        remedy: alert.rule.remedy().to_owned(),
        labels: alert.labels(),
        state: AlertState::Pending,
        since_ms,
        silenced: policy.is_silenced(alert),
        notified: Vec::new(),
    };
    let conditions = alerter.view().conditions.iter();
    let mut active: BTreeMap<_, _> = conditions.map(|c| (c.alert, describe(c.alert, &c.summary, c.since_ms))).collect();
    for episode in alerter.ledger().open() {
        let alert = active.entry(episode.alert).or_insert_with(|| describe(episode.alert, &episode.summary, u64::MAX));
        (alert.state, alert.since_ms) = (AlertState::Firing, alert.since_ms.min(episode.since_ms));
        let notified = episode.deliveries.iter().filter(|(_, delivery)| **delivery >= Delivery::Firing);
        alert.notified = notified.map(|(receiver, _)| receiver.name().to_owned()).collect();
    }
    let mut active: Vec<Alert> = active.into_values().collect();
    active.sort_by_key(|alert| std::cmp::Reverse((alert.state, alert.severity)));
    active
}

fn severity(rule: Rule) -> Severity {
    match rule.severity() {
        alerts::Severity::Warning => Severity::Warning,
        alerts::Severity::Critical => Severity::Critical,
    }
}

fn describe_rule(rule: Rule, policy: &PolicyAt<'_>) -> AlertRule {
    let settings = policy.settings(rule);
    AlertRule {
        name: rule.name().to_owned(),
        description: rule.description().to_owned(),
        severity: severity(rule),
        threshold: settings.threshold,
        unit: rule.unit().to_owned(),
        for_seconds: settings.duration.as_secs(),
        enabled: settings.enabled,
    }
}

fn describe_silence(id: u64, silence: &cluster::Silence) -> Silence {
    let cluster::Silence { rule, labels, until_ms, by, comment } = silence.clone();
    Silence { id, rule, labels, until_ms, by, comment }
}

fn describe_receiver(kind: Receiver, queued: usize, error: Option<String>) -> AlertReceiver {
    AlertReceiver { name: kind.name().to_owned(), format: kind.name().to_owned(), queued: queued as u64, error }
}

fn find_rule(name: &str) -> Result<Rule, Error> {
    Rule::named(name).ok_or_else(|| {
        let names = Rule::all().map(Rule::name).collect::<Vec<_>>().join(", ");
        let name = stdx::escape(stdx::escape::prefix(name.as_bytes(), 64));
        Error::new(ErrorCode::AlertNotFound, format!("there is no alert rule \"{name}\"; the rules are {names}"))
    })
}

pub async fn update_rule(node: &Node, name: &str, request: UpdateAlertRule) -> Result<AlertRule, Error> {
    let (rule, UpdateAlertRule { threshold, for_seconds, enabled, reset }) = (find_rule(name)?, request);
    match (threshold, rule.threshold_max()) {
        (Some(_), None) => return Err(invalid(format!("{} has no threshold; change how long it waits", rule.name()))),
        (Some(value), Some(max)) if !(0.0..=max).contains(&value) => {
            return Err(invalid(format!("the threshold of {} is from 0 to {max} {}", rule.name(), rule.unit())));
        }
        _ if for_seconds > Some(ALERT_SECONDS_MAX) => return Err(invalid("a rule can wait for at most a year")),
        _ => {}
    }
    let threshold_micros = threshold.map(|value| (value * 1e6).round() as u64);
    let overrides = AlertOverrides { threshold_micros, for_seconds, enabled };
    commit(node, AlertChange::Set { rule: rule.name().to_owned(), reset, overrides }).await?;
    Ok(describe_rule(rule, &PolicyAt(&node.shared.table().map.alerts, clock::wall())))
}

pub async fn silence(node: &Node, caller: &Caller, request: CreateSilence) -> Result<Silence, Error> {
    let CreateSilence { rule, labels, seconds, comment } = request;
    let rule = if rule.trim() == "*" { None } else { Some(find_rule(&rule)?) };
    if !(1..=ALERT_SECONDS_MAX).contains(&seconds) {
        return Err(invalid("a silence lasts from a second to a year"));
    }
    if comment.chars().count() > SILENCE_COMMENT_MAX {
        return Err(invalid(format!("a comment has at most {SILENCE_COMMENT_MAX} characters")));
    }
    let silence = cluster::Silence {
        rule: rule.map_or("*", Rule::name).to_owned(),
        labels: checked_labels(node, rule, &labels)?,
        until_ms: clock::wall().0 + seconds * 1000,
        by: caller.identity.as_ref().map_or_else(String::new, |identity| stdx::escape(&identity.name).to_string()),
        comment,
    };
    commit(node, AlertChange::Silence(silence.clone())).await?;
    let map = node.shared.table().map.clone();
    let added = map.alerts.silences.iter().find(|(_, known)| **known == silence);
    let gone = || Error::new(ErrorCode::Conflict, "the silence was added, and removed again meanwhile");
    added.map(|(id, silence)| describe_silence(*id, silence)).ok_or_else(gone)
}

/// Refuses labels with which a silence would never match.
fn checked_labels(
    node: &Node,
    rule: Option<Rule>,
    labels: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    if labels.keys().any(|name| name != "node") {
        return Err(invalid("the only label is `node`"));
    }
    let Some(written) = labels.get("node") else { return Ok(BTreeMap::new()) };
    if let Some(rule) = rule.filter(|rule| !rule.is_per_node()) {
        return Err(invalid(format!("{} is about the whole cluster, and has no label `node`", rule.name())));
    }
    match written.trim().trim_start_matches('n').parse::<u64>() {
        Ok(id) if node.shared.table().map.nodes.contains_key(&id) => Ok([("node".to_owned(), id.to_string())].into()),
        Ok(id) => Err((&Refusal::NoNode(id)).into()),
        Err(_) => Err(invalid("the label `node` is a node's number")),
    }
}

pub async fn unsilence(node: &Node, id: &str) -> Result<(), Error> {
    let unknown = |_| Error::new(ErrorCode::AlertNotFound, format!("there is no silence {id:?}"));
    commit(node, AlertChange::Unsilence(id.parse().map_err(unknown)?)).await
}

/// Commits a change, and waits until every reachable node applies it.
async fn commit(node: &Node, change: AlertChange) -> Result<(), Error> {
    commit_policy(node, "the alert policy", AdminCommand::Alerts { change }).await
}

pub async fn test(alerts: &Alerts) -> Result<AlertTest, Error> {
    let node = &alerts.node;
    if alerts.senders.is_empty() {
        let why = "this node has no receiver; set alerts.webhook.url, alerts.slack.url or alerts.alertmanager.url";
        return Err(Error::new(ErrorCode::Conflict, why));
    }
    let notification = &Notification::test(node.id.0, clock::wall().0);
    let send = |sender: Arc<Sender>| async move {
        describe_receiver(sender.kind, 0, sender.send(notification).await.err().map(|error| error.why))
    };
    Ok(AlertTest { node: node.id.0, receivers: join_all(alerts.senders.iter().cloned().map(send)).await })
}

/// Adds the metrics of alerts and their notifications.
pub fn collect(alerts: &Alerts, metrics: &mut Registry) {
    let (node, list) = (&alerts.node, list(alerts));
    let help = "Whether this node evaluates the rules.";
    metrics.gauge("polder_alert_evaluator", help, list.evaluator == Some(node.id.0));
    let mut firing = metrics.gauges("polder_alerts_firing", "Built-in alerts that fire, as known to this node.");
    for rule in Rule::all().map(Rule::name) {
        let is_firing = |alert: &&Alert| alert.rule == rule && alert.state == AlertState::Firing;
        firing.set(&[("rule", rule)], list.alerts.iter().filter(is_firing).count());
    }
    let help = "Notifications that left a full queue unsent.";
    metrics.counter("polder_alert_notifications_dropped_total", help, alerts.overflowed.load(Relaxed));
    let mut queued = metrics.gauges("polder_alert_notifications_queued", "Notifications that wait for a receiver.");
    for receiver in &list.receivers {
        queued.set(&[("receiver", receiver.name.as_str())], receiver.queued);
    }
    let help = "Requests to receivers: sent, failed and tried again, or rejected for good.";
    let mut requests = metrics.counters("polder_alert_notifications_total", help);
    for sender in &alerts.senders {
        for (outcome, count) in [("sent", &sender.sent), ("failed", &sender.failed), ("rejected", &sender.rejected)] {
            requests.set(&[("receiver", sender.kind.name()), ("outcome", outcome)], count.load(Relaxed));
        }
    }
}
