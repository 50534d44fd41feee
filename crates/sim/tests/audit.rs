//! The audit log under faults. The checker is `invariants::audit`.

use sim::{Chore, Fault, Kind, Plan, Work, run};
use std::time::Duration;
use stdx::{NodeId, Rng};

/// Every node in turn is killed or cut off, so the system shard loses its leader several times.
fn plan(seed: u64) -> Plan {
    let (mut plan, mut rng) = (Plan::steady(seed, 3, 1, Duration::from_secs(14)), Rng::new(seed));
    plan.shape.shards = 2;
    (plan.rates.delay_one_in, plan.rates.delay_max) = (2, Duration::from_millis(20));
    plan.upkeep.chores.push(Chore { at: Duration::from_millis(500), work: Work::Audit, dice: seed });
    for round in 0..8 {
        let kind = [Kind::Kill, Kind::OneWayCut, Kind::KillAtEffect, Kind::Reset][round as usize % 4];
        let (at, lasts) = (Duration::from_millis(2_000 + round * 1_500 + rng.below(100)), Duration::from_millis(700));
        let (node, peer) = (NodeId(1 + round % 3), NodeId(1 + (round + 1) % 3));
        plan.faults.push(Fault { at, kind, node, peer, lasts, dice: rng.next_u64() });
    }
    plan
}

#[test]
fn every_acknowledged_command_has_one_record_and_the_chain_verifies() {
    for seed in 1..=4 {
        let outcome = run(&plan(seed));
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(outcome.counts.of(Kind::Audit) >= 10, "seed {seed}: {}", outcome.counts.of(Kind::Audit));
    }
}
