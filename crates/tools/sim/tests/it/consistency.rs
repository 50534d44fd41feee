//! Weak reads and namespaces in short histories, in which the cases that their checkers depend on must occur.

use sim::{Fault, Kind, Load, LoadKind, Outcome, Plan, run};
use std::time::Duration;
use stdx::{NodeId, Rng};
use workload::Protocol;

/// Three nodes with one workload, where messages are often late.
fn plan(kind: LoadKind, seconds: u64) -> Plan {
    let mut plan = Plan::steady(1, 3, 0, Duration::from_secs(seconds));
    plan.shape.shards = 2;
    (plan.rates.delay_one_in, plan.rates.delay_max) = (4, Duration::from_millis(40));
    plan.workloads = vec![Load { kind, seed: 1, clients: 6 }];
    plan
}

#[track_caller]
fn assert_covers(outcome: &Outcome, kinds: &[Kind]) {
    assert_eq!(outcome.failure, None);
    for kind in kinds {
        assert!(outcome.counts.of(*kind) > 0, "no {}", kind.name());
    }
}

#[test]
fn followers_serve_redis_reads_at_every_weak_level() {
    let kinds = [Kind::StaleSessionRead, Kind::StaleTokenRead, Kind::StaleBoundedRead, Kind::StaleEventualRead];
    assert_covers(&run(&plan(LoadKind::WeakReads(Protocol::Redis), 5)), &kinds);
}

#[test]
fn followers_serve_etcd_reads() {
    let kinds = [Kind::StaleEtcdRead, Kind::StaleSessionRead, Kind::StaleBoundedRead];
    assert_covers(&run(&plan(LoadKind::WeakReads(Protocol::Etcd), 5)), &kinds);
}

/// Ordinary seeds seldom have a follower that is behind just as slots change shards.
#[test]
fn sessions_hold_while_shards_split_and_merge() {
    let mut plan = plan(LoadKind::WeakReads(Protocol::Redis), 10);
    let kinds = [Kind::Split, Kind::Merge, Kind::Merge, Kind::Split, Kind::Merge, Kind::SlowEngine, Kind::StuckState];
    let mut rng = Rng::new(6);
    for at in (2_000..10_000).step_by(200).map(Duration::from_millis) {
        let (kind, node) = (kinds[rng.below(kinds.len() as u64) as usize], NodeId(1 + rng.below(3)));
        let lasts = Duration::from_millis(rng.range(100, 700));
        plan.faults.push(Fault { at, kind, node, peer: node, lasts, dice: rng.next_u64() });
    }
    assert_covers(&run(&plan), &[Kind::Split, Kind::Merge, Kind::StaleSessionRead]);
}

#[test]
fn a_namespace_is_deleted_and_created_again() {
    let mut plan = plan(LoadKind::Namespaces, 9);
    // The same dice name the same namespace, so the orders alternate between creating and deleting it.
    let order = |second| Fault {
        at: Duration::from_secs(second),
        kind: Kind::Namespace,
        node: NodeId(1),
        peer: NodeId(1),
        lasts: Duration::ZERO,
        dice: 1,
    };
    plan.faults = [2, 5, 6].map(order).into();
    assert_covers(&run(&plan), &[Kind::Namespace, Kind::NamespaceDeleted, Kind::ReusedNameRead]);
}
