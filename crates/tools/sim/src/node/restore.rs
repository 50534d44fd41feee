//! The restorer's access to a simulated node.

use super::{NodeEffect, SimNode};
use bytes::Bytes;
use cluster::Freshness;
use node::ConsensusInput;
use state::records::successor;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::{Mono, NodeId, ShardId};
use storage::View;

impl SimNode {
    /// Hands a shard's leadership to another replica, if this node leads it.
    pub fn transfer_leadership(&mut self, shard: ShardId, to: NodeId, out: &mut Vec<NodeEffect>) {
        if self.table().shards.get(&shard).is_some_and(|handle| handle.local.is_some()) {
            self.consensus_input(self.worker_of(shard), ConsensusInput::Transfer(shard, to), out);
        }
    }

    /// The records with a prefix that an eventual read would see here; `None` if this node would not serve one.
    pub fn served_records(&self, shard: ShardId, prefix: &[u8]) -> Option<BTreeMap<Bytes, Bytes>> {
        let table = self.table();
        let handle = table.shards.get(&shard).filter(|handle| handle.is_fresh(Freshness::Any, Mono(0)))?;
        let mut records = BTreeMap::new();
        let scanned = handle.local.as_ref()?.replica.read().scan(prefix, &successor(prefix), &mut |key, value| {
            records.insert(Bytes::copy_from_slice(key), value.clone());
            ControlFlow::Continue(())
        });
        scanned.ok().map(|()| records)
    }
}
