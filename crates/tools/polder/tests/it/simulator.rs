//! The fixed seeds of the simulator. A failure prints its seed, and the command that replays it.

use std::process::Command;

#[test]
#[ignore = "takes minutes: cargo xtask test sim"]
fn regression_seeds_pass() {
    check(sim::regressions().len() as u64, "--regressions");
}

#[test]
fn a_seed_gives_the_same_history_twice() {
    check(10, "--twice --first 1 --seeds 10");
}

#[test]
#[ignore = "takes minutes: cargo xtask test sim"]
fn a_batch_with_every_kind_of_fault_passes() {
    let seeds = sim::SEEDS_FOR_ALL_KINDS;
    check(seeds, &format!("--first 1001 --seeds {seeds}"));
}

/// The outcome does not depend on the number of threads: each seed is simulated by one.
fn check(seeds: u64, options: &str) {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16));
    let words = format!("sim --strict --json --threads {threads} {options}");
    let output = Command::new(env!("CARGO_BIN_EXE_polder")).args(words.split(' ')).output().unwrap();
    assert!(output.status.success(), "polder {words}:\n{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()["seeds"], seeds);
}
