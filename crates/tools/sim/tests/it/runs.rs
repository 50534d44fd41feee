//! Whole runs of drawn plans.

use sim::{Kind, Plan, Upkeep, run, run_seed};
use std::time::Duration;

#[test]
fn same_seed_same_history() {
    for seed in [1, 2] {
        let (a, b) = (run_seed(seed), run_seed(seed));
        assert_eq!((a.trace, a.answered, a.simulated), (b.trace, b.answered, b.simulated), "seed {seed}");
    }
}

#[test]
fn clusters_with_skewed_clocks_and_slow_disks_hold() {
    let mut answered = 0;
    for seed in 100..103 {
        let mut plan = Plan::draw(seed);
        plan.faulty = Duration::from_secs(5);
        plan.faults.retain(|f| matches!(f.kind, Kind::ClockStep | Kind::SlowDisk | Kind::SlowEngine));
        plan.upkeep = Upkeep::default();
        let outcome = run(&plan);
        assert_eq!(outcome.failure, None, "seed {seed}");
        answered += outcome.answered;
    }
    assert!(answered > 100, "the workloads ran: {answered} requests were answered");
}
