//! A standby's position, as this node's replica of the system shard has it.

use super::Node;
use crate::clock;
use state::restore::checkpoint::Header;
use std::time::Duration;
use stdx::ShardId;

impl Node {
    /// The header of the checkpoint; `None` without a replica of the system shard.
    pub fn standby_checkpoint(&self) -> Option<Header> {
        Header::read(&self.store.replica(ShardId::SYSTEM)?.read()).ok()?
    }

    /// The age of the standby's data; `None` before its first load is complete.
    pub fn standby_lag(&self) -> Option<Duration> {
        let (id, _) = self.shared.table().map.standby()?;
        let header = self.standby_checkpoint().filter(|header| header.restore == id && header.time_ms > 0)?;
        Some(Duration::from_millis(clock::wall().0.saturating_sub(header.time_ms)))
    }
}
