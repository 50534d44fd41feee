//! What the world checks and counts of transactions across shards.

use super::cut_restorer::CutRestorer;
use super::disruptor::Disruptor;
use super::machines::Machines;
use crate::layers::Cases;
use crate::plan::Plan;
use state::records::Kind;
use stdx::ShardId;

/// A shard that still has a prepare or commit record; `None` if there is none.
pub fn unresolved(nodes: &Machines, plan: &Plan) -> Option<String> {
    let map = plan.has_transactions().then(|| nodes.map())?;
    let has_records = |shard| {
        nodes
            .processes()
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
pub fn cases(nodes: &Machines, plan: &Plan, disruptor: &Disruptor, restorer: Option<&CutRestorer>) -> Cases {
    // The layer `pauses` has too few plans with transactions to meet every case.
    if !plan.has_transactions() || !plan.shape.lease_reads {
        return Cases::new();
    }
    let mut cases = disruptor.cases.clone();
    let restores = restorer.map_or(&[][..], |restorer| &restorer.published);
    let grown = || restores.iter().rev().map(|shards| u64::from(*shards > 1));
    cases.insert("grown namespaces restored", grown().sum());
    cases.insert("grown namespaces replaced", grown().skip(1).sum());
    for process in nodes.processes() {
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
