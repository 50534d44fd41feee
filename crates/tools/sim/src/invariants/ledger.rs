//! All nodes commit the same entry at each index, and each node commits entries in order, without gaps.

use super::{Broken, Print};
use std::collections::BTreeMap;
use stdx::{NodeId, ShardId};

/// The committed entries by shard and index, and the next index of each replica.
#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<(ShardId, u64), (u64, u32)>,
    next: BTreeMap<(NodeId, ShardId), u64>,
}

impl Ledger {
    /// A replica starts with everything up to `applied`.
    pub fn starts(&mut self, node: NodeId, shard: ShardId, applied: u64) {
        self.next.insert((node, shard), applied + 1);
    }

    /// A replica continues from a snapshot, unless it is beyond it.
    pub fn installed(&mut self, node: NodeId, shard: ShardId, index: u64) {
        let next = self.next.entry((node, shard)).or_default();
        *next = (*next).max(index + 1);
    }

    /// The last index of a shard that is known to be committed.
    pub fn last(&self, shard: ShardId) -> u64 {
        self.entries.range((shard, 0)..=(shard, u64::MAX)).next_back().map_or(0, |((_, index), _)| *index)
    }

    /// A replica lost its state.
    pub fn lost_state(&mut self, node: NodeId, shard: ShardId) {
        self.next.remove(&(node, shard));
    }

    /// A node committed an entry. Returns whether it is the first node to do so.
    pub fn committed(&mut self, node: NodeId, shard: ShardId, entry: &Print) -> Result<bool, Broken> {
        let next = self.next.entry((node, shard)).or_insert(entry.index);
        if entry.index != *next {
            return Err(format!("{node} took entry {} of {shard} as committed, not {next}", entry.index));
        }
        *next += 1;
        let mine = (entry.term, entry.sum);
        let first = !self.entries.contains_key(&(shard, entry.index));
        let known = *self.entries.entry((shard, entry.index)).or_insert(mine);
        if known == mine {
            return Ok(first);
        }
        Err(format!(
            "entry {} of {shard} is committed in term {} with {:08x}, and on {node} in term {} with {:08x}",
            entry.index, known.0, known.1, mine.0, mine.1
        ))
    }
}
