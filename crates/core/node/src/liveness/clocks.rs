//! Keeps the cluster time, and tells each shard how far it can be trusted.

use super::Liveness;
use crate::time::{ClockState, ClockStatus, KnownTime};
use stdx::{Mono, NodeId, WallMs, WallOffset};

/// A node that has led a shard for this many heartbeats has compared clocks with a majority of its replicas.
const LEADER_ROUNDS: u32 = 10;

impl Liveness {
    /// Continues from the time that an earlier process knew. To be called before `compare_clocks`.
    pub fn recall_time(&mut self, known: KnownTime) {
        self.clock.recall(known);
    }

    /// Updates the cluster time with a reading of the machine's wall clock. To be called before the first link is up, and before each `tick`.
    pub fn compare_clocks(&mut self, now: Mono, machine: WallOffset) -> ClockStatus {
        let table = self.shared.table();
        let members: Vec<NodeId> = table.map.stateful_nodes().map(NodeId).collect();
        let replicas = || table.shards.values().filter(|shard| shard.local.is_some());
        self.clock.update(now, machine, &members, || {
            let latest_ms = replicas().map(|shard| shard.time.read_ms(WallMs(0), 0)).max().unwrap_or(0);
            WallOffset::between(now, latest_ms.saturating_mul(1000))
        });
        let ClockStatus { state, retention, known, .. } = self.clock.status();
        let known = known.zip(self.clock.started());
        // A shard must not wait for a majority of all nodes, which it does not need otherwise.
        let led = replicas().filter(|shard| state < ClockState::Holdover && shard.leader() == Some(self.shared.node));
        self.rounds_led =
            led.map(|shard| (shard.id, self.rounds_led.get(&shard.id).map_or(0, |n| n.saturating_add(1)))).collect();
        for shard in replicas() {
            let is_checked = state >= ClockState::Holdover || self.rounds_led.get(&shard.id) >= Some(&LEADER_ROUNDS);
            shard.time.set_known(known);
            shard.time.set_trust(is_checked.then_some(now), state == ClockState::Synchronised);
            shard.time.set_retention(retention);
        }
        self.clock.status()
    }

    /// The result of the last comparison.
    #[must_use]
    pub fn clock(&self) -> ClockStatus {
        self.clock.status()
    }
}
