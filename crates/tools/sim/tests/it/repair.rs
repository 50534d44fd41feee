//! Two damaged replicas on full disks discard their data, keep their votes, and are repaired from the third.

use sim::{Fault, Kind, Load, LoadKind, Plan, run};
use std::time::Duration;
use stdx::NodeId;

#[test]
fn replicas_without_space_for_a_copy_are_repaired() {
    for seed in 1..=3 {
        let mut plan = Plan::steady(seed, 3, 0, Duration::from_secs(15));
        plan.workloads = vec![Load { kind: LoadKind::Linearizable, seed, clients: 2 }];
        // After the first flush. Each seed kills another node between the discarding and the next offer.
        let (at, lasts, node) = (Duration::from_secs(12), Duration::from_millis(500), NodeId(seed));
        let damage = Fault { at, kind: Kind::DoubleDamage, node, peer: node, lasts, dice: 0 };
        // The atlas allows it only while all logs are complete, and no other replica is damaged.
        plan.faults = Vec::from_iter((0..20).map(|n| Fault { at: at + Duration::from_millis(7 * n), ..damage }));
        plan.faults.push(Fault { at: at + Duration::from_secs(2), kind: Kind::Kill, ..damage });
        let outcome = run(&plan);
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(outcome.counts.of(Kind::DoubleDamage) > 0 && outcome.rebuilt >= 2, "seed {seed}");
    }
}
