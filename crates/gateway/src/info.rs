//! `INFO`: the sections of Redis that apply to Polder, with some fields of its own.

use super::cluster_view::endpoint;
use super::connection::{ConnectionState, Port};
use super::context::Context;
use crate::pubsub::Kind;
use bytes::Bytes;
use cluster::Layout;
use command::{Command, Reply, specs};
use state::Budget;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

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

/// The text of `INFO`. Tenants do not get the statistics by command and by error, which span namespaces.
pub(super) fn render(words: &[Bytes], me: &ConnectionState, cx: Context<'_>) -> String {
    let wanted = |name: &str, default: bool| {
        if words.is_empty() {
            return default;
        }
        words.iter().any(|w| {
            w.eq_ignore_ascii_case(name.as_bytes())
                || w.eq_ignore_ascii_case(b"all")
                || w.eq_ignore_ascii_case(b"everything")
                || (default && w.eq_ignore_ascii_case(b"default"))
        })
    };
    let mut out = String::new();
    for (name, default) in SECTIONS {
        if !wanted(name, default) || (me.is_tenant() && name.ends_with("stats") && name != "stats") {
            continue;
        }
        if !out.is_empty() {
            out.push_str("\r\n");
        }
        section(name, me, cx, &mut out);
    }
    out
}

fn section(name: &str, me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    match name {
        "server" => server(me, cx, out),
        "clients" => clients(me, cx, out),
        "memory" => memory(me, cx, out),
        "persistence" => persistence(cx, out),
        "stats" => stats(me, cx, out),
        "replication" => replication(out),
        "cpu" => cpu(cx, out),
        "commandstats" => command_stats(cx, out),
        "errorstats" => error_stats(cx, out),
        "latencystats" => latency_stats(cx, out),
        "cluster" => title("Cluster", &[("cluster_enabled", &u8::from(me.layout == Layout::Sharded))], out),
        _ => keyspace(me, cx, out),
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

fn server(me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    let process = &cx.gateway.process;
    let up = cx.now.since(cx.gateway.started).as_secs();
    let mode = if me.layout == Layout::Sharded { "cluster" } else { "standalone" };
    let tcp = match me.port {
        Port::Plain => process.port,
        Port::Cluster => process.cluster_port,
        Port::Namespace(_) => endpoint(&cx.table.map, me.port, cx.gateway.node).map_or(0, |(_, port)| port),
    };
    title(
        "Server",
        &[
            ("redis_version", &super::commands::REDIS_VERSION),
            ("redis_mode", &mode),
            ("polder_version", &process.version),
            ("polder_node", &cx.gateway.node.0),
            ("polder_namespace", &me.namespace_state.name),
            ("polder_map_version", &cx.table.map.version),
            ("polder_users_version", &cx.gateway.users.version()),
            ("os", &process.os),
            ("arch_bits", &usize::BITS),
            ("process_id", &process.pid),
            ("run_id", &process.run_id),
            ("tcp_port", &tcp),
            ("server_time_usec", &(cx.wall.0 * 1000)),
            ("uptime_in_seconds", &up),
            ("uptime_in_days", &(up / 86_400)),
            ("hz", &cx.gateway.settings.value("hz")),
            ("config_file", &process.config_file),
        ],
        out,
    );
}

fn clients(me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    let (connected, blocked) = cx.gateway.clients.count_in(me.namespace);
    let max = cx.gateway.settings.max_clients();
    title(
        "Clients",
        &[
            ("connected_clients", &connected),
            ("cluster_connections", &0),
            ("maxclients", &max),
            ("blocked_clients", &blocked),
            ("tracking_clients", &cx.gateway.tracker.counts().clients),
        ],
        out,
    );
}

/// The memory limit and usage of each local replica of the connection's namespace.
fn budgets(me: &ConnectionState, cx: Context<'_>) -> Vec<Budget> {
    let local = cx.table.shards_of(me.namespace).filter_map(|s| s.local.as_ref());
    local.filter_map(|local| Budget::read(&local.replica.read()).ok()).collect()
}

/// `used_memory` is the figure that `maxmemory` limits: the data size if there is a limit, else the resident size of
/// the process.
fn memory(me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    let usage = cx.gateway.usage();
    let budgets = budgets(me, cx);
    let limit = budgets.first().map_or(0, |b| b.limit);
    let policy = budgets.first().map_or("noeviction", |b| b.policy.name());
    let used = if limit > 0 { budgets.iter().map(Budget::size).sum() } else { usage.resident };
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

fn stats(me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    let evicted: u64 = budgets(me, cx).iter().map(|b| b.evicted).sum();
    let s = &cx.gateway.stats;
    let get = |c: &AtomicU64| c.load(Relaxed);
    let denied = |reason| me.namespace_state.access_log.denied(reason);

    let tracked = cx.gateway.tracker.counts();
    let count = |kind| cx.gateway.hub.count(kind, me.namespace);
    title(
        "Stats",
        &[
            ("total_connections_received", &get(&s.connections)),
            ("total_commands_processed", &get(&s.commands)),
            ("total_net_input_bytes", &get(&s.bytes_in)),
            ("total_net_output_bytes", &get(&s.bytes_out)),
            ("rejected_connections", &get(&s.rejected_connections)),
            ("total_error_replies", &get(&s.errors)),
            ("acl_access_denied_auth", &denied("auth")),
            ("acl_access_denied_cmd", &denied("command")),
            ("acl_access_denied_key", &denied("key")),
            ("acl_access_denied_channel", &denied("channel")),
            ("polder_local_reads", &get(&s.local_reads)),
            ("evicted_keys", &evicted),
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

/// To clients every node is a master: replication happens below the protocol.
fn replication(out: &mut String) {
    title("Replication", &[("role", &"master"), ("connected_slaves", &0), ("master_repl_offset", &0)], out);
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

/// Counts the keys in the local replicas. The count is exact, but a follower may lag. Shards without a local replica
/// are left out. Shards do not count expiring keys, so `expires` is 0.
fn keyspace(me: &ConnectionState, cx: Context<'_>, out: &mut String) {
    title("Keyspace", &[], out);
    let Ok(count) = Command::parse([Bytes::from_static(b"DBSIZE")].into_iter().collect()) else { return };
    let keys = |handle: &node::ShardHandle, db: u16| match node::peek(handle, &count, db, cx.wall) {
        Some(Reply::Integer(n)) => Some(n),
        _ => None,
    };
    let mut line = |db: u16, keys: i64| {
        if keys > 0 {
            let _ = write!(out, "db{db}:keys={keys},expires=0,avg_ttl=0\r\n");
        }
    };
    let shards = || cx.table.shards_of(me.namespace);
    if me.layout == Layout::Sharded {
        let led = shards().filter(|s| s.leader() == Some(cx.gateway.node));
        line(0, led.filter_map(|s| keys(s, 0)).sum());
    } else if let Some(shard) = shards().next() {
        for db in 0..state::DATABASES {
            line(db, keys(shard, db).unwrap_or(0));
        }
    }
}
