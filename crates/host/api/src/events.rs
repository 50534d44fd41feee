//! The cluster's recent events, the nodes' log levels, and a node's part of a debug bundle.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The most events of a page.
pub const EVENTS_MAX: u32 = 2_000;

/// Asks for events.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EventQuery {
    /// Events from this time on, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// Events before this time.
    pub until_ms: Option<u64>,
    /// The most events to return: the newest that match. By default, 200.
    #[schemars(range(max = EVENTS_MAX))]
    pub limit: Option<u32>,
    /// Events of at least this severity.
    pub severity: Option<EventSeverity>,
    /// Events of these kinds. By default, all.
    pub kinds: Vec<String>,
    /// Events of this node.
    pub node: Option<u64>,
}

/// Events of all nodes that answered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventPage {
    /// Newest first, by the clocks of their nodes.
    pub events: Vec<Event>,
    /// The nodes that did not answer.
    pub missing: Vec<u64>,
}

/// Something that happened on a node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// When, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node that logged it.
    pub node: u64,
    /// Tells apart a node's events of the same millisecond, and orders them.
    pub seq: u64,
    /// How much it matters.
    pub severity: EventSeverity,
    /// The stable name, such as `leader-elected`. docs/operate/troubleshooting.md lists them.
    pub kind: String,
    /// For people. The wording may change between releases.
    pub message: String,
    /// The other fields of the log line: strings, numbers and booleans.
    pub fields: BTreeMap<String, Value>,
}

/// How much an event matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventSeverity {
    /// Normal operation.
    Info,
    /// A problem that the cluster works around.
    Warning,
    /// Damage, or a failure that stops something.
    Error,
}

/// The least severe level that is logged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    /// Nothing.
    Off,
    /// Errors.
    Error,
    /// Also warnings.
    Warn,
    /// Also normal operation.
    Info,
    /// Also connections and role changes.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// The name in JSON and in `log.level`.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["off", "error", "warn", "info", "debug", "trace"][self as usize]
    }
}

/// Changes the log level until the nodes restart.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetLogLevel {
    /// The level.
    pub level: LogLevel,
    /// Only on this node. By default, on all that can be reached.
    pub node: Option<u64>,
    /// Returns to the previous level after this time.
    pub seconds: Option<u32>,
}

/// The log level of each node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogLevels {
    /// The nodes that answered.
    pub nodes: Vec<NodeLogLevel>,
    /// The nodes that did not.
    pub missing: Vec<u64>,
}

/// The log level of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeLogLevel {
    /// The node.
    pub node: u64,
    /// Its level.
    pub level: LogLevel,
    /// The time left, if the level is temporary.
    pub seconds_left: Option<u64>,
}

/// What a bug report needs to know about a node's process.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DebugInfo {
    /// The node.
    pub node: u64,
    /// Its version of Polder.
    pub version: String,
    /// Its operating system and architecture.
    pub system: String,
    /// The time since it started.
    pub uptime_seconds: u64,
    /// Its clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The settings that it started with, in TOML, without secrets.
    pub configuration: String,
    /// Its latest log lines of level info and above, oldest first. `kind` is empty for a line that is no event.
    pub log: Vec<Event>,
}
