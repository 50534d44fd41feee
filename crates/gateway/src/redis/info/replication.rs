//! `ROLE` and `INFO replication`. Offsets are log indexes, except those of external replicas, which count bytes.
//!
//! Every node accepts writes, so it reports itself as master and the other replicas as its own. In `sentinel_mode` only
//! the leader does.

use super::{Report, title};
use crate::context::Context;
use crate::redis::commands::text;
use crate::redis::namespaces::NamespaceView;
use crate::redis::sentinel::address;
use cluster::Layout;
use command::Reply;
use std::fmt::Write as _;
use stdx::NodeId;

/// A host, a port and an applied index.
type Replica<'a> = (&'a str, u16, u64);

/// The highest applied index, and the replicas that this node reports as its own.
fn replicas<'a>(namespace: &NamespaceView, reports: &[(NodeId, Report)], cx: Context<'a>) -> (u64, Vec<Replica<'a>>) {
    let Some(shard) = cx.table.shards_of(namespace.id).next().filter(|_| namespace.layout == Layout::Colocated) else {
        return (0, Vec::new());
    };
    let holders = || reports.iter().filter_map(|(node, report)| Some((*node, report.data.as_ref()?.applied)));
    // A node without a replica stands in for the leader.
    let master = if shard.local.is_some() { Some(cx.gateway.node) } else { shard.leader() };
    let others = holders().filter(|(node, _)| Some(*node) != master).filter_map(|(node, applied)| {
        address(&cx.table.map, namespace.id, node).map(|(host, port)| (host, port, applied))
    });
    (holders().map(|(_, applied)| applied).max().unwrap_or(0), others.collect())
}

/// The master that this node reports, with its own applied index.
fn master<'a>(namespace: &NamespaceView, cx: Context<'a>) -> Option<Replica<'a>> {
    let (host, port) = address(&cx.table.map, namespace.id, namespace.reported_master(cx)?)?;
    Some((host, port, cx.table.shards_of(namespace.id).next()?.applied()))
}

/// The reply to `ROLE`.
pub(crate) fn role(namespace: &NamespaceView, reports: &[(NodeId, Report)], cx: Context<'_>) -> Reply {
    let number = |n: u64| Reply::Integer(n.cast_signed());
    if let Some((host, port, offset)) = master(namespace, cx) {
        return Reply::Array(vec![text("slave"), text(host), number(port.into()), text("connected"), number(offset)]);
    }
    let (offset, replicas) = replicas(namespace, reports, cx);
    let describe = |(host, port, offset): Replica<'_>| {
        Reply::Array(vec![text(host), text(port.to_string()), text(offset.to_string())])
    };
    Reply::Array(vec![text("master"), number(offset), Reply::Array(replicas.into_iter().map(describe).collect())])
}

pub(super) fn section(namespace: &NamespaceView, reports: &[(NodeId, Report)], cx: Context<'_>, out: &mut String) {
    let (offset, replicas) = replicas(namespace, reports, cx);
    let mut listed = Vec::new();
    if let Some((host, port, applied)) = master(namespace, cx) {
        let fields: [super::Field<'_>; 6] = [
            ("role", &"slave"),
            ("master_host", &stdx::escape(host)),
            ("master_port", &port),
            ("master_link_status", &"up"),
            ("slave_repl_offset", &applied),
            ("slave_read_only", &0),
        ];
        title("Replication", &fields, out);
    } else {
        title("Replication", &[("role", &"master")], out);
        // `lag` is the seconds since the replica was heard from, and it has just answered.
        listed.extend(replicas.into_iter().map(|(host, port, applied)| {
            format!("ip={},port={port},state=online,offset={applied},lag=0", stdx::escape(host).with_separators(&[',']))
        }));
    }
    listed.extend(cx.gateway.external_replicas.describe(namespace.id, cx.now));
    let _ = write!(out, "connected_slaves:{}\r\n", listed.len());
    for (n, replica) in listed.iter().enumerate() {
        let _ = write!(out, "slave{n}:{replica}\r\n");
    }
    let _ = write!(out, "master_repl_offset:{offset}\r\n");
}
