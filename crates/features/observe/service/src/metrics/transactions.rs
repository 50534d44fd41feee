//! Transactions across shards, summed over this node's replicas.

use host::Node;
use node::TransactionReport;
use telemetry::Registry;

pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let reports = Vec::from_iter(node.shared.table().serving().map(|shard| shard.transactions.report()));
    let mut sum = |name, help, count: fn(&TransactionReport) -> u64| {
        metrics.counter(name, help, reports.iter().map(count).sum::<u64>())
    };
    sum("polder_cross_shard_transactions_total", "Transactions across shards that this node has coordinated.", |r| {
        r.transactions
    });
    sum("polder_cross_shard_requests_total", "Requests that ran in transactions across shards.", |r| r.requests);
    sum("polder_cross_shard_runs_total", "Runs of those transactions, including each that missed a record.", |r| {
        r.runs
    });
    sum("polder_cross_shard_retries_total", "Requests whose transaction was aborted and begun again.", |r| r.retries);
    sum("polder_cross_shard_lock_waits_total", "Requests and transactions that have waited for a lock.", |r| {
        r.lock_waits
    });
    sum("polder_cross_shard_messages_total", "Messages of transactions that were sent to other shards.", |r| {
        r.messages
    });
    let oldest = reports.iter().filter_map(|report| report.oldest_prepared).map(|(age, _)| age).max();
    let help = "How long the oldest prepared transaction has waited for its coordinator.";
    metrics.gauge("polder_cross_shard_oldest_prepared_seconds", help, oldest.unwrap_or_default().as_secs_f64());
}
