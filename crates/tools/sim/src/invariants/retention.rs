//! While its log has room, no replica truncates an entry that another member has not received.

use super::Broken;
use super::logs::Logs;
use std::collections::BTreeMap;
use stdx::{NodeId, ShardId};
use storage::log::{Record, WriteSet};

/// The highest index that each replica's log has ever held. A member that lost its log needs a snapshot anyway.
#[derive(Default)]
pub struct Retention(BTreeMap<ShardId, BTreeMap<NodeId, u64>>);

impl Retention {
    /// Records the end of a replica's log.
    pub fn observe(&mut self, node: NodeId, shard: ShardId, logs: &Logs) {
        let reached = self.0.entry(shard).or_default().entry(node).or_default();
        *reached = logs.last(node, shard).max(*reached);
    }

    /// Checks a write set that `logs` does not include yet. A `Start` at an entry that the log lacks installs a snapshot.
    pub fn check(&self, node: NodeId, set: &WriteSet, logs: &Logs) -> Result<(), Broken> {
        for record in &set.records {
            if let Record::Start { shard, index, term } = *record
                && logs.term(node, shard, index) == Some(term)
                && let Some((member, reached)) = self.0.get(&shard).into_iter().flatten().find(|(_, end)| **end < index)
            {
                return Err(format!(
                    "{node} truncates {shard} up to {index}, although {member} has only reached {reached}"
                ));
            }
        }
        Ok(())
    }
}
