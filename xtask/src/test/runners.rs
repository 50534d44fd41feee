//! The parts that run Rust tests, the simulator and the fuzzer.

use crate::setup::{self, builds::Profile};
use crate::shell::{Outcome, cargo, command, execute, execute_quoting, root};
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

/// How long each fuzz target runs.
const FUZZ_SECONDS: u32 = 30;
const RUST_TESTS: &str = "test --locked --workspace --no-fail-fast --quiet";
/// Marks of the lines that `cargo test` prints about a failure.
const TEST_FAILURES: &[&str] = &["---- ", "error: test failed"];
/// Options of `polder sim`. The fixed seeds are Rust tests.
const FRESH_SEEDS: &[&str] = &[
    "--twice --seeds 50",
    "--duration 240",
    "--layer sessions --duration 30",
    "--layer registry --duration 60",
    "--layer idempotency --duration 15",
    "--layer metering --duration 15",
    "--layer erasure --duration 15",
    "--layer rollback --duration 15",
    "--layer imports --duration 15",
    "--layer transactions --duration 60",
    "--layer pauses --duration 60",
    "--layer sites --duration 30",
    "--layer copies --duration 30",
    "--layer available --duration 60",
    "--layer directories --duration 60",
    "--speed",
];

/// The README's test command. Property tests take their fixed seed from `.cargo/config.toml`.
pub fn rust_tests() -> Outcome {
    execute_quoting(&mut cargo(RUST_TESTS), TEST_FAILURES)
}

/// The same with another seed for property tests.
pub fn rust_tests_with_fresh_seed() -> Outcome {
    let seed = unix_seconds().to_string();
    println!("   PROPTEST_RNG_SEED={seed}");
    execute_quoting(cargo(RUST_TESTS).env("PROPTEST_RNG_SEED", seed), TEST_FAILURES)
}

/// The simulator's tests that are too slow for the README's test command.
pub fn simulate_fixed_seeds() -> Outcome {
    execute_quoting(&mut cargo(&format!("{RUST_TESTS} --test it -- --ignored simulator::")), TEST_FAILURES)
}

/// The variant of a Rust test that is too slow for the gate.
pub fn lost_files() -> Outcome {
    let words = format!("{RUST_TESTS} --test it -- --ignored every_file_after_each_kind_of_stop");
    execute_quoting(&mut cargo(&words), TEST_FAILURES)
}

/// Runs the simulator of the release build on all cores.
pub fn simulate_fresh_seeds() -> Outcome {
    Profile::Release.build("polder")?;
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16));
    let program = Profile::Release.program("polder").display().to_string();
    all(FRESH_SEEDS.iter().map(|batch| {
        let words = format!("sim --strict --threads {threads} {batch}");
        execute_quoting(&mut command(&program, words.split(' ')), &["seed "])
    }))
}

/// Runs each fuzz target from its seed corpus.
pub fn fuzz() -> Outcome {
    let folder = root().join("fuzz/fuzz_targets");
    let files = fs::read_dir(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let mut targets: Vec<String> =
        files.flatten().filter_map(|file| Some(file.path().file_stem()?.to_str()?.to_owned())).collect();
    targets.sort();
    all(targets.iter().map(|target| fuzz_target(target)))
}

/// Runs every step, and fails with all their errors.
fn all(steps: impl Iterator<Item = Outcome>) -> Outcome {
    let failures: Vec<String> = steps.filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

fn fuzz_target(target: &str) -> Outcome {
    // libFuzzer adds inputs to the first folder, so the committed corpus stays small.
    let found = setup::cache().join("fuzz").join(target);
    fs::create_dir_all(&found).map_err(|e| format!("{}: {e}", found.display()))?;
    let mut child = cargo(&format!("fuzz run --dev --features libfuzzer {target}"));
    // Lets a stable compiler take the sanitizer's flags.
    child.env("RUSTC_BOOTSTRAP", "1");
    child.arg(found).arg(format!("fuzz/corpus/{target}"));
    // The Lua binding leaks 16 bytes for each script that it compiles.
    execute(child.args(["--", &format!("-max_total_time={FUZZ_SECONDS}"), "-detect_leaks=0"]))
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
