//! Built-in alerts: what fires, the rules, silences and receivers.

use crate::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest silence, and the longest time for which a rule can wait: a year.
pub const ALERT_SECONDS_MAX: u64 = 365 * 86_400;
/// The longest comment of a silence, in characters.
pub const SILENCE_COMMENT_MAX: usize = 256;

/// The alerts as the answering node last heard of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertList {
    /// The pending and firing alerts; firing and critical ones first.
    pub alerts: Vec<Alert>,
    /// All rules.
    pub rules: Vec<AlertRule>,
    /// The silences that have not expired.
    pub silences: Vec<Silence>,
    /// Where notifications go.
    pub receivers: Vec<AlertReceiver>,
    /// The node that evaluates the rules. Null after a start, during a hand-over, and below cluster version 22.
    pub evaluator: Option<u64>,
    /// When the rules were last evaluated, as far as this node knows.
    pub evaluated_ms: Option<u64>,
}

/// An alert whose condition holds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Alert {
    /// The name of its rule, which is also its anchor in docs/runbooks.md.
    pub rule: String,
    /// How urgent it is.
    pub severity: Severity,
    /// What was observed. The wording may change between releases.
    pub summary: String,
    /// What to do about it.
    pub remedy: String,
    /// `node` for an alert about one node.
    pub labels: BTreeMap<String, String>,
    /// Whether it fires yet.
    pub state: AlertState,
    /// When the condition began.
    pub since_ms: u64,
    /// Whether a silence matches it.
    pub silenced: bool,
    /// The receivers that have been told.
    pub notified: Vec<String>,
}

/// The state of an alert.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertState {
    /// The condition has not yet held for the rule's `for_seconds`.
    Pending,
    /// It has.
    Firing,
}

/// A built-in rule with its current settings.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertRule {
    /// Its name, such as `node-down`.
    pub name: String,
    /// What it detects.
    pub description: String,
    /// The severity of its alerts.
    pub severity: Severity,
    /// Null if the rule has none.
    pub threshold: Option<f64>,
    /// The unit of the threshold: `shards`, `percent`, `seconds`, `days`, or empty.
    pub unit: String,
    /// How long the condition must hold before the alert fires.
    pub for_seconds: u64,
    /// Whether it is evaluated.
    pub enabled: bool,
}

/// A change of a rule. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateAlertRule {
    /// In the rule's unit.
    pub threshold: Option<f64>,
    /// How long the condition must hold.
    #[schemars(range(max = ALERT_SECONDS_MAX))]
    pub for_seconds: Option<u64>,
    /// Turns the rule on or off.
    pub enabled: Option<bool>,
    /// Returns the fields that are left out to their defaults.
    pub reset: bool,
}

/// Keeps matching alerts from being notified.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    /// Its ID, which is never used again.
    pub id: u64,
    /// The name of a rule, or `*` for all.
    pub rule: String,
    /// Labels that an alert must have.
    pub labels: BTreeMap<String, String>,
    /// When it expires.
    pub until_ms: u64,
    /// The user who added it; empty without a login.
    pub by: String,
    /// Why.
    pub comment: String,
}

/// A silence to add.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSilence {
    /// The name of a rule, or `*` for all.
    pub rule: String,
    /// Labels that an alert must have. The only label is `node`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// How long it lasts.
    #[schemars(range(min = 1, max = ALERT_SECONDS_MAX))]
    pub seconds: u64,
    /// Why.
    #[serde(default)]
    #[schemars(length(max = SILENCE_COMMENT_MAX))]
    pub comment: String,
}

/// A destination of notifications. Its URL is a secret.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertReceiver {
    /// Its table in the settings: `webhook`, `slack` or `alertmanager`.
    pub name: String,
    /// The format of its requests: `webhook`, `slack` or `alertmanager`.
    pub format: String,
    /// The notifications that wait for it.
    pub queued: u64,
    /// Why the last request failed; null if it succeeded.
    pub error: Option<String>,
}

/// The outcome of a test notification.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertTest {
    /// The node that sent it.
    pub node: u64,
    /// Each of its receivers.
    pub receivers: Vec<AlertReceiver>,
}
