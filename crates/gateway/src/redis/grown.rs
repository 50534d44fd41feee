//! Routing in a `single` namespace of several shards.
//!
//! Any shard can serve any request, by a transaction if it lacks a key. A request goes to the shard of its first key, unless its
//! connection has requests in flight: then it follows them, which keeps their order, and that shard runs them as one batch.
//!
//! Two exceptions apply to [plain](is_plain) commands. A pipeline over several shards goes to one that this node leads, where it shares a
//! transaction with the node's other pipelines. A connection that orders by key sends each command to its own shard at once.

use crate::context::Context;
use crate::redis::namespaces::NamespaceView;
use crate::redis::route::Router;
use cluster::{Consistency, Request, Slot, Work};
use command::{Command, Group, Parsed, SLOT_COUNT, ServedBy, Trait};
use node::{RouteTable, ShardHandle};
use smallvec::SmallVec;
use state::cross_shard::is_confined;
use std::sync::Arc;
use stdx::ShardId;

/// The slot of a command's first key or of its cursor, or else slot 0.
fn home_slot(command: &Command) -> Slot {
    let of_cursor = || {
        let cursor: u64 =
            str::from_utf8(command.args.get(1).filter(|_| command.spec.has(Trait::SlotCursor))?).ok()?.parse().ok()?;
        u16::try_from(cursor >> 32).ok().filter(|slot| *slot < SLOT_COUNT).map(Slot)
    };
    command.first_slot().or_else(of_cursor).unwrap_or(Slot(0))
}

/// Whether a command uses only the keys that it names, publishes no message of its own, and can run at any shard.
fn is_plain(command: &Command) -> bool {
    let spec = command.spec;
    spec.served_by == ServedBy::Shard
        && spec.has_keys()
        && spec.group != Group::Scripting
        && !spec.has(Trait::NeedsOwner)
        && !command.may_wait()
}

impl Router<'_> {
    /// For a run of plain commands over several shards, the first shard that is led here. A short run must need that shard anyway.
    pub(crate) fn local_coordinator(&self, run: &[Parsed], cx: Context<'_>) -> Option<ShardId> {
        let home = |parsed: &Parsed| {
            let command = parsed.as_ref().ok().filter(|command| is_plain(command))?;
            Some(cx.table.shard(self.who.namespace.id, home_slot(command))?.id)
        };
        let homes: SmallVec<[ShardId; 64]> = run.iter().map(home).collect::<Option<_>>()?;
        let shards = || cx.table.shards_of(self.who.namespace.id);
        let is_long = shards().nth(run.len()).is_none();
        let first = shards().find(|shard| shard.hears_majority(cx.now) && (is_long || homes.contains(&shard.id)))?;
        homes.iter().any(|home| *home != homes[0]).then_some(first.id)
    }

    /// The shard that gets a command outside `MULTI`, if an exception to the usual route applies.
    pub(crate) fn preferred_shard<'a>(&self, command: &Command, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        if self.reads.orders_by_key(self.who) {
            return self.unordered_shard(command, table);
        }
        let coordinator = self.in_flight.coordinator.filter(|_| self.in_flight.is_empty())?;
        let is_read_here = command.spec.is_readonly()
            && (self.level(command) != Consistency::Linearizable
                || table.shard(self.who.namespace.id, home_slot(command))?.leader() == Some(self.who.id.node));
        table.shards_of(self.who.namespace.id).find(|shard| shard.id == coordinator && !is_read_here)
    }

    /// The shard of a command that may overtake the connection's requests at other shards.
    fn unordered_shard<'a>(&self, command: &Command, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        let is_in_transaction = self.multi.is_open() || self.multi.watching.is_some();
        if !self.reads.orders_by_key(self.who) || self.in_flight.spans_shards || is_in_transaction || !is_plain(command)
        {
            return None;
        }
        let home = table.shard(self.who.namespace.id, home_slot(command))?;
        (is_confined(command, home.slots()) && !home.extent().trades_slots()).then_some(home)
    }

    fn busy_shard<'a>(&self, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        self.in_flight
            .shards()
            .filter_map(|shard| table.shards.get(&shard))
            .find(|shard| shard.namespace == self.who.namespace.id)
    }

    /// The shard that gets a command in a `single` namespace.
    #[inline(always)]
    pub(crate) fn shard_for<'a>(&self, command: &Command, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        if !self.who.namespace.is_grown {
            return table.shard(self.who.namespace.id, Slot(0));
        }
        self.shard_in_grown(command, table)
    }

    fn shard_in_grown<'a>(&self, command: &Command, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        // The shard of the first `WATCH` knows all watches.
        let watching = self
            .multi
            .watching
            .filter(|_| command.spec.has(Trait::UsesWatches))
            .and_then(|watching| table.shards.get(&watching.shard));
        watching.or_else(|| self.busy_shard(table)).or_else(|| self.home_shard(command, table))
    }

    /// The shard of a command's home slot. A script that declares no key passes over shards without a leader.
    fn home_shard<'a>(&self, command: &Command, table: &'a RouteTable) -> Option<&'a Arc<ShardHandle>> {
        let (namespace, spec) = (self.who.namespace.id, command.spec);
        let home = table.shard(namespace, home_slot(command))?;
        if spec.group == Group::Scripting
            && spec.has_keys()
            && home.leader().is_none()
            && command.first_slot().is_none()
        {
            return table.shards_of(namespace).find(|shard| shard.leader().is_some()).or(Some(home));
        }
        Some(home)
    }

    /// Whether a command needs another shard than the requests in flight, and must wait for them.
    pub(crate) fn needs_other_shard(&self, command: &Command, table: &RouteTable) -> bool {
        let (Some(busy), spec) = (self.busy_shard(table), command.spec) else { return false };
        if self.unordered_shard(command, table).is_some() {
            return false;
        }
        // `SCAN` may go to several shards at once, and no single one could keep another request in order with it.
        if (spec.has(Trait::SlotCursor) && !self.multi.is_open()) || self.in_flight.shards().nth(1).is_some() {
            return true;
        }
        // A shard that has retired bounces its requests one by one.
        if table.map.shards.get(&busy.id.0).is_none_or(|record| record.merging.is_some()) {
            return true;
        }
        if let Some(watching) = self.multi.watching.filter(|_| spec.has(Trait::UsesWatches)) {
            return watching.shard != busy.id;
        }
        // Only the owner of a slot has its wait queue.
        let needs_owner = command.may_wait() || spec.has(Trait::NeedsOwner);
        needs_owner && !self.multi.is_open() && !busy.slots().contains(home_slot(command))
    }
}

impl NamespaceView {
    /// Whether the reply may reflect shards other than the one that is asked.
    #[inline]
    pub(crate) fn may_span_shards(&self, request: &Request, table: &RouteTable) -> bool {
        self.is_grown && !table.shards.get(&request.shard).is_some_and(|shard| is_within(&request.work, shard))
    }
}

#[inline(never)]
fn is_within(work: &Work, shard: &ShardHandle) -> bool {
    // Either the replica or the map may be outdated.
    let slots = [shard.slots(), shard.extent().slots];
    !matches!(work, Work::Transaction { .. })
        && work.commands().iter().all(|command| slots.iter().all(|slots| is_confined(command, *slots)))
}
