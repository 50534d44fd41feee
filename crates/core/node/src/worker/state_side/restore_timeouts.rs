//! Finds the restores whose client has gone. The system shard's leader keeps this in memory, so renewing a restore writes nothing.

use cluster::ClusterMap;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::Mono;

/// A longer pause between two steps counts as this much: the node did not lead, or was stopped, and could get no renewal meanwhile.
const STEP_MAX: Duration = Duration::from_millis(500);

/// For how long each restore has not been renewed, counting only the time in which this node led.
#[derive(Debug, Default)]
pub struct RestoreTimeouts {
    idle: BTreeMap<u32, Duration>,
    stepped_at: Option<Mono>,
}

impl RestoreTimeouts {
    /// Restarts the timeout of a restore.
    pub fn renew(&mut self, restore: u32) {
        self.idle.remove(&restore);
    }

    /// Advances the timers, and returns a restore that has timed out.
    pub fn step(&mut self, map: &ClusterMap, now: Mono) -> Option<u32> {
        let elapsed = now.since(self.stepped_at.replace(now).unwrap_or(now)).min(STEP_MAX);
        self.idle.retain(|id, _| map.restores.contains_key(id));
        let mut expired = None;
        for (id, restore) in map.restores.iter().filter(|(_, restore)| restore.standby().is_none()) {
            let idle = self.idle.entry(*id).or_default();
            *idle += elapsed;
            expired = expired.or((*idle > Duration::from_millis(restore.timeout_ms)).then_some(*id));
        }
        expired
    }
}
