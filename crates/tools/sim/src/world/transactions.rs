//! What the world checks and counts of transactions across shards.

use super::World;
use crate::layers::Cases;
use state::records::Kind;
use stdx::ShardId;

impl World {
    /// A shard that still has a prepare or commit record; `None` if there is none.
    pub fn unresolved(&self) -> Option<String> {
        let map = self.plan.has_transactions().then(|| self.map())?;
        let has_records = |shard| {
            self.processes()
                .filter_map(|process| process.served_records(shard, &[Kind::Transaction as u8]))
                .any(|records| !records.is_empty())
        };
        map.shards
            .keys()
            .copied()
            .map(ShardId)
            .find(|shard| has_records(*shard))
            .map(|shard| format!("{shard} has records of transactions"))
    }

    /// The counters of the disruptor, the restorer, and the replicas that are left.
    pub fn transaction_cases(&self) -> Cases {
        // The layer `pauses` has too few plans with transactions to meet every case.
        if !self.plan.has_transactions() || !self.plan.shape.lease_reads {
            return Cases::new();
        }
        let mut cases = self.disruptor.cases.clone();
        let restores = self.cut_restorer.as_ref().map_or(&[][..], |restorer| &restorer.published);
        let grown = || restores.iter().rev().map(|shards| u64::from(*shards > 1));
        cases.insert("grown namespaces restored", grown().sum());
        cases.insert("grown namespaces replaced", grown().skip(1).sum());
        for process in self.processes() {
            for report in process.table().shards.values().map(|shard| shard.transactions.report()) {
                for (case, count) in [
                    ("transactions", report.transactions),
                    ("batched requests", report.requests - report.transactions),
                    ("repeated runs", report.runs - report.transactions),
                    ("retries", report.retries),
                    ("lock waits", report.lock_waits),
                ] {
                    *cases.entry(case).or_default() += count;
                }
            }
        }
        cases
    }
}
