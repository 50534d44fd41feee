//! `INFO`: the sections of Redis that apply to Polder, with some fields of its own.
//!
//! Figures about clients and data come from the `Report`s of all nodes that were asked. The others describe this node.

mod expiring;
mod replication;
mod report;

pub(crate) use expiring::ExpiryCounts;
pub(crate) use replication::role;
pub(crate) use report::{DataReport, KeyTotals, Report};

use crate::context::Context;
use crate::redis::namespaces::NamespaceView;
use crate::redis::pubsub::Kind;
use crate::redis::requester::Requester;
use bytes::Bytes;
use cluster::{Layout, NamespaceId};
use command::{Command, Reply, specs};
use state::DatabaseStats;
use std::fmt::Write as _;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use stdx::NodeId;

/// The sections in Redis's order, and whether `INFO` without arguments includes each.
const SECTIONS: [(&str, bool); 12] = [
    ("server", true),
    ("clients", true),
    ("memory", true),
    ("persistence", true),
    ("stats", true),
    ("replication", true),
    ("cpu", true),
    ("commandstats", false),
    ("errorstats", true),
    ("latencystats", false),
    ("cluster", true),
    ("keyspace", true),
];

/// A set of `SECTIONS`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sections([bool; SECTIONS.len()]);

impl Sections {
    /// The sections that the arguments of `INFO` ask for.
    pub(crate) fn parse(words: &[Bytes]) -> Sections {
        let is_asked = |name: &str| words.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        let (all, defaults) = (is_asked("all") || is_asked("everything"), words.is_empty() || is_asked("default"));
        Sections(SECTIONS.map(|(name, is_default)| all || (is_default && defaults) || is_asked(name)))
    }

    /// Without the statistics by command and by error, which span namespaces.
    pub(crate) fn for_tenant(self) -> Sections {
        Sections(SECTIONS.map(|(name, _)| self.has(name) && (name == "stats" || !name.ends_with("stats"))))
    }

    pub(crate) fn has(self, name: &str) -> bool {
        self.names().any(|own| own == name)
    }

    /// Whether any of them is made from `Report`s.
    pub(crate) fn needs_reports(self) -> bool {
        self.names().any(|name| matches!(name, "clients" | "memory" | "stats" | "replication" | "keyspace"))
    }

    fn names(self) -> impl Iterator<Item = &'static str> {
        SECTIONS.into_iter().zip(self.0).filter(|(_, is_wanted)| *is_wanted).map(|((name, _), _)| name)
    }
}

/// The reply to `INFO`.
pub(crate) fn render(
    sections: Sections,
    namespace: &NamespaceView,
    reports: &[(NodeId, Report)],
    cx: Context<'_>,
) -> Reply {
    let mut out = String::new();
    for name in sections.names() {
        if !out.is_empty() {
            out.push_str("\r\n");
        }
        section(name, namespace, reports, cx, &mut out);
    }
    Reply::Verbatim(*b"txt", out.into())
}

/// `INFO`, from the reports of the nodes that were asked.
pub(crate) fn info(who: &Requester, command: &Command, reports: &[(NodeId, Report)], cx: Context<'_>) -> Reply {
    let sections = Sections::parse(&command.args[1..]);
    render(if who.is_tenant() { sections.for_tenant() } else { sections }, &who.namespace, reports, cx)
}

/// This node's report, if the sections that `INFO` asks for need one.
pub(crate) fn own_report(command: &Command, namespace: NamespaceId, cx: Context<'_>) -> Option<(NodeId, Report)> {
    let sections = Sections::parse(&command.args[1..]);
    sections.needs_reports().then(|| (cx.gateway.node, Report::collect(namespace, sections.has("keyspace"), cx)))
}

fn section(name: &str, namespace: &NamespaceView, reports: &[(NodeId, Report)], cx: Context<'_>, out: &mut String) {
    match name {
        "server" => server(namespace, cx, out),
        "clients" => clients(reports, cx, out),
        "memory" => memory(DataReport::newest(reports).as_ref(), cx, out),
        "persistence" => persistence(cx, out),
        "stats" => stats(namespace, reports, cx, out),
        "replication" => replication::section(namespace, reports, cx, out),
        "cpu" => cpu(cx, out),
        "commandstats" => command_stats(cx, out),
        "errorstats" => error_stats(cx, out),
        "latencystats" => latency_stats(cx, out),
        "cluster" => title("Cluster", &[("cluster_enabled", &u8::from(namespace.layout == Layout::Sharded))], out),
        _ => keyspace(DataReport::newest(reports).as_ref(), out),
    }
}

type Field<'a> = (&'a str, &'a dyn std::fmt::Display);

fn title(name: &str, fields: &[Field<'_>], out: &mut String) {
    // Writing to a String cannot fail.
    let _ = write!(out, "# {name}\r\n");
    for (field, value) in fields {
        let _ = write!(out, "{field}:{value}\r\n");
    }
}

fn server(namespace: &NamespaceView, cx: Context<'_>, out: &mut String) {
    let process = &cx.gateway.process;
    let up = cx.now.since(cx.gateway.started).as_secs();
    let mode = if namespace.layout == Layout::Sharded { "cluster" } else { "standalone" };

    title(
        "Server",
        &[
            ("redis_version", &process.redis_version),
            ("redis_mode", &mode),
            ("polder_version", &process.version),
            ("polder_node", &cx.gateway.node.0),
            ("polder_namespace", &namespace.state.name),
            ("polder_map_version", &cx.table.map.version),
            ("polder_users_version", &cx.gateway.users.version()),
            ("os", &process.os),
            ("arch_bits", &usize::BITS),
            ("process_id", &process.pid),
            ("run_id", &process.run_id),
            ("tcp_port", &namespace.tcp_port(cx)),
            ("server_time_usec", &(cx.wall.0 * 1000)),
            ("uptime_in_seconds", &up),
            ("uptime_in_days", &(up / 86_400)),
            ("hz", &cx.gateway.settings.value("hz")),
            ("config_file", &process.config_file),
        ],
        out,
    );
}

fn clients(reports: &[(NodeId, Report)], cx: Context<'_>, out: &mut String) {
    let connected: u64 = reports.iter().map(|(_, report)| report.clients).sum();
    let blocked: u64 = reports.iter().map(|(_, report)| report.blocked_clients).sum();
    let own = reports.iter().find(|(node, _)| *node == cx.gateway.node).map(|(_, report)| report);
    let max = cx.gateway.settings.max_clients();
    title(
        "Clients",
        &[
            ("connected_clients", &connected),
            ("cluster_connections", &0),
            ("maxclients", &max),
            ("blocked_clients", &blocked),
            ("tracking_clients", &cx.gateway.tracker.counts().clients),
            ("polder_node_connections", &own.map_or(0, |report| report.clients)),
            ("polder_node_blocked", &own.map_or(0, |report| report.blocked_clients)),
        ],
        out,
    );
}

/// `used_memory` is the figure that `maxmemory` limits: the data size if there is a limit, else the resident size of
/// the process.
fn memory(data: Option<&DataReport>, cx: Context<'_>, out: &mut String) {
    let usage = cx.gateway.usage();
    let limit = data.map_or(0, |data| data.maxmemory);
    let policy = data.map_or("noeviction", |data| data.policy.name());
    let used = data.filter(|_| limit > 0).map_or(usage.resident, |data| data.bytes);
    title(
        "Memory",
        &[
            ("used_memory", &used),
            ("used_memory_human", &human(used)),
            ("used_memory_rss", &usage.resident),
            ("used_memory_rss_human", &human(usage.resident)),
            ("used_memory_peak", &usage.resident_peak),
            ("used_memory_peak_human", &human(usage.resident_peak)),
            ("total_system_memory", &cx.gateway.process.memory_total),
            ("maxmemory", &limit),
            ("maxmemory_human", &human(limit)),
            ("maxmemory_policy", &policy),
        ],
        out,
    );
}

fn human(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "K", "M", "G"] {
        if value < 1024.0 {
            return format!("{value:.2}{unit}");
        }
        value /= 1024.0;
    }
    format!("{value:.2}T")
}

/// Every acknowledged write is on disk, so the last save time is the current time.
fn persistence(cx: Context<'_>, out: &mut String) {
    title(
        "Persistence",
        &[
            ("loading", &0),
            ("rdb_changes_since_last_save", &0),
            ("rdb_bgsave_in_progress", &0),
            ("rdb_last_save_time", &(cx.wall.0 / 1000)),
            ("rdb_last_bgsave_status", &"ok"),
            ("aof_enabled", &1),
            ("aof_rewrite_in_progress", &0),
            ("aof_last_bgrewrite_status", &"ok"),
            ("aof_last_write_status", &"ok"),
        ],
        out,
    );
}

fn stats(namespace: &NamespaceView, reports: &[(NodeId, Report)], cx: Context<'_>, out: &mut String) {
    let evicted = DataReport::newest(reports).map_or(0, |data| data.evicted);
    let [hits, misses, expired] = namespace.state.key_totals.update(reports);
    let [commands, input, output] = cx.gateway.stats.rates();
    let kbps = |bytes: f64| format!("{:.2}", bytes / 1024.0);
    let s = &cx.gateway.stats;
    let get = |c: &AtomicU64| c.load(Relaxed);
    let denied = |reason| namespace.state.access_log.denied(reason);

    let tracked = cx.gateway.tracker.counts();
    let count = |kind| cx.gateway.hub.count(kind, namespace.id);
    title(
        "Stats",
        &[
            ("total_connections_received", &get(&s.connections)),
            ("total_commands_processed", &get(&s.commands)),
            ("instantaneous_ops_per_sec", &commands.round()),
            ("total_net_input_bytes", &get(&s.bytes_in)),
            ("total_net_output_bytes", &get(&s.bytes_out)),
            ("instantaneous_input_kbps", &kbps(input)),
            ("instantaneous_output_kbps", &kbps(output)),
            ("rejected_connections", &get(&s.rejected_connections)),
            ("total_error_replies", &get(&s.errors)),
            ("acl_access_denied_auth", &denied("auth")),
            ("acl_access_denied_cmd", &denied("command")),
            ("acl_access_denied_key", &denied("key")),
            ("acl_access_denied_channel", &denied("channel")),
            ("polder_local_reads", &get(&s.local_reads)),
            ("expired_keys", &expired),
            ("evicted_keys", &evicted),
            ("keyspace_hits", &hits),
            ("keyspace_misses", &misses),
            ("pubsub_channels", &count(Kind::Channel)),
            ("pubsub_patterns", &count(Kind::Pattern)),
            ("pubsubshard_channels", &count(Kind::Shard)),
            ("tracking_total_keys", &tracked.keys),
            ("tracking_total_items", &tracked.items),
            ("tracking_total_prefixes", &tracked.prefixes),
        ],
        out,
    );
}

fn cpu(cx: Context<'_>, out: &mut String) {
    let usage = cx.gateway.usage();
    let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    title(
        "CPU",
        &[("used_cpu_sys", &seconds(usage.cpu_system_us)), ("used_cpu_user", &seconds(usage.cpu_user_us))],
        out,
    );
}

/// A command's duration runs until its reply is available. It includes the trip to the leader and, for a write, the
/// fsync on a majority.
fn command_stats(cx: Context<'_>, out: &mut String) {
    title("Commandstats", &[], out);
    for (name, c) in cx.gateway.stats.by_command() {
        let _ = write!(
            out,
            "cmdstat_{name}:calls={},usec={},usec_per_call={:.2},rejected_calls={},failed_calls={}\r\n",
            c.calls,
            c.nanos / 1000,
            c.nanos as f64 / 1000.0 / c.calls.max(1) as f64,
            c.rejected,
            c.failed
        );
    }
}

fn latency_stats(cx: Context<'_>, out: &mut String) {
    title("Latencystats", &[], out);
    let percentiles = cx.gateway.settings.percentiles();
    for spec in specs() {
        let Some(times) = cx.gateway.stats.times(spec) else { continue };
        let one = |p: &f64| times.percentile(*p).map(|nanos| format!("p{p}={:.3}", nanos as f64 / 1000.0));
        let all: Vec<String> = percentiles.iter().filter_map(one).collect();
        let _ = write!(out, "latency_percentiles_usec_{}:{}\r\n", spec.name, all.join(","));
    }
}

fn error_stats(cx: Context<'_>, out: &mut String) {
    title("Errorstats", &[], out);
    for (code, count) in cx.gateway.stats.by_error() {
        // Scripts choose their own error codes.
        let code = stdx::escape(&code).with_separators(&[':']);
        let _ = write!(out, "errorstat_{code}:count={count}\r\n");
    }
}

fn keyspace(data: Option<&DataReport>, out: &mut String) {
    title("Keyspace", &[], out);
    for DatabaseStats { db, keys, expires, avg_ttl_ms } in data.iter().flat_map(|data| &data.databases) {
        let _ = write!(out, "db{db}:keys={keys},expires={expires},avg_ttl={avg_ttl_ms}\r\n");
    }
}
