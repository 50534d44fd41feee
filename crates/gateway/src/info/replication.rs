//! `ROLE` and `INFO replication`. Offsets are log indexes.
//!
//! Every node accepts writes, so it reports itself as master and the other replicas as its own. In `sentinel_mode` only
//! the leader does.

use super::{Report, title};
use crate::commands::text;
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::sentinel::address;
use cluster::Layout;
use command::Reply;
use std::fmt::Write as _;
use stdx::NodeId;

/// A host, a port and an applied index.
type Replica<'a> = (&'a str, u16, u64);

/// The highest applied index, and the replicas that this node reports as its own.
fn replicas<'a>(me: &ConnectionState, reports: &[(NodeId, Report)], cx: Context<'a>) -> (u64, Vec<Replica<'a>>) {
    let Some(shard) = cx.table.shards_of(me.namespace).next().filter(|_| me.layout == Layout::Colocated) else {
        return (0, Vec::new());
    };
    let holders = || reports.iter().filter_map(|(node, report)| Some((*node, report.data.as_ref()?.applied)));
    // A node without a replica stands in for the leader.
    let master = if shard.local.is_some() { Some(cx.gateway.node) } else { shard.leader() };
    let others = holders().filter(|(node, _)| Some(*node) != master).filter_map(|(node, applied)| {
        address(&cx.table.map, me.namespace, node).map(|(host, port)| (host, port, applied))
    });
    (holders().map(|(_, applied)| applied).max().unwrap_or(0), others.collect())
}

/// The master that this node reports, with its own applied index.
fn master<'a>(me: &ConnectionState, cx: Context<'a>) -> Option<Replica<'a>> {
    let (host, port) = address(&cx.table.map, me.namespace, me.reported_master(cx)?)?;
    Some((host, port, cx.table.shards_of(me.namespace).next()?.applied()))
}

/// The reply to `ROLE`.
pub(crate) fn role(me: &ConnectionState, reports: &[(NodeId, Report)], cx: Context<'_>) -> Reply {
    let number = |n: u64| Reply::Integer(n.cast_signed());
    if let Some((host, port, offset)) = master(me, cx) {
        return Reply::Array(vec![text("slave"), text(host), number(port.into()), text("connected"), number(offset)]);
    }
    let (offset, replicas) = replicas(me, reports, cx);
    let describe = |(host, port, offset): Replica<'_>| {
        Reply::Array(vec![text(host), text(port.to_string()), text(offset.to_string())])
    };
    Reply::Array(vec![text("master"), number(offset), Reply::Array(replicas.into_iter().map(describe).collect())])
}

pub(super) fn section(me: &ConnectionState, reports: &[(NodeId, Report)], cx: Context<'_>, out: &mut String) {
    let (offset, replicas) = replicas(me, reports, cx);
    if let Some((host, port, applied)) = master(me, cx) {
        let fields: [super::Field<'_>; 8] = [
            ("role", &"slave"),
            ("master_host", &stdx::escape(host)),
            ("master_port", &port),
            ("master_link_status", &"up"),
            ("slave_repl_offset", &applied),
            ("slave_read_only", &0),
            ("connected_slaves", &0),
            ("master_repl_offset", &offset),
        ];
        return title("Replication", &fields, out);
    }
    title("Replication", &[("role", &"master"), ("connected_slaves", &replicas.len())], out);
    for (n, (host, port, applied)) in replicas.into_iter().enumerate() {
        // `lag` is the seconds since the replica was heard from, and it has just answered.
        let host = stdx::escape(host).with_separators(&[',']);
        let _ = write!(out, "slave{n}:ip={host},port={port},state=online,offset={applied},lag=0\r\n");
    }
    let _ = write!(out, "master_repl_offset:{offset}\r\n");
}
