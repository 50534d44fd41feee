//! The work of the node that leads the metering shard: folding the journal, retention, and checking budgets.

use super::{Meter, log_failure};
use ::metering::{Month, Store};
use cluster::Feature;
use host::layers::LayerNamespace;
use host::{Node, clock};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// The most folds of a round, so that a backlog does not starve the other steps.
const ROUND_FOLDS_MAX: usize = 100;
/// Expired records are removed in one of this many rounds.
const EXPIRY_ROUNDS: u64 = 30;
/// Budgets need the month's report. The next check waits this many times as long as the last one took.
const BUDGET_PAUSE_FACTOR: u32 = 20;

/// Withdraws the budgets' shares when this node stops checking them.
struct Checking<'a>(&'a Meter);

impl Drop for Checking<'_> {
    fn drop(&mut self) {
        *self.0.budget_shares.lock() = None;
    }
}

pub(super) async fn run(meter: &Meter, namespace: LayerNamespace) {
    let (node, store, _checking) = (&meter.node, Store::new(namespace.keyspace()), Checking(meter));
    let mut budgets_due = Instant::now();
    for round in 0.. {
        sleep(ROUND_INTERVAL).await;
        if !node.shared.table().map.cluster_version.allows(Feature::Tenants) {
            return;
        }
        let started = Instant::now();
        if started >= budgets_due {
            let shares = budget_shares(&store).await.inspect_err(log_failure).ok();
            if shares.is_some() {
                budgets_due = Instant::now() + BUDGET_PAUSE_FACTOR * started.elapsed();
            }
            *meter.budget_shares.lock() = shares;
        }
        compact(node, &store, round).await.unwrap_or_else(|error| log_failure(&error));
    }
}

async fn budget_shares(store: &Store) -> Result<BTreeMap<String, f64>, layer::Error> {
    if store.settings().await?.is_none_or(|settings| settings.budgets.is_empty()) {
        return Ok(BTreeMap::new());
    }
    Ok(store.report(Month::of(clock::wall()), &BTreeMap::new()).await?.budget_shares())
}

async fn compact(node: &Node, store: &Store, round: u64) -> Result<(), layer::Error> {
    let retention_time = node.membership.clock().retention;
    // First, because a namespace at its quota accepts only deletions.
    if round.is_multiple_of(EXPIRY_ROUNDS) && retention_time.0 > 0 {
        store.expire(retention_time).await?;
    }
    for _ in 0..ROUND_FOLDS_MAX {
        if !store.fold().await? {
            break;
        }
    }
    Ok(())
}
