//! The read marks of heartbeats, from which replicas learn their safe time (`crate::safe_time`).

use super::Liveness;
use crate::routes::RouteTable;
use crate::shared::ShardHandle;
use cluster::{Consistency, ReadMarks};
use std::collections::BTreeMap;
use stdx::{Mono, NodeId};

/// Heartbeats whose echo is still accepted.
const ECHOES_MAX: usize = 64;

fn serves_bounded_reads(table: &RouteTable, shard: &ShardHandle, now: Mono) -> bool {
    let namespace = || table.map.namespaces.get(&table.map.namespace_of(shard.id)?);
    shard.safe_time().is_wanted(now)
        || namespace().is_some_and(|n| matches!(n.consistency, Some(Consistency::Bounded(_))))
}

impl Liveness {
    /// The marks of the heartbeats that are sent at `now`, by receiver.
    pub(super) fn marks(&mut self, now: Mono) -> BTreeMap<NodeId, ReadMarks> {
        if self.sent.len() == ECHOES_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(now);
        let (table, me) = (self.shared.table(), self.shared.node);
        let mut marks: BTreeMap<NodeId, ReadMarks> = BTreeMap::new();
        for shard in table.shards.values().filter(|shard| shard.local.is_some() && !shard.is_quarantined()) {
            match shard.leader().filter(|_| serves_bounded_reads(&table, shard, now)) {
                Some(leader) if leader == me => shard.keep_awake(now + 2 * self.timeout),
                Some(leader) => marks.entry(leader).or_default().wanted.push(shard.id),
                None => {}
            }
            // The index is read after the lease is checked, so that it covers every write acknowledged before `now`.
            if shard.lease_valid(now) {
                let applied = shard.applied();
                shard.safe_time().mark(now, applied, applied);
                let followers = table.map.shards.get(&shard.id.0).into_iter().flat_map(|record| &record.replicas);
                followers
                    .filter(|node| **node != me.0)
                    .for_each(|node| marks.entry(NodeId(*node)).or_default().applied.push((shard.id, applied)));
            }
        }
        marks
    }

    /// Applies the marks of a heartbeat that echoes this node's heartbeat sent at `echo`.
    pub(super) fn take_marks(&self, marks: &ReadMarks, echo: Mono, now: Mono) {
        let table = self.shared.table();
        for shard in marks.wanted.iter().filter_map(|shard| table.shards.get(shard)) {
            shard.keep_awake(now + 2 * self.timeout);
        }
        // An echo of an earlier process is a reading of another clock.
        if !self.sent.contains(&echo) {
            return;
        }
        for (shard, index) in &marks.applied {
            if let Some(shard) =
                table.shards.get(shard).filter(|shard| shard.local.is_some() && !shard.is_quarantined())
            {
                shard.safe_time().mark(echo, *index, shard.applied());
            }
        }
    }
}
