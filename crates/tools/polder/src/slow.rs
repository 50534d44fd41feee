//! `polder slow`: the slow requests of all nodes, with their stages.

use crate::admin::{self, Failure, Output};
use crate::cli::SlowArgs;
use crate::cluster::names;
use crate::table::{align, row};
use api::{Client, SlowRequest, SlowRequests, Stage};
use serde_json::json;
use stdx::{WallMs, escape};

/// The columns that stand for a request's duration.
const BAR_COLUMNS: usize = 40;

/// Runs the command.
pub fn run(args: &SlowArgs) -> Result<Output, Failure> {
    let client = args.connection.client()?;
    let mut slow = admin::call(&client, Client::slow_requests)?;
    let kept = slow.requests.len();
    slow.requests.retain(|request| {
        args.namespace.as_ref().is_none_or(|namespace| request.namespace == *namespace)
            && args.trace.as_ref().is_none_or(|id| request.trace_id.starts_with(&id.trim().to_ascii_lowercase()))
    });
    if args.slowest {
        slow.requests.sort_by(|a, b| b.duration_seconds.total_cmp(&a.duration_seconds));
    }
    slow.requests.truncate(args.limit as usize);
    Ok(Output { text: render(&slow, kept), json: json!(slow) })
}

fn render(slow: &SlowRequests, kept: usize) -> String {
    let mut text: String = slow.requests.iter().map(render_request).collect();
    text += &match kept {
        0 => "No slow request since the nodes started. ".to_owned(),
        _ => format!("Showing {} of {kept} slow requests. ", slow.requests.len()),
    };
    text += &if slow.threshold_seconds > 0.0 {
        format!("The threshold is {}.\n", duration(slow.threshold_seconds))
    } else {
        "This node keeps none of its own: its telemetry.slow_threshold is 0.\n".to_owned()
    };
    if !slow.missing.is_empty() {
        text += &format!("No answer from {}: unreachable, or not upgraded yet.\n", names('n', &slow.missing));
    }
    text
}

fn render_request(request: &SlowRequest) -> String {
    let SlowRequest { node, protocol, namespace, command, trace_id, .. } = request;
    let (time, took) = (stdx::show_time(WallMs(request.time_ms)), duration(request.duration_seconds));
    let error = request.error.as_ref().map_or_else(String::new, |code| format!(", failed with {code}"));
    let head = format!("{time}  {command} took {took}{error}  ({protocol}, namespace {namespace}, via n{node})");
    let longest = request.longest_stage();
    let mut rows = vec![row([&"STAGE", &"NODE", &"START", &"DURATION"])];
    rows.extend(request.stages.iter().map(|stage| {
        let name = format!("{}{}", "  ".repeat(stage.depth.min(8) as usize), stage.name);
        let (start, took) = (duration(stage.start_seconds), duration(stage.duration_seconds));
        let mark = if longest.is_some_and(|longest| std::ptr::eq(longest, stage)) { "<- longest" } else { "" };
        let bar = bar(stage, request.duration_seconds);
        row([&name, &format!("n{}", stage.node), &format!("{start:>9}"), &format!("{took:>9}"), &bar, &mark])
    }));
    rows[0][2..].iter_mut().for_each(|title| *title = format!("{title:>9}"));
    let table: String = align(&rows).iter().map(|line| format!("  {line}\n")).collect();
    format!("{}\n  trace {}\n{table}\n", escape(&head), escape(trace_id))
}

/// The stage's place within its request. `>` marks one that ended after the reply.
fn bar(stage: &Stage, total_seconds: f64) -> String {
    let column = |seconds: f64| (seconds / total_seconds * BAR_COLUMNS as f64).round() as usize;
    let start = column(stage.start_seconds).min(BAR_COLUMNS - 1);
    let end = column(stage.start_seconds + stage.duration_seconds);
    let filled = if end <= start { ".".to_owned() } else { "#".repeat(end.min(BAR_COLUMNS) - start) };
    format!("|{:BAR_COLUMNS$}{}", " ".repeat(start) + &filled, if end > BAR_COLUMNS { '>' } else { '|' })
}

/// `0.04 ms`, `312 ms`, `5.02 s`.
fn duration(seconds: f64) -> String {
    match seconds * 1_000.0 {
        ms if ms < 10.0 => format!("{ms:.2} ms"),
        ms if ms < 999.5 => format!("{ms:.0} ms"),
        _ => format!("{seconds:.2} s"),
    }
}
