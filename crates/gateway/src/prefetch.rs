//! Prefetching the keys of a pipeline of reads.

use crate::connection::ConnectionState;
use crate::context::Context;
use cluster::{Layout, Slot};

impl ConnectionState {
    /// A hint that these commands, each given by its name and first argument, run next. It covers the reads that they begin with, if this
    /// node's replica is likely to answer them. The keys of a sharded namespace are spread too thinly over its shards.
    pub fn prefetch<'a>(&self, commands: impl Iterator<Item = (&'a [u8], &'a [u8])>, cx: Context<'_>) {
        if self.layout != Layout::Colocated || self.is_grown || self.queue.is_some() {
            return;
        }
        let Some(shard) = cx.table.shard(self.namespace, Slot(0)) else { return };
        if shard.leader() == Some(cx.gateway.node) || self.chosen_level().is_some() {
            let reads = commands.take_while(|(name, _)| command::lookup(name).is_some_and(|spec| spec.is_readonly()));
            node::prefetch_keys(shard, reads.map(|(_, key)| (self.profile.db, key)));
        }
    }
}
