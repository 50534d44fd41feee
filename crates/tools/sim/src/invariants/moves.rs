//! A leader changes the members only by a cluster map that is at least as new as its election. With an older one it could undo a
//! finished move, which seldom happens, so this rule finds the outdated decision itself.

use super::Broken;
use cluster::{ClusterMap, Feature};
use consensus::EntryKind;
use std::collections::BTreeMap;
use stdx::{NodeId, ShardId};
use storage::log::{LogEntry, Record, WriteSet};

/// The cluster maps that leaders decide by. Those without claims of moves are left out.
#[derive(Default)]
pub struct Moves {
    /// The version of each node's map.
    versions: BTreeMap<NodeId, u64>,
    /// For each leader and term, the newest version on any node at its election.
    elections: BTreeMap<(NodeId, ShardId, u64), u64>,
}

impl Moves {
    /// A node has adopted a cluster map.
    pub fn adopted(&mut self, node: NodeId, map: &ClusterMap) {
        if map.cluster_version.allows(Feature::MoveClaims) {
            let version = self.versions.entry(node).or_default();
            *version = map.version.max(*version);
        }
    }

    /// A node leads.
    pub fn leads(&mut self, node: NodeId, shard: ShardId, term: u64) {
        if self.versions.contains_key(&node) {
            let newest = self.versions.values().copied().max().unwrap_or(0);
            self.elections.entry((node, shard, term)).or_insert(newest);
        }
    }

    /// These changes were synced. An empty change only ends a joint membership.
    pub fn durable(&self, node: NodeId, set: &WriteSet) -> Result<(), Broken> {
        let is_change = |entry: &&LogEntry| entry.kind == EntryKind::Membership as u8 && !entry.data.is_empty();
        for record in &set.records {
            let Record::Entries { shard, entries } = record else { continue };
            for entry in entries.iter().filter(is_change) {
                if let Some(newest) = self.elections.get(&(node, *shard, entry.term))
                    && let Some(own) = self.versions.get(&node).filter(|own| *own < newest)
                {
                    return Err(format!(
                        "{node} changes the members of {shard} by version {own} of the cluster map, and was elected after version {newest}"
                    ));
                }
            }
        }
        Ok(())
    }
}
