//! `CONFIG GET` and `CONFIG SET`.
//!
//! Most parameters belong to the node. `CONFIG SET` in a namespace of one shard changes them on all nodes.
//!
//! A few (`settings::SHARED`) belong to the namespace and are stored in its
//! shards, because leaders on any node act on them. All shards have applied such a parameter before the client gets OK,
//! and every node reports the same value.

use super::text;
use crate::action::{Action, Finish};
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::settings::SHARED;
use bytes::Bytes;
use cluster::{ClientMessage, Layout, Work};
use command::{Args, Command, Reply};

impl ConnectionState {
    pub(super) fn config_get(&mut self, command: &Command, cx: Context<'_>) -> Action {
        let own = cx.gateway.settings.get(command.args[2..].iter().map(|a| a.as_ref()));
        let Reply::Map(mut own) = own else { return Action::Reply(own) };
        for (name, value) in &mut own {
            match name {
                Reply::Bulk(name) if name == "cluster-enabled" && self.layout == Layout::Sharded => {
                    *value = text("yes")
                }
                Reply::Bulk(name) if name == "port" => *value = text(self.tcp_port(cx).to_string()),
                _ => {}
            }
        }
        let is_shared = |name: &Reply| SHARED.iter().any(|shared| *name == Reply::bulk(shared.as_bytes()));
        let asked = own.iter().any(|(name, _)| is_shared(name));
        match self.shard_for(command, cx.table).filter(|_| asked) {
            Some(shard) => {
                let request = self.request(shard.id, Work::Single(command.clone()), cx);
                Action::Dispatch(request, Finish::Settings(own))
            }
            None => Action::Reply(Reply::Map(own)),
        }
    }

    pub(super) fn config_set(&mut self, command: &Command, cx: Context<'_>) -> Action {
        let changed = match cx.gateway.settings.set(&command.args[2..]) {
            Ok(changed) => changed,
            Err(reply) => return Action::Reply(reply),
        };
        if self.spans_nodes(cx) && !changed.own.is_empty() {
            let updates = cx.gateway.settings.share(changed.own, cx.gateway.node, cx.wall);
            cx.gateway.peers.send(None, ClientMessage::Settings(updates));
        }
        cx.gateway.enforce_settings(cx.now);
        if changed.shared.is_empty() {
            return Action::Reply(Reply::OK);
        }
        let shards: Vec<_> = cx.table.shards_of(self.namespace).map(|shard| shard.id).collect();
        let shared = changed.shared.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
        let words = ["CONFIG".to_owned(), "SET".to_owned()].into_iter().chain(shared);
        let words: Args = words.chain(["shards".to_owned(), shards.len().to_string()]).map(Bytes::from).collect();
        match Command::parse(words) {
            Ok(command) if self.is_grown => self.data(command, cx),
            Ok(command) => {
                let request = |shard| self.request(shard, cx.table.on_all_keys(shard, command.clone()), cx);
                Action::FanOut(shards.into_iter().map(request).collect(), Finish::Succeeded(Reply::OK))
            }
            Err(reply) => Action::Reply(reply),
        }
    }
}
