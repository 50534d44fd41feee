//! Notifications, and their JSON for each kind of receiver.

use crate::Episode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use stdx::show_time_ms;

/// Alertmanager resolves an alert at its `endsAt`. A firing one is posted again long before that.
const ALERTMANAGER_LIFETIME_MS: u64 = 3_600_000;
const TEST_LIFETIME_MS: u64 = 120_000;

/// A destination of notifications. A cluster has at most one of each kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Receiver {
    /// Any HTTP endpoint that takes Polder's own JSON.
    Webhook,
    /// A Slack incoming webhook, or a service with the same format.
    Slack,
    /// Alertmanager's API v2.
    Alertmanager,
}

impl Receiver {
    /// All kinds.
    pub const ALL: [Receiver; 3] = [Receiver::Webhook, Receiver::Slack, Receiver::Alertmanager];

    /// Its name in settings and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Receiver::Webhook => "webhook",
            Receiver::Slack => "slack",
            Receiver::Alertmanager => "alertmanager",
        }
    }
}

/// What a notification says about its alert.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Status {
    /// It has begun.
    Firing,
    /// It has ended.
    Resolved,
}

impl Status {
    /// The name in notifications.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Status::Firing => "firing",
            Status::Resolved => "resolved",
        }
    }
}

/// One message to one receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notification {
    /// The ID of the episode.
    pub episode: String,
    /// Whether the episode has begun or ended.
    pub status: Status,
    /// `None` for a test.
    pub alert: Option<crate::Alert>,
    /// What was observed.
    pub summary: String,
    /// When the condition began.
    pub since_ms: u64,
    /// When it ended, if the status is `Resolved`.
    pub ended_ms: Option<u64>,
}

impl Notification {
    pub(crate) fn of(id: &str, episode: &Episode, status: Status) -> Notification {
        Notification {
            episode: id.to_owned(),
            status,
            alert: Some(episode.alert),
            summary: episode.summary.clone(),
            since_ms: episode.since_ms,
            ended_ms: episode.ended_ms.filter(|_| status == Status::Resolved),
        }
    }

    /// The notification of `polder alerts test`.
    #[must_use]
    pub fn test(node: u64, now_ms: u64) -> Notification {
        Notification {
            episode: format!("test/{now_ms}-{node}"),
            status: Status::Firing,
            alert: None,
            summary: format!("This is a test from node {node}. Nothing is wrong."),
            since_ms: now_ms,
            ended_ms: None,
        }
    }

    /// The same for every attempt and every sender.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}/{}", self.episode, self.status.name())
    }

    /// The body of the request.
    #[must_use]
    pub fn body(&self, receiver: Receiver, cluster: &str, now_ms: u64) -> Value {
        match receiver {
            Receiver::Webhook => self.for_webhook(cluster),
            Receiver::Slack => self.for_slack(cluster),
            Receiver::Alertmanager => Notification::for_alertmanager(std::slice::from_ref(self), cluster, now_ms),
        }
    }

    fn rule(&self) -> &'static str {
        self.alert.map_or("test", |alert| alert.rule.name())
    }

    fn severity(&self) -> &'static str {
        self.alert.map_or("info", |alert| alert.rule.severity().name())
    }

    fn remedy(&self) -> &'static str {
        self.alert.map_or("", |alert| alert.rule.remedy())
    }

    fn labels(&self) -> BTreeMap<String, String> {
        self.alert.map(crate::Alert::labels).unwrap_or_default()
    }

    fn for_webhook(&self, cluster: &str) -> Value {
        json!({
            "id": self.id(),
            "episode": self.episode,
            "fingerprint": self.alert.map_or_else(|| "test".to_owned(), crate::Alert::fingerprint),
            "status": self.status.name(),
            "cluster": cluster,
            "rule": self.rule(),
            "severity": self.severity(),
            "labels": self.labels(),
            "summary": self.summary,
            "remedy": self.remedy(),
            "since_ms": self.since_ms,
            "ended_ms": self.ended_ms,
        })
    }

    fn for_slack(&self, cluster: &str) -> Value {
        // These three begin Slack's links and mentions.
        let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let (summary, remedy) = (escape(&self.summary), self.remedy());
        let (colour, details) = match (self.ended_ms, self.severity()) {
            (Some(end), _) => {
                ("good", format!("Ended after {} s: {summary}", end.saturating_sub(self.since_ms) / 1000))
            }
            (None, "critical") => ("danger", format!("{summary}\n{remedy}")),
            (None, _) => ("warning", format!("{summary}\n{remedy}")),
        };
        let node = self.alert.and_then(|alert| alert.node).map(|node| format!(" on node {node}")).unwrap_or_default();
        let title = format!("[{}] {}{node} in cluster {cluster}", self.status.name().to_uppercase(), self.rule());
        let attachment = json!({ "color": colour, "text": details, "fallback": details, "footer": self.id() });
        json!({ "text": escape(&title), "attachments": [attachment] })
    }

    /// One request to Alertmanager with several alerts.
    #[must_use]
    pub fn for_alertmanager(notifications: &[Notification], cluster: &str, now_ms: u64) -> Value {
        let describe = |notification: &Notification| {
            let Notification { alert, since_ms, ended_ms, .. } = *notification;
            let name = alert.map_or_else(|| "PolderTest".to_owned(), |alert| alert.rule.prometheus_name());
            let mut labels = notification.labels();
            let common = [("alertname", &*name), ("cluster", cluster), ("severity", notification.severity())];
            labels.extend(common.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let lifetime_ms = if alert.is_some() { ALERTMANAGER_LIFETIME_MS } else { TEST_LIFETIME_MS };
            json!({
                "labels": labels,
                "annotations": {
                    "summary": notification.summary,
                    "description": notification.remedy(),
                    "episode": notification.episode,
                },
                "startsAt": show_time_ms(since_ms),
                "endsAt": show_time_ms(ended_ms.unwrap_or(now_ms.max(since_ms).saturating_add(lifetime_ms))),
            })
        };
        notifications.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Alert, Rule};

    fn notification(status: Status) -> Notification {
        let alert = Alert { rule: Rule::NodeDown, node: Some(3) };
        let (summary, deliveries) = ("<!channel> & co".to_owned(), BTreeMap::new());
        Notification::of("e", &Episode { alert, summary, since_ms: 1_000, ended_ms: Some(61_000), deliveries }, status)
    }

    #[test]
    fn alertmanager_gets_an_end_in_the_future_until_the_alert_is_resolved() {
        let [firing, resolved] =
            [Status::Firing, Status::Resolved].map(|s| notification(s).body(Receiver::Alertmanager, "prod", 120_000));
        let labels = json!({ "alertname": "PolderNodeDown", "cluster": "prod", "node": "3", "severity": "critical" });
        assert_eq!([&firing[0]["labels"], &resolved[0]["labels"]], [&labels; 2]);
        assert_eq!(
            [&firing[0]["endsAt"], &resolved[0]["endsAt"]],
            ["1970-01-01T01:02:00.000Z", "1970-01-01T00:01:01.000Z"]
        );
    }

    #[test]
    fn a_summary_mentions_nobody_in_slack() {
        let body = notification(Status::Resolved).body(Receiver::Slack, "prod", 0);
        assert_eq!(body["text"], "[RESOLVED] node-down on node 3 in cluster prod");
        assert_eq!(body["attachments"][0]["text"], "Ended after 60 s: &lt;!channel&gt; &amp; co");
    }
}
