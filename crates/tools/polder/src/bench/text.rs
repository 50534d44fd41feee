//! The text of `polder bench`: its progress, its report, and its errors with their remedies.

use crate::admin::Failure;
use crate::cli::{BenchArgs, EXIT_INTERRUPTED};
use crate::table;
use bench::{
    Cleanup, ConnectError, Error, Operation, Phase, Plan, Progress, Protocol, RateReport, Report, Series, Target,
};
use indicatif::HumanCount;
use std::io::ErrorKind;
use stdx::{Size, escape};

/// In a shorter run, one pause near the end looks like a rate that is too high.
const CONCLUSIVE_SECONDS: f64 = 10.0;
const LOG_IN: &str = "log in with --profile, --cert, --login or --token-file";
const CHECK_LOGIN: &str = "check the user and the password or token";
const LIST_NAMESPACES: &str = "`polder namespace list` shows the namespaces and their layouts";

/// The activity and the detail of the progress bar.
pub fn progress(now: &Progress) -> (&'static str, String) {
    let counted = |unit| format!("{} of {} {unit}", HumanCount(now.done), HumanCount(now.total));
    match now.phase {
        Phase::Checking => ("checking", String::new()),
        Phase::Loading => ("loading", counted("keys")),
        Phase::Connecting => ("connecting", counted("clients")),
        Phase::WarmingUp => ("warming up", String::new()),
        Phase::Measuring => {
            let per_second = HumanCount(now.requests * 1_000 / now.done.max(1));
            ("measuring", format!("{per_second}/s, {}", plural(now.errors, "error")))
        }
        Phase::Deleting => ("deleting", counted("keys")),
    }
}

/// The report for people.
pub fn report(target: &Target, plan: &Plan, report: &Report) -> String {
    let mut sections = vec![table::align(&settings(target, plan, report)), table::align(&results(target, report))];
    if report.errors.is_empty() {
        sections.push(vec!["No request failed.".to_owned()]);
    } else {
        let header = table::row([&"error", &"requests", &"example"]);
        let rows = report.errors.iter().map(|kind| table::row([&kind.kind, &HumanCount(kind.count), &kind.example]));
        let mut lines =
            vec![format!("{} failed, and the figures above leave them out:", plural(report.error_count(), "request"))];
        lines.extend(table::align(&std::iter::once(header).chain(rows).collect::<Vec<_>>()));
        sections.push(lines);
    }
    sections.extend(report.rate.as_ref().map(|rate| verdict(rate, plan, report)));
    if report.is_generator_saturated() {
        sections.push(vec![format!(
            "The load generator was running or waiting for a CPU {:.0} % of the time, so it may be the limit.\n\
             Run it on a machine of its own, or raise --threads.",
            report.generator_busy * 100.0
        )]);
    }
    sections.iter().map(|lines| lines.join("\n") + "\n").collect::<Vec<_>>().join("\n")
}

fn settings(target: &Target, plan: &Plan, report: &Report) -> [Vec<String>; 4] {
    let mut port = format!("{}{}", target.protocol, if report.sharded { " Cluster" } else { "" });
    port += if target.tls.is_some() { " over TLS" } else { "" };
    port.extend(target.namespace.as_ref().map(|name| format!(", namespace {name}")));
    let write = write_name(target);
    let mix = match plan.read_percent {
        0 => write.to_owned(),
        100 => "GET".to_owned(),
        reads => format!("{reads} % GET, {} % {write}", 100 - reads),
    };
    let pace = plan.rate.map_or("closed loop".to_owned(), |rate| format!("open loop at {}/s", HumanCount(rate)));
    let (clients, threads) = (plural(plan.clients, "client"), plural(plan.threads, "thread"));
    let warmup = if plan.warmup.is_zero() { String::new() } else { format!(" after a warm-up of {:?}", plan.warmup) };
    let cut = if report.interrupted { ", then interrupted" } else { "" };
    [
        ("target", format!("{port}: {}", report.addresses.join(", "))),
        ("workload", format!("{mix}; {} of {}", plural(plan.keys, "key"), Size(plan.value_bytes))),
        ("load", format!("{pace}; {clients}, pipeline {}, {threads}", plan.pipeline)),
        ("measured", format!("{:.1}s{warmup}{cut}", report.seconds)),
    ]
    .map(|(name, value)| table::row([&name, &value]))
}

fn results(target: &Target, report: &Report) -> Vec<Vec<String>> {
    let header = table::row([&"", &"requests", &"per second", &"p50", &"p90", &"p99", &"p99.9", &"max"]);
    let total = (report.get.is_some() && report.set.is_some()).then_some(&report.total);
    let all = [("GET", report.get.as_ref()), (write_name(target), report.set.as_ref()), ("total", total)];
    let rows = all.into_iter().filter_map(|(name, series)| Some(result_row(name, series?)));
    std::iter::once(header).chain(rows).collect()
}

fn result_row(name: &str, series: &Series) -> Vec<String> {
    let mut row = table::row([&name, &HumanCount(series.requests), &HumanCount(series.per_second.round() as u64)]);
    let latencies = series.latency_ms.map(|ms| [ms.p50, ms.p90, ms.p99, ms.p99_9, ms.max].map(millis));
    row.extend(latencies.unwrap_or_else(|| ["-"; 5].map(str::to_owned)));
    row
}

/// Whether an open loop kept its rate.
fn verdict(rate: &RateReport, plan: &Plan, report: &Report) -> Vec<String> {
    let (wanted, achieved) = (HumanCount(rate.per_second), HumanCount(report.total.per_second.round() as u64));
    let is_too_short = report.seconds < CONCLUSIVE_SECONDS && rate.unsent == 0 && report.errors.is_empty();
    let mut lines = vec![if rate.sustained {
        format!("The rate of {wanted}/s was sustained.")
    } else if is_too_short {
        format!(
            "The run was too short to confirm {wanted}/s: every request succeeded, but the last ones were late.\n\
             Use a --duration of {CONCLUSIVE_SECONDS}s or more to tell a pause from saturation."
        )
    } else {
        format!("The rate of {wanted}/s was NOT sustained: {achieved}/s succeeded.")
    }];
    lines.extend(rate.send_delay_ms.map(|delay| {
        let (p50, p99) = (millis(delay.p50), millis(delay.p99));
        format!("Latency counts from the scheduled send time. Requests waited {p50} (p50) and {p99} (p99) to be sent.")
    }));
    if rate.unsent > 0 {
        lines.push(format!("Due and never sent, so in no percentile: {}.", plural(rate.unsent, "request")));
    }
    if !rate.sustained && !is_too_short && report.errors.is_empty() && !report.is_generator_saturated() {
        lines.push(format!(
            "Either the cluster is saturated, or {} in flight are too few: try more --clients or a deeper --pipeline.",
            plural(plan.clients * plan.pipeline, "request")
        ));
    }
    lines
}

/// Says which keys may remain, if any.
pub fn keys_left(cleanup: &Cleanup) -> Option<String> {
    let prefix = escape(&cleanup.prefix);
    if let Some(cause) = &cleanup.error {
        let count = plural(cleanup.keys_left, "key");
        return Some(format!("up to {count} with the prefix '{prefix}' could not be deleted: {}", escape(cause)));
    }
    let writes = plural(cleanup.timed_out_writes, "write");
    (cleanup.timed_out_writes > 0)
        .then(|| format!("{writes} timed out; if a node applies one later, a key with the prefix '{prefix}' remains"))
}

/// Why nothing was measured, with the remedy.
pub fn explain(error: &Error, target: &Target, args: &BenchArgs) -> Failure {
    let remedy = match error {
        Error::Connect(_, cause) => connect_remedy(cause, target, args),
        Error::Request(operation, cause) => request_remedy(*operation, &cause.message, target),
        Error::DifferentData(..) => Some("name the same port of nodes of one cluster"),
        Error::Eviction(_) => Some("use another --namespace, or pass --allow-eviction"),
        _ => None,
    };
    let mut message = escape(&error.to_string()).to_string();
    message.extend(remedy.map(|remedy| format!("\n    {remedy}")));
    match error {
        Error::Interrupted => Failure::failed(message).with_code(EXIT_INTERRUPTED),
        Error::Plan(_)
        | Error::TlsFiles(_)
        | Error::DifferentData(..)
        | Error::Eviction(_)
        | Error::Connect(_, ConnectError::CleartextLogin) => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

fn connect_remedy(cause: &ConnectError, target: &Target, args: &BenchArgs) -> Option<&'static str> {
    Some(match cause {
        ConnectError::Refused(text) => return refusal_remedy(text, target),
        ConnectError::CleartextLogin => {
            "pass --cacert or --profile; to send it all the same, write redis:// or http:// before the address"
        }
        ConnectError::Unreachable(error)
            if error.kind() == ErrorKind::AddrNotAvailable
                || error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) =>
        {
            "this machine may be out of sockets: use fewer --clients, or raise `ulimit -n`"
        }
        ConnectError::Unreachable(_) | ConnectError::Timeout if args.to.is_empty() => {
            "the cluster announces this address; if this machine reaches the nodes under others, name them with --to"
        }
        ConnectError::Unreachable(_) => "check that a node listens there; `polder status` shows the nodes",
        ConnectError::Tls(_) => {
            "pass this cluster's --profile or --cacert; for a port without TLS, write redis:// or http:// before the address"
        }
        ConnectError::Timeout if target.tls.is_some() => "check that the node runs, and that this port speaks TLS",
        ConnectError::Timeout | ConnectError::WrongProtocol(_) => match target.protocol {
            Protocol::Redis => {
                "name a Redis port (6379 or 7379 by default); an etcd port needs --protocol etcd, and TLS needs --profile or --cacert"
            }
            Protocol::Etcd => "name an etcd port (2379 by default); TLS needs --profile or --cacert",
        },
    })
}

fn request_remedy(operation: Operation, text: &str, target: &Target) -> Option<&'static str> {
    if text.starts_with("NOPERM") || text.contains("permission denied") {
        Some("the user needs GET, SET and DEL on the benchmark's keys; --prefix moves them")
    } else if operation == Operation::Write && (text.contains("too large") || text.contains("larger than max")) {
        Some("use a smaller --value-size")
    } else if text.starts_with("OOM") || text.contains("space exceeded") {
        Some("use fewer --keys or a smaller --value-size")
    } else {
        refusal_remedy(text, target)
    }
}

fn refusal_remedy(text: &str, target: &Target) -> Option<&'static str> {
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if says(&["NOAUTH", "WRONGPASS", "authentication failed", "user name is empty", "invalid auth token"]) {
        Some(if target.login.is_some() { CHECK_LOGIN } else { LOG_IN })
    } else if says(&["requires TLS"]) {
        Some("pass the cluster's profile with --profile, or its CA with --cacert and your credentials")
    } else if says(&["NONAMESPACE"]) {
        Some(LIST_NAMESPACES)
    } else if says(&["max number of clients", "THROTTLED"]) {
        Some("use fewer --clients, or raise the limit")
    } else {
        None
    }
}

fn write_name(target: &Target) -> &'static str {
    if target.protocol == Protocol::Etcd { "PUT" } else { "SET" }
}

fn plural(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(count), if count == 1 { "" } else { "s" })
}

/// Three significant digits, or whole milliseconds.
fn millis(value: f64) -> String {
    let decimals = [1.0, 10.0, 100.0].iter().filter(|bound| value < **bound).count();
    format!("{value:.decimals$} ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_have_three_significant_digits() {
        let shown = [0.123_4, 1.234, 12.34, 1_234.4].map(millis);
        assert_eq!(shown, ["0.123 ms", "1.23 ms", "12.3 ms", "1234 ms"]);
    }

    #[test]
    fn a_servers_text_is_escaped() {
        let cleanup = Cleanup {
            prefix: "p:".to_owned(),
            keys_left: 1,
            error: Some("ERR \x1b[2J\nno".to_owned()),
            timed_out_writes: 0,
        };
        let line = keys_left(&cleanup).unwrap();
        assert!(line.starts_with("up to 1 key with the prefix 'p:'") && !line.contains(char::is_control), "{line}");
    }
}
