//! Events, log levels and debug information in the admin API.

use api::{
    DebugInfo, EVENTS_MAX, Error, ErrorCode, Event, EventPage, EventQuery, LogLevels, NodeLogLevel, SetLogLevel,
};
use cluster::Refusal;
use host::admin::handlers::invalid;
use host::logging::{journal, level};
use host::{Gathered, Json, Node, VERSION, clock};
use std::sync::Arc;
use std::time::Duration;

/// Asks a node for its events.
pub static EVENTS: Json<EventQuery, Vec<Event>> = Json::new("events");
/// Reads the log level, after changing it if there is a [`SetLogLevel`].
pub static LOG_LEVEL: Json<Option<SetLogLevel>, NodeLogLevel> = Json::new("log-level");

const DEFAULT_LIMIT: u32 = 200;
/// Each event is compared with every kind of a query.
const KINDS_MAX: usize = 64;

pub async fn query(node: &Arc<Node>, query: &EventQuery) -> Result<EventPage, Error> {
    if query.limit > Some(EVENTS_MAX) || query.kinds.len() > KINDS_MAX {
        let why = format!("`limit` is at most {EVENTS_MAX}, and `kinds` has at most {KINDS_MAX} items");
        return Err(invalid(why));
    }
    let Gathered { reports, missing } = node.calls.gather(&EVENTS, query).await;
    let mut events: Vec<Event> = reports.into_values().flatten().collect();
    events.sort_by_key(|event| std::cmp::Reverse((event.time_ms, event.node, event.seq)));
    events.truncate(limit(query));
    Ok(EventPage { events, missing })
}

fn limit(query: &EventQuery) -> usize {
    query.limit.unwrap_or(DEFAULT_LIMIT) as usize
}

/// This node's events.
pub fn own(node: &Node, query: &EventQuery) -> Vec<Event> {
    journal::query(node.id.0, query, limit(query))
}

/// The log levels of all nodes, after a change if one is given.
pub async fn log_levels(node: &Arc<Node>, change: Option<SetLogLevel>) -> Result<LogLevels, Error> {
    let only = change.as_ref().and_then(|change| change.node);
    if let Some(unknown) = only.filter(|id| *id != node.id.0 && !node.shared.table().map.nodes.contains_key(id)) {
        return Err((&Refusal::NoNode(unknown)).into());
    }
    if change.as_ref().is_some_and(|change| change.seconds == Some(0)) {
        return Err(invalid("a temporary level lasts at least a second"));
    }
    if change.is_some() {
        node.audit.record_start().await.map_err(|why| Error::new(ErrorCode::Unavailable, why.to_string()))?;
    }
    let Gathered { reports, missing } = node.calls.gather(&LOG_LEVEL, &change).await;
    if let Some(id) = only.filter(|id| missing.contains(id)) {
        return Err(Error::new(ErrorCode::Unavailable, format!("node {id} does not answer")));
    }
    Ok(LogLevels { nodes: reports.into_values().collect(), missing })
}

/// This node's log level, after the change if that is meant for it.
pub fn own_log_level(node: &Node, change: Option<SetLogLevel>) -> NodeLogLevel {
    if let Some(change) = change.filter(|change| change.node.is_none_or(|id| id == node.id.0)) {
        level::set(change.level, change.seconds.map(|seconds| Duration::from_secs(seconds.into())));
    }
    let (level, left) = level::current();
    NodeLogLevel { node: node.id.0, level, seconds_left: left.map(|left| left.as_secs_f64().ceil() as u64) }
}

pub fn debug_info(node: &Node) -> DebugInfo {
    let mut log = journal::lines(node.id.0);
    // A password is sometimes typed in place of a user's name.
    log.iter_mut().filter(|line| line.kind.is_empty()).for_each(|line| drop(line.fields.remove("user")));
    DebugInfo {
        node: node.id.0,
        version: VERSION.to_owned(),
        system: format!("{} {}", platform::os_release().unwrap_or_default(), std::env::consts::ARCH),
        uptime_seconds: clock::now().since(node.gateway.started).as_secs(),
        now_ms: clock::machine().0,
        configuration: node.config.effective_with_keys(&node.keys.settings()),
        log,
    }
}
