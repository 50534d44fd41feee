//! Each layer under the faults of a few fixed seeds, in which every case of its checker must occur.

use sim::{Failure, Layer, Summary, run};
use std::ops::RangeInclusive;

const SEEDS: RangeInclusive<u64> = 1..=6;

fn check(layer: Layer) {
    check_seeds(layer, SEEDS);
}

fn check_seeds(layer: Layer, seeds: impl Iterator<Item = u64>) {
    let mut summary = Summary::default();
    seeds.for_each(|seed| summary.add(seed, &run(&layer.plan(seed))));
    assert_eq!(summary.failures, []);
    assert!(!summary.cases.is_empty() && summary.cases.values().all(|count| *count > 0), "{summary}");
}

#[test]
fn revoked_sessions_stay_revoked_and_live_ones_survive() {
    check(Layer::Sessions);
}

#[test]
fn the_registry_keeps_its_promises() {
    check(Layer::Registry);
}

#[test]
fn the_work_of_an_idempotency_key_runs_at_most_once() {
    check(Layer::Idempotency);
}

#[test]
fn usage_is_neither_doubled_nor_lost() {
    check(Layer::Metering);
}

#[test]
fn a_certified_subject_is_on_no_disk() {
    check(Layer::Erasure);
}

#[test]
fn an_import_keeps_revisions_and_history() {
    check(Layer::Imports);
}

#[test]
fn zookeeper_clients_keep_their_order_watches_and_locks() {
    // In this seed, a snapshot hides the outcome of a former leader's write.
    check_seeds(Layer::Zookeeper, SEEDS.chain([635]));
}

#[test]
fn revocations_outlive_a_rollback() {
    check(Layer::Rollback);
}

#[test]
fn transactions_across_shards_are_strictly_serializable() {
    // In the further seeds, a restore replaces a grown namespace, and a coordinator has an outage.
    check_seeds(Layer::Transactions, SEEDS.chain([31, 34, 35]));
}

#[test]
fn confirmed_reads_survive_pauses_that_clocks_do_not_count() {
    check(Layer::Pauses);
}

/// The fault has the effect that the layer is there for, and the clients' checkers see it.
#[test]
fn lease_reads_are_stale_after_such_pauses() {
    let is_stale = |seed| {
        let mut plan = Layer::Pauses.plan(seed);
        plan.shape.lease_reads = true;
        matches!(run(&plan).failure, Some(Failure::Workload(_)))
    };
    assert!((1..=100).any(is_stale));
}

#[test]
fn each_site_equals_the_oracle_at_every_step() {
    check_seeds(Layer::Sites, 1..=60);
}

#[test]
fn the_sites_of_a_cluster_converge() {
    check(Layer::Available);
}

#[test]
fn the_data_of_a_sole_surviving_replica_outlives_the_loss_of_regions() {
    let has_case = |seed| {
        let outcome = run(&Layer::Available.plan(seed));
        assert_eq!(outcome.failure, None, "seed {seed}");
        outcome.cases.contains_key("only a minority of one site survives")
    };
    assert!((1..=60).any(has_case));
}

#[test]
fn a_cluster_and_its_copy_never_share_a_timeline() {
    // In seed 19, a merge frees the names under which a copy of the memory goes on writing.
    check_seeds(Layer::Copies, 1..=30);
}

/// Each combination of what the three nodes start from.
#[test]
fn no_wrong_data_directory_loses_a_write() {
    // In 132 and 3877, a fork outlasts the return of all current directories. In 3880, a node changes sides.
    check_seeds(Layer::Directories, (0..125).chain([132, 3877, 3880]));
}

#[test]
fn a_seed_has_one_history() {
    for layer in Layer::ALL {
        let [first, second] = [(); 2].map(|()| run(&layer.plan(*SEEDS.start())));
        assert_eq!((first.trace, first.cases), (second.trace, second.cases), "{}", layer.name());
    }
}

/// In this seed a node dies between removing a replica and removing its log.
#[test]
fn a_purge_does_not_wait_for_the_log_of_a_removed_replica() {
    let mut summary = Summary::default();
    summary.add(251, &run(&Layer::Erasure.plan(251)));
    assert_eq!(summary.failures, []);
}

/// In this seed a node links with a paused gateway, never hears it, and is cut off from it when it dies.
#[test]
fn a_gateway_that_dies_behind_a_partition_is_removed() {
    const SEED: u64 = 942_937_876_118_188;
    let mut summary = Summary::default();
    summary.add(SEED, &run(&Layer::Sessions.plan(SEED)));
    assert_eq!(summary.failures, []);
}

#[test]
fn regression_seeds_pass() {
    for (layer, seed, property) in [
        (Layer::Sessions, 1943101645538090, "a node that starts with a wrong clock sweeps no live session"),
        (Layer::Idempotency, 1943105006385210, "a node that starts with a wrong clock misdates no record"),
        (Layer::Sessions, 1943109299421287, "a touch is judged by the cluster time"),
        (Layer::Sites, 3180, "a second flush does not write the deadline of a flushed key again"),
        (Layer::Sites, 80, "a leader that repeats random numbers begins no branch with a used ID"),
        (Layer::Erasure, 16212, "many failed installations of a snapshot do not hold up a purge"),
        (Layer::Registry, 1943104577728209, "a log that was discarded at a start is spared by earlier damage"),
    ] {
        assert_eq!(run(&layer.plan(seed)).failure, None, "{property}");
    }
}

#[test]
fn a_purge_ends_although_the_first_removal_of_a_replica_fails() {
    let mut plan = Layer::Erasure.plan(1943101480510537);
    plan.shape.shortens_lease = false;
    assert_eq!(run(&plan).failure, None);
}
