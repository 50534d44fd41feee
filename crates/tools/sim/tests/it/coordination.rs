//! Coordination keyspaces under every fault: all clients of these clusters use one.
//!
//! `polder sim` draws them, too, among other workloads. POLDER_SIM_FIRST and POLDER_SIM_SEEDS name other seeds here.

use sim::{Plan, run};

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|n| n.parse().ok()).unwrap_or(default)
}

#[test]
fn answers_and_watchers_follow_one_history() {
    let (first, seeds) = (number("POLDER_SIM_FIRST", 1), number("POLDER_SIM_SEEDS", 2));
    let mut asked = 0;
    for seed in first..first + seeds {
        let mut plan = Plan::draw(seed);
        // Loads with such seeds are of this kind.
        plan.workloads.iter_mut().for_each(|load| load.seed &= !7);
        let outcome = run(&plan);
        assert_eq!(outcome.failure, None, "seed {seed}");
        asked += outcome.requests.get("coordination").copied().unwrap_or(0);
    }
    assert!(asked > 100 * seeds, "{asked} requests");
}
