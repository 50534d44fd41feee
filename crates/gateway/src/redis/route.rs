//! Finds the shard and the consistency level of a command, and redirects Redis Cluster clients to its leader.

use crate::context::Context;
use crate::redis::cluster_view::endpoint;
use crate::redis::in_flight::RequestsInFlight;
use crate::redis::multi::{Multi, Queue};
use crate::redis::namespaces::{NamespaceView, Port};
use crate::redis::reads::Reads;
use crate::redis::requester::Requester;
use cluster::{Layout, Slot, slot_of};
use command::{ChannelKind, Channels, Command, Consistency, Group, Reply, Trait};
use node::ShardHandle;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};

/// The destination of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Routed<'a> {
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

/// The parts of a connection that decide where a command goes, and when.
pub(crate) struct Router<'c> {
    pub who: &'c Requester,
    pub reads: &'c Reads,
    pub multi: &'c Multi,
    pub in_flight: &'c RequestsInFlight,
    pub is_tracking: bool,
}

impl Router<'_> {
    /// Whether a command must wait until no request is in flight.
    pub(crate) fn must_wait(&self, command: &Command) -> bool {
        // Reads at other replicas are unordered, so only reads that guarantee no order may run alongside them.
        if self.in_flight.at_replicas > 0 {
            return self.multi.is_open()
                || self.who.login.is_none()
                || !matches!(self.level(command), Consistency::Eventual | Consistency::Bounded(_));
        }
        self.in_flight.has_ordered()
            && (self.who.login.is_none()
                || command.spec.has(Trait::AwaitsInFlight)
                || self.in_flight.confirmation.is_asked())
    }

    /// The level at which a command runs.
    #[inline(always)]
    pub(crate) fn level(&self, command: &Command) -> Consistency {
        if !command.spec.is_readonly() {
            return Consistency::Linearizable;
        }
        let readonly = self.who.profile.readonly.then_some(Consistency::Eventual);
        let Some(level) = self.reads.chosen_level(self.who).or(readonly) else { return Consistency::Linearizable };
        // The leader orders invalidations and WATCH, so the reads that they guard must not be older. Scripts and
        // blocking commands run on the leader.
        let needs_leader = self.is_tracking
            || self.multi.watching.is_some()
            || command.spec.group == Group::Scripting
            || command.may_wait();
        if needs_leader { Consistency::Linearizable } else { level }
    }

    /// The shard of a command's keys.
    ///
    /// # Errors
    /// The reply to send instead. In a sharded namespace: the keys are in different slots, or the slot has a remote
    /// leader or none.
    #[inline(always)]
    pub(crate) fn route<'a>(&self, command: &Command, cx: Context<'a>) -> Result<Routed<'a>, Reply> {
        if self.who.namespace.layout != Layout::Sharded {
            let shard = self.shard_for(command, cx.table).ok_or_else(not_served)?;
            return Ok(Routed { shard, slot: None });
        }
        self.route_by_slot(command, cx)
    }

    fn route_by_slot<'a>(&self, command: &Command, cx: Context<'a>) -> Result<Routed<'a>, Reply> {
        // Without keys the reply does not depend on data, so any shard will do.
        let slot = command.first_slot().unwrap_or(Slot(0));
        if !command.spec.has_one_key && command.keys().skip(1).any(|key| slot_of(key) != slot) {
            return Err(cross_slot());
        }
        let shard = self.holder(slot, cx).ok_or_else(not_served)?;
        // A chosen level is served from the nearest replica. READONLY, as in Redis, redirects unless this node has one.
        let is_weak = self.level(command) != Consistency::Linearizable;
        let is_readonly_wait = self.who.profile.readonly && command.spec.is_readonly() && command.may_wait();
        if (is_weak && self.reads.chosen_level(self.who).is_some())
            || ((is_weak || is_readonly_wait) && shard.local.is_some())
        {
            return Ok(Routed { shard, slot: Some(slot) });
        }
        match shard.leader() {
            Some(leader) if leader == cx.gateway.node || self.who.is_over_http => {}
            Some(leader) => return Err(moved(self.who.namespace.port, slot, leader, cx)),
            // An election takes a fraction of a second, so requests are parked at first. After that they are refused at
            // once.
            None if leader_wait_expired(shard, cx) => return Err(not_served()),
            None => {}
        }
        Ok(Routed { shard, slot: Some(slot) })
    }

    /// The shard to ask for a slot that may be moving. While this connection has requests in flight to the former owner
    /// and none to the new one, later requests go to the former owner too. They follow the slot in order and overtake
    /// nothing.
    fn holder<'a>(&self, slot: Slot, cx: Context<'a>) -> Option<&'a Arc<ShardHandle>> {
        let former = cx.table.shard(self.who.namespace.id, slot)?;
        let Some(holder) = cx.table.new_holder(self.who.namespace.id, slot) else { return Some(former) };
        // During a merge, requests in flight to the new owner may be earlier ones for its own slots.
        let would_overtake = former.id != holder.id
            && self.in_flight.count(former.id) > 0
            && (self.in_flight.count(holder.id) == 0 || former.extent().merging.is_some());
        Some(if would_overtake { former } else { holder })
    }

    /// The shard that holds all keys of a transaction and its watches; `None` if it touches no data.
    pub(crate) fn shard_of_transaction(&self, queue: &Queue, cx: Context<'_>) -> Result<Option<ShardId>, Reply> {
        let mut shard = self.multi.watching.map(|w| w.shard);
        let mut slot: Option<Slot> = self.multi.watching.and_then(|w| w.slot);
        for command in queue.commands.iter().filter(|c| c.spec.served_by.is_data()) {
            let routed = self.route(command, cx)?;
            match (slot, routed.slot) {
                (Some(a), Some(b)) if a != b => return Err(cross_slot()),
                (None, b) => slot = b,
                _ => {}
            }
            // In a grown namespace, the shard with the watches or else the first key coordinates.
            shard = shard.filter(|_| self.who.namespace.is_grown).or(Some(routed.shard.id));
        }
        Ok(shard)
    }
}

/// Checks that a command's shard channels can be used here. In a sharded namespace they must share a slot that this
/// node leads.
///
/// # Errors
/// The reply to send instead.
pub(crate) fn route_channels(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
    let names = match command.spec.channels {
        Channels::Publish(ChannelKind::Shard) => &command.args[1..2],
        Channels::Subscribe(ChannelKind::Shard) | Channels::Unsubscribe(ChannelKind::Shard) => &command.args[1..],
        _ => return Ok(()),
    };
    let Some(slot) = names.first().map(|name| slot_of(name)).filter(|_| namespace.layout == Layout::Sharded) else {
        return Ok(());
    };
    if names.iter().any(|name| slot_of(name) != slot) {
        return Err(cross_slot());
    }
    match cx.table.holder(namespace.id, slot).and_then(|shard| shard.leader()) {
        Some(leader) if leader == cx.gateway.node => Ok(()),
        Some(leader) => Err(moved(namespace.port, slot, leader, cx)),
        None => Err(not_served()),
    }
}

/// The `MOVED` redirect to a slot's leader.
fn moved(port: Port, slot: Slot, leader: NodeId, cx: Context<'_>) -> Reply {
    let redirect = |(host, port)| Reply::Error(format!("MOVED {} {host}:{port}", slot.0).into());
    endpoint(&cx.table.map, port, leader).map_or_else(not_served, redirect)
}

fn leader_wait_expired(shard: &ShardHandle, cx: Context<'_>) -> bool {
    let timeout = Duration::from_millis(u64::from(cx.gateway.leader_wait_ms));
    cx.now.since(shard.leaderless_since()) > timeout
}
