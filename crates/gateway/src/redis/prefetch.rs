//! Prefetching the keys of a pipeline of reads.

use crate::context::Context;
use crate::redis::route::Router;
use cluster::{Layout, Slot};

impl Router<'_> {
    /// A hint that these commands, each given by its name and first argument, run next. It covers the reads that they begin with, if this
    /// node's replica is likely to answer them. The keys of a sharded namespace are spread too thinly over its shards.
    pub(crate) fn prefetch<'a>(&self, commands: impl Iterator<Item = (&'a [u8], &'a [u8])>, cx: Context<'_>) {
        if self.who.namespace.layout != Layout::Colocated || self.who.namespace.is_grown || self.multi.is_open() {
            return;
        }
        let Some(shard) = cx.table.shard(self.who.namespace.id, Slot(0)) else { return };
        if shard.leader() == Some(cx.gateway.node) || self.reads.chosen_level(self.who).is_some() {
            let reads = commands.take_while(|(name, _)| command::lookup(name).is_some_and(|spec| spec.is_readonly()));
            node::prefetch_keys(shard, reads.map(|(_, key)| (self.who.profile.db, key)));
        }
    }
}
