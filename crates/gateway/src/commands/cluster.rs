//! CLUSTER and its subcommands.

use super::{NOT_AN_INTEGER, error, integer, unsupported, word};
use crate::action::Action;
use crate::cluster_view as view;
use crate::connection::ConnectionState;
use crate::context::Context;
use ::cluster::{SLOT_COUNT, Slot, slot_of};
use command::{Command, Consistency, Reply};
use stdx::NodeId;

impl ConnectionState {
    pub(super) fn cluster(&mut self, command: &Command, cx: Context<'_>) -> Action {
        Action::Reply(match command.spec.name {
            "cluster|info" => view::info(self.namespace, cx),
            // A Redis shard is a master with its replicas. Every node is a master, so the two IDs are the same.
            "cluster|myid" | "cluster|myshardid" => Reply::Bulk(view::node_name(cx.gateway.node).into()),
            "cluster|slots" => view::slots(self.namespace, self.port, cx),
            "cluster|shards" => view::shards(self.namespace, self.port, cx),
            "cluster|nodes" => view::nodes(self.namespace, self.port, cx),
            "cluster|links" => view::links(cx),
            "cluster|replicas" | "cluster|slaves" => replicas(&command.args[2], cx),
            "cluster|keyslot" => Reply::Integer(slot_of(&command.args[2]).0.into()),
            "cluster|countkeysinslot" | "cluster|getkeysinslot" => return self.keys_of_slot(command, cx),
            _ => unsupported(command),
        })
    }

    /// Reads the slot's local replica: linearizably if this node leads the shard. A node without a replica reports no
    /// keys.
    fn keys_of_slot(&mut self, command: &Command, cx: Context<'_>) -> Action {
        let slot = match integer(&command.args[2]) {
            Some(slot) if (0..i64::from(SLOT_COUNT)).contains(&slot) => Slot(slot as u16),
            Some(_) => return Action::Reply(Reply::error("ERR Invalid slot")),
            None => return Action::Reply(NOT_AN_INTEGER),
        };
        if let Some(count) = command.args.get(3) {
            match integer(count) {
                Some(0..) => {}
                Some(_) => return Action::Reply(Reply::error("ERR Invalid number of keys")),
                None => return Action::Reply(NOT_AN_INTEGER),
            }
        }
        let Some(shard) = cx.table.shard(self.namespace, slot).filter(|s| s.local.is_some()) else {
            let none = if command.spec.name.ends_with("countkeysinslot") {
                Reply::Integer(0)
            } else {
                Reply::Array(Vec::new())
            };
            return Action::Reply(none);
        };
        let is_led_here = shard.leader() == Some(cx.gateway.node);
        let level = if is_led_here { Consistency::Linearizable } else { Consistency::Eventual };
        self.run_on(shard, command.clone(), level, cx)
    }
}

/// To clients every node is a master: replication happens below the protocol.
fn replicas(node: &[u8], cx: Context<'_>) -> Reply {
    let known = cx.table.map.nodes.keys().any(|id| view::node_name(NodeId(*id)).as_bytes() == node);
    if known { Reply::Array(Vec::new()) } else { error(format!("ERR Unknown node {}", word(node))) }
}
