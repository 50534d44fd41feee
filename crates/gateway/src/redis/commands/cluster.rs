//! CLUSTER and its subcommands.

use super::{NOT_AN_INTEGER, error, integer, unsupported, word};
use crate::context::Context;
use crate::redis::cluster_view as view;
use crate::redis::namespaces::NamespaceView;
use crate::redis::requester::Requester;
use cluster::{SLOT_COUNT, Slot, slot_of};
use command::{Command, Consistency, Reply};
use node::ShardHandle;
use stdx::NodeId;

pub(crate) fn cluster(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Reply {
    match command.spec.name {
        "cluster|info" => view::info(namespace.id, cx),
        // A Redis shard is a master with its replicas. Every node is a master, so the two IDs are the same.
        "cluster|myid" | "cluster|myshardid" => Reply::Bulk(view::node_name(cx.gateway.node).into()),
        "cluster|slots" => view::slots(namespace.id, namespace.port, cx),
        "cluster|shards" => view::shards(namespace.id, namespace.port, cx),
        "cluster|nodes" => view::nodes(namespace.id, namespace.port, cx),
        "cluster|links" => view::links(cx),
        "cluster|replicas" | "cluster|slaves" => replicas(&command.args[2], cx),
        "cluster|keyslot" => Reply::Integer(slot_of(&command.args[2]).0.into()),
        _ => unsupported(command),
    }
}

/// The local replica and the level for a read of a slot's keys: linearizable if this node leads the shard.
///
/// # Errors
/// The reply to send instead. A node without a replica reports no keys.
pub(crate) fn keys_of_slot<'a>(
    namespace: &NamespaceView,
    command: &Command,
    cx: Context<'a>,
) -> Result<(&'a ShardHandle, Consistency), Reply> {
    let slot = match integer(&command.args[2]) {
        Some(slot) if (0..i64::from(SLOT_COUNT)).contains(&slot) => Slot(slot as u16),
        Some(_) => return Err(Reply::error("ERR Invalid slot")),
        None => return Err(NOT_AN_INTEGER),
    };
    if let Some(count) = command.args.get(3) {
        match integer(count) {
            Some(0..) => {}
            Some(_) => return Err(Reply::error("ERR Invalid number of keys")),
            None => return Err(NOT_AN_INTEGER),
        }
    }
    let Some(shard) = cx.table.shard(namespace.id, slot).filter(|s| s.local.is_some()) else {
        let none =
            if command.spec.name.ends_with("countkeysinslot") { Reply::Integer(0) } else { Reply::Array(Vec::new()) };
        return Err(none);
    };
    let is_led_here = shard.leader() == Some(cx.gateway.node);
    let level = if is_led_here { Consistency::Linearizable } else { Consistency::Eventual };
    Ok((shard, level))
}

/// `READONLY`, `READWRITE` and `ASKING`.
pub(crate) fn set_cluster_mode(who: &mut Requester, name: &str) -> Reply {
    match name {
        "readonly" => who.profile.readonly = true,
        "readwrite" => who.profile.readonly = false,
        // Slots move atomically, so clients never get an ASK redirect.
        _ => {}
    }
    who.profile_changed = true;
    Reply::OK
}

/// To clients every node is a master: replication happens below the protocol.
fn replicas(node: &[u8], cx: Context<'_>) -> Reply {
    let known = cx.table.map.nodes.keys().any(|id| view::node_name(NodeId(*id)).as_bytes() == node);
    if known { Reply::Array(Vec::new()) } else { error(format!("ERR Unknown node {}", word(node))) }
}
