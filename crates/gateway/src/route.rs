//! Finds the shard of a command, and redirects Redis Cluster clients to its leader.

use super::action::{Action, Finish};
use super::connection::ConnectionState;
use super::context::Context;
use cluster::{Layout, Slot, slot_of};
use command::{Command, Consistency, Group, Reply};

use crate::cluster_view::endpoint;
use node::ShardHandle;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};

/// The destination of a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Routed<'a> {
    pub(super) shard: &'a Arc<ShardHandle>,
    /// The slot of its keys; `None` in a namespace without slots.
    pub(super) slot: Option<Slot>,
}

/// The reply to keys of different slots.
pub(super) fn cross_slot() -> Reply {
    Reply::error("CROSSSLOT Keys in request don't hash to the same slot")
}

fn not_served() -> Reply {
    Reply::error("CLUSTERDOWN Hash slot not served")
}

impl ConnectionState {
    /// Whether its namespace is sharded, so that its client follows redirects.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.layout == Layout::Sharded
    }

    /// Whether its client came through the admin API. Such a client cannot follow redirects, so this node reaches every shard for it.
    #[must_use]
    pub fn is_over_http(&self) -> bool {
        self.is_over_http
    }

    /// The shard of a command's keys.
    ///
    /// # Errors
    /// The reply to send instead. In a sharded namespace: the keys are in different slots, or the slot has a remote
    /// leader or none.
    pub(super) fn route<'a>(&self, command: &Command, cx: Context<'a>) -> Result<Routed<'a>, Reply> {
        if self.layout != Layout::Sharded {
            let shard = self.shard_for(command, cx.table).ok_or_else(not_served)?;
            return Ok(Routed { shard, slot: None });
        }
        let mut keys = command.keys();
        let slot = match keys.next() {
            Some(key) => slot_of(key),
            // Without keys the reply does not depend on data, so any shard will do.
            None => Slot(0),
        };
        if keys.any(|key| slot_of(key) != slot) {
            return Err(cross_slot());
        }
        let shard = self.holder(slot, cx).ok_or_else(not_served)?;
        // A chosen level is served from the nearest replica. READONLY, as in Redis, redirects unless this node has one.
        let is_weak = self.level(command) != Consistency::Linearizable;
        let is_readonly_wait = self.profile.readonly && command.spec.is_readonly() && command.may_wait();
        if (is_weak && self.chosen_level().is_some()) || ((is_weak || is_readonly_wait) && shard.local.is_some()) {
            return Ok(Routed { shard, slot: Some(slot) });
        }
        match shard.leader() {
            Some(leader) if leader == cx.gateway.node || self.is_over_http => {}
            Some(leader) => return Err(self.moved(slot, leader, cx)),
            // An election takes a fraction of a second, so requests are parked at first. After that they are refused at
            // once.
            None if self.leader_wait_expired(shard, cx) => return Err(not_served()),
            None => {}
        }
        Ok(Routed { shard, slot: Some(slot) })
    }

    /// The shard to ask for a slot that may be moving. While this connection has requests in flight to the former owner
    /// and none to the new one, later requests go to the former owner too. They follow the slot in order and overtake
    /// nothing.
    fn holder<'a>(&self, slot: Slot, cx: Context<'a>) -> Option<&'a Arc<ShardHandle>> {
        let former = cx.table.shard(self.namespace, slot)?;
        let holder = cx.table.holder(self.namespace, slot)?;
        // During a merge, requests in flight to the new owner may be earlier ones for its own slots.
        let would_overtake = former.id != holder.id
            && self.in_flight(former.id) > 0
            && (self.in_flight(holder.id) == 0 || former.extent().merging.is_some());
        Some(if would_overtake { former } else { holder })
    }

    /// Checks that a command's shard channels can be used here. In a sharded namespace they must share a slot that this
    /// node leads.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(super) fn route_channels(&self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let names = match command.spec.name {
            "spublish" => &command.args[1..2],
            "ssubscribe" | "sunsubscribe" => &command.args[1..],
            _ => return Ok(()),
        };
        let Some(slot) = names.first().map(|name| slot_of(name)).filter(|_| self.layout == Layout::Sharded) else {
            return Ok(());
        };
        if names.iter().any(|name| slot_of(name) != slot) {
            return Err(cross_slot());
        }
        match cx.table.holder(self.namespace, slot).and_then(|shard| shard.leader()) {
            Some(leader) if leader == cx.gateway.node => Ok(()),
            Some(leader) => Err(self.moved(slot, leader, cx)),
            None => Err(not_served()),
        }
    }

    /// The `MOVED` redirect to a slot's leader.
    fn moved(&self, slot: Slot, leader: NodeId, cx: Context<'_>) -> Reply {
        let redirect = |(host, port)| Reply::Error(format!("MOVED {} {host}:{port}", slot.0).into());
        endpoint(&cx.table.map, self.port, leader).map_or_else(not_served, redirect)
    }

    fn leader_wait_expired(&self, shard: &ShardHandle, cx: Context<'_>) -> bool {
        let timeout = Duration::from_millis(u64::from(cx.gateway.leader_wait_ms));
        cx.now.since(shard.leaderless_since()) > timeout
    }

    /// Runs a command on all keys of the namespace. In a sharded namespace, as in Redis Cluster, a node covers the
    /// shards that it leads.
    pub(super) fn on_all_shards(&mut self, command: Command, cx: Context<'_>) -> Action {
        if self.layout == Layout::Colocated {
            return self.data(command, cx);
        }
        // Scripts belong to the namespace, so they go to every shard, wherever it is led.
        let is_about_scripts = command.spec.group == Group::Scripting;
        let ours = |s: &&Arc<ShardHandle>| is_about_scripts || self.is_over_http || s.leader() == Some(cx.gateway.node);
        let mut led: Vec<_> = cx.table.shards_of(self.namespace).filter(ours).collect();
        if is_about_scripts && !command.spec.may_write() && command.spec.name.starts_with("function|") {
            // All shards have the same functions, so one can answer. Prefer a local leader.
            led.sort_by_key(|s| s.leader() != Some(cx.gateway.node));
            led.truncate(1);
        }
        let finish = match command.spec.name {
            "scan" => return self.scan(command, &led, cx),
            "keys" => Finish::Concat,
            "randomkey" => Finish::FirstValue,
            "dbsize" => Finish::Sum,
            "script|load" | "function|load" | "function|list" | "function|dump" | "function|stats" => {
                Finish::FirstValue
            }
            "script|exists" => Finish::Everywhere,
            _ => Finish::Succeeded(Reply::OK),
        };
        if led.is_empty() {
            return Action::Reply(finish.apply(Vec::new()));
        }
        let work = |shard: ShardId| cx.table.on_all_keys(shard, command.clone());
        let requests = led.iter().map(|s| self.request(s.id, work(s.id), cx)).collect();
        Action::FanOut(requests, finish)
    }

    /// Cursors are ordered by slot across the namespace, so the cursor identifies the shard. If this node does not lead
    /// that shard, the scan continues at the next one that it leads.
    fn scan(&mut self, mut command: Command, led: &[&Arc<ShardHandle>], cx: Context<'_>) -> Action {
        let cursor = std::str::from_utf8(&command.args[1]).ok().and_then(|c| c.parse::<u64>().ok());
        let Some(cursor) = cursor else { return Action::Reply(Reply::error("ERR invalid cursor")) };
        let slot = cursor >> 32;
        let slots = |s: &ShardHandle| {
            cx.table.map.shards.get(&s.id.0).map(|r| (u64::from(r.slots.start), u64::from(r.slots.end)))
        };
        let mut rest = led.iter().filter(|s| slots(s).is_some_and(|(_, end)| end >= slot));
        let Some(shard) = rest.next() else {
            return Action::Reply(Reply::Array(vec![Reply::bulk(b"0"), Reply::Array(Vec::new())]));
        };
        let start = slots(shard).map_or(0, |(start, _)| start);
        if start > slot {
            command.args[1] = (start << 32).to_string().into();
        }
        let next = rest.next().and_then(|s| slots(s)).map(|(start, _)| start << 32);
        let work = cx.table.on_all_keys(shard.id, command);
        Action::Dispatch(self.request(shard.id, work, cx), Finish::Scan { next })
    }
}
