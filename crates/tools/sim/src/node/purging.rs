//! A node's part in a purge, as crates/features/privacy/service/src/job/purging.rs carries it out.

use super::{GARBAGE_KEYS, NodeEffect, SimNode};
use erasure::{PurgeReport, PurgeRequest};
use node::purge::Shell;
use node::{ConsensusInput, StateInput};
use stdx::ShardId;

impl SimNode {
    /// Works towards a step of a purge.
    pub fn purge(&mut self, request: &PurgeRequest, out: &mut Vec<NodeEffect>) -> PurgeReport {
        let (mut purger, table, store) = (std::mem::take(&mut self.purger), self.table(), self.store.clone());
        // The server's flush thread removes garbage hundreds of times as fast as the simulated one. A failed step is repeated.
        let _ = store.collect_garbage(GARBAGE_KEYS);
        let report = purger.advance(request, &table.map, &store, &mut SimShell { node: self, out });
        self.purger = purger;
        report
    }
}

struct SimShell<'a> {
    node: &'a mut SimNode,
    out: &'a mut Vec<NodeEffect>,
}

impl Shell for SimShell<'_> {
    fn log_starts(&self) -> Vec<(ShardId, u64)> {
        self.node.workers.iter().flat_map(|worker| worker.preparer.reader().starts()).collect()
    }

    fn flush(&mut self) {
        // A flush that fails is requested again.
        let _ = self.node.store.flush();
    }

    fn truncate(&mut self, shard: ShardId, mark: u64) {
        let worker = self.node.worker_of(shard);
        self.node.state_input(worker, StateInput::Flushed, self.out);
        self.node.consensus_input(worker, ConsensusInput::Truncate(shard, mark), self.out);
    }

    fn purge_logs(&mut self, pass: u64) -> bool {
        (0..self.node.workers.len()).filter(|worker| !self.node.purge_log(*worker, pass, self.out)).count() == 0
    }

    fn purge_rest(&mut self) -> Result<(), String> {
        Ok(())
    }
}
