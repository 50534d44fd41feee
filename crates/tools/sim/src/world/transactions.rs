//! What the world checks and counts of transactions across shards.

use super::World;
use crate::layers::Cases;
use cluster::DEFAULT_NAMESPACE;
use state::records::Kind;

impl World {
    /// A shard that still has a prepare or commit record; `None` if there is none.
    pub fn unresolved(&self) -> Option<String> {
        let map = self.plan.has_transactions().then(|| self.map())?;
        let has_records = |shard| {
            self.processes()
                .filter_map(|process| process.served_records(shard, &[Kind::Transaction as u8]))
                .any(|records| !records.is_empty())
        };
        map.shards_of(DEFAULT_NAMESPACE)
            .find(|(shard, _)| has_records(*shard))
            .map(|(shard, _)| format!("{shard} has records of transactions"))
    }

    /// The counters of the replicas that are left.
    pub fn transaction_cases(&self) -> Cases {
        let mut cases = Cases::new();
        for process in self.processes().filter(|_| self.plan.has_transactions()) {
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
