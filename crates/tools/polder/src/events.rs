//! `polder events` and `polder log-level`.

mod sentence;

use crate::admin::{Failure, Output, call};
use crate::cli::{EventsArgs, LogLevelArgs, check_time_range};
use crate::cluster::names;
use crate::table::{row, table};
use api::{Client, ClientError, EVENTS_MAX, Event, EventPage, EventQuery, EventSeverity, SetLogLevel};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;
use stdx::{escape, escape_json, show_span};

const DEFAULT_LIMIT: u32 = 100;
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// How far `--follow` looks back from the newest event, for nodes that were unreachable or whose clocks are behind.
const FOLLOW_OVERLAP_MS: u64 = 300_000;

/// Runs `polder events`.
pub fn run(args: EventsArgs) -> Result<ExitCode, Failure> {
    check_time_range(args.since, args.until).map_err(Failure::usage)?;
    let client = args.connection.client()?;
    let limit = args.limit.unwrap_or(if args.since.is_some() { EVENTS_MAX } else { DEFAULT_LIMIT });
    let query = EventQuery {
        since_ms: args.since,
        until_ms: args.until,
        limit: Some(if args.follow { EVENTS_MAX } else { limit }),
        severity: args.severity,
        kinds: args.kinds,
        node: args.node,
    };
    let page = call(&client, |client| client.query_events(&query))?;
    if let Some(node) = args.node.filter(|_| page.events.is_empty())
        && !call(&client, Client::map)?.nodes.contains_key(&node)
    {
        return Err(Failure::usage(format!("there is no node {node}; `polder node list` shows the nodes")));
    }
    report_missing(&page.missing);
    if !args.json {
        report_unseen_kinds(&client, &query.kinds, &page);
    }
    if args.follow {
        return follow(&client, query, page, limit as usize, args.json);
    }
    if page.events.is_empty() && !args.json {
        eprintln!("polder: no events match");
    } else if page.events.len() == limit as usize && args.since.is_some() {
        eprintln!("polder: the list is cut at --limit {limit}; --until shows earlier events");
    }
    Output { text: page.events.iter().rev().map(render).collect(), json: json!(page) }.print(args.json);
    Ok(ExitCode::SUCCESS)
}

/// Points out kinds that may be misspelt. They are not refused, because a node of another release may know them.
fn report_unseen_kinds(client: &Client, wanted: &[String], page: &EventPage) {
    let mut unseen: Vec<&str> = wanted.iter().map(String::as_str).collect();
    unseen.retain(|kind| page.events.iter().all(|event| event.kind != *kind));
    if unseen.is_empty() {
        return;
    }
    let Ok(recent) = client.query_events(&EventQuery { limit: Some(EVENTS_MAX), ..EventQuery::default() }) else {
        return;
    };
    let kinds: BTreeSet<&str> = recent.events.iter().map(|event| event.kind.as_str()).collect();
    unseen.retain(|kind| !kinds.contains(kind));
    if !unseen.is_empty() {
        let (unseen, kinds) = (unseen.join(" or "), Vec::from_iter(kinds).join(", "));
        eprintln!("polder: no recent event has the kind {unseen}\n    recent kinds: {kinds}");
    }
}

fn report_missing(missing: &[u64]) {
    if !missing.is_empty() {
        eprintln!("polder: no answer from {}", names('n', missing));
    }
}

/// Prints the newest `backlog` events of `page`, then new ones until the reader goes. It outlasts restarts of the node.
fn follow(
    client: &Client,
    mut query: EventQuery,
    mut page: EventPage,
    mut backlog: usize,
    as_json: bool,
) -> Result<ExitCode, Failure> {
    let (mut seen, since_ms) = (BTreeSet::new(), query.since_ms);
    let mut is_failing = false;
    loop {
        let mut text = String::new();
        for (age, event) in page.events.iter().enumerate().rev() {
            // Numbers start again when a node restarts, and events move when the time steps back.
            let logged_ms = event.fields.get("logged_ms").and_then(|time| time.as_u64()).unwrap_or(event.time_ms);
            if seen.insert((event.node, logged_ms, event.seq)) && age < backlog {
                text += &if as_json { escape_json(&json!(event).to_string()) + "\n" } else { render(event) };
            }
        }
        if io::stdout().write_all(text.as_bytes()).is_err() {
            return Ok(ExitCode::SUCCESS);
        }
        // After a step back of the time the page is empty, and the next query starts over.
        let newest_ms = page.events.iter().map(|event| event.time_ms.saturating_sub(FOLLOW_OVERLAP_MS)).max();
        (query.since_ms, backlog) = (since_ms.max(newest_ms), usize::MAX);
        std::thread::sleep(FOLLOW_INTERVAL);
        match client.query_events(&query) {
            Ok(next) => {
                if next.missing != page.missing {
                    report_missing(&next.missing);
                }
                (page, is_failing) = (next, false);
            }
            Err(ClientError::Api(error)) if !error.retryable => return Err(Failure::of_call(client, error.into())),
            Err(error) if !std::mem::replace(&mut is_failing, true) => eprintln!("polder: {error}; trying again"),
            Err(_) => {}
        }
    }
}

/// One line, with the time in UTC as in the logs.
fn render(event: &Event) -> String {
    let severity = match event.severity {
        EventSeverity::Info => "INFO ",
        EventSeverity::Warning => "WARN ",
        EventSeverity::Error => "ERROR",
    };
    let (time, sentence) = (stdx::show_time_ms(event.time_ms), sentence::describe(event));
    let line = format!("{time} n{} {severity} {:<20} {sentence}", event.node, event.kind);
    format!("{}\n", escape(&line))
}

/// Runs `polder log-level`.
pub fn log_level(args: &LogLevelArgs) -> Result<Output, Failure> {
    let seconds = args.duration.map(|duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX));
    let mut levels = call(&args.connection.client()?, |client| match args.level {
        Some(level) => client.set_log_level(&SetLogLevel { level, node: args.node, seconds }),
        None => client.log_levels(),
    })?;
    let is_wanted = |node: u64| args.node.is_none_or(|wanted| wanted == node);
    levels.nodes.retain(|level| is_wanted(level.node));
    levels.missing.retain(|node| is_wanted(*node));
    if let Some(node) = args.node.filter(|_| levels.nodes.is_empty() && levels.missing.is_empty()) {
        return Err(Failure::usage(format!("there is no node {node}")));
    }
    let mut rows = vec![row([&"node", &"level"])];
    rows.extend(levels.nodes.iter().map(|level| {
        let left = level.seconds_left.map(|left| format!("for another {}", show_span(Duration::from_secs(left))));
        row([&format!("n{}", level.node), &level.level.name(), &left.unwrap_or_default()])
    }));
    rows.extend(levels.missing.iter().map(|node| row([&format!("n{node}"), &"?", &"no answer"])));
    Ok(Output { text: table(&rows), json: json!(levels) })
}
