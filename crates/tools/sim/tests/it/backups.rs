//! A restore to a random time equals the model at that time, with skewed clocks, while leaders die and shards split and merge.

use sim::{Chore, Fault, Kind, Plan, Work, run};
use std::time::Duration;
use stdx::{NodeId, Rng};

fn plan(seed: u64) -> Plan {
    let (mut plan, mut rng) = (Plan::steady(seed, 3, 3, Duration::from_secs(20)), Rng::new(seed));
    (plan.shape.shards, plan.shape.skew_ms_max, plan.shape.log_bytes_kept) = (3, 1_000, 2 << 20);
    (plan.rates.delay_one_in, plan.rates.delay_max) = (4, Duration::from_millis(20));
    // One zone is one region. Without zones, each node is a region.
    plan.shape.zones = seed % 2;
    plan.upkeep.chores.push(Chore { at: Duration::from_secs(2), work: Work::Backup, dice: seed });
    for (round, kind) in (0..).zip([Kind::Split, Kind::Kill, Kind::Merge, Kind::Kill, Kind::Split, Kind::Pause]) {
        let (at, node) = (Duration::from_millis(3_000 + round * 2_800 + rng.below(1_000)), NodeId(1 + rng.below(3)));
        plan.faults.push(Fault { at, kind, node, peer: node, lasts: Duration::from_millis(900), dice: rng.next_u64() });
    }
    plan
}

#[test]
fn a_restore_to_a_random_time_equals_the_model() {
    let mut counts = [Kind::PointInTime, Kind::Split, Kind::Merge].map(|kind| (kind, 0));
    for seed in 1..=4 {
        let outcome = run(&plan(seed));
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(outcome.notes.iter().all(|note| !note.text.contains("has a gap")), "seed {seed}");
        counts.iter_mut().for_each(|(kind, count)| *count += outcome.counts.of(*kind));
    }
    assert!(counts[0].1 >= 20 && counts.iter().all(|(_, count)| *count > 0), "{counts:?}");
}
