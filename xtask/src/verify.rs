//! `cargo xtask verify` and `cargo xtask fix`.

use crate::setup::target;
use crate::shell::{Outcome, cargo, execute, execute_quoting, runs, step};
use crate::{architecture, mutants, sources};
use std::time::Instant;

/// One step: its name and what it runs.
type Step = (&'static str, fn() -> Outcome);

/// The steps of the gate, cheapest first.
pub const STEPS: &[Step] = &[
    ("format", || execute(&mut cargo("fmt --all -- --check --files-with-diff"))),
    ("architecture: edges between crates", architecture::check),
    ("architecture: what sources may name", sources::check),
    ("mutants: each still has its place", mutants::check),
    ("lints", || {
        execute_quoting(&mut cargo("clippy --workspace --all-targets --quiet -- -D warnings"), &["error", "-->"])
    }),
    ("fuzz targets: they compile", fuzz_targets),
    ("documentation", || execute(cargo("doc --no-deps --workspace --quiet").env("RUSTDOCFLAGS", "-D warnings"))),
    ("tests", tests),
];

/// `cargo xtask verify`: all steps, or those whose name begins with `only`; the first that fails ends it.
pub fn run(only: &str) -> Outcome {
    let began = Instant::now();
    let steps: Vec<&Step> = STEPS.iter().filter(|(name, _)| name.starts_with(only)).collect();
    if steps.is_empty() {
        let names: Vec<_> = STEPS.iter().map(|(name, _)| *name).collect();
        return Err(format!("no step begins with {only:?}; there are: {}", names.join(", ")));
    }
    steps.iter().try_for_each(|(name, body)| step(name, body))?;
    eprintln!("verify: {} steps passed in {}", steps.len(), crate::shell::seconds(began.elapsed()));
    Ok(())
}

/// `cargo xtask fix`: formats, and applies what the lints suggest by themselves.
pub fn fix() -> Outcome {
    step("lints", || {
        execute(&mut cargo("clippy --workspace --all-targets --fix --allow-dirty --allow-staged --quiet"))
    })?;
    step("format", || execute(&mut cargo("fmt --all")))
}

/// They are outside of the workspace, so nothing else notices when they fall behind. Linking would need a nightly toolchain;
/// naming a library that is never linked spares building libFuzzer.
fn fuzz_targets() -> Outcome {
    if std::env::var_os("CI").is_some() {
        eprintln!("   the part `fuzz` builds them here");
        return Ok(());
    }
    let target = target().join("fuzz-check");
    let mut check = cargo("check --quiet --manifest-path fuzz/Cargo.toml --target-dir");
    execute(check.arg(&target).env("CUSTOM_LIBFUZZER_PATH", target.join("libfuzzer.a")))
}

fn tests() -> Outcome {
    if runs("cargo-nextest", "--version") {
        let marks = ["FAIL [", "TIMEOUT [", "ABORT [", "SIG"];
        execute_quoting(&mut cargo("nextest run --workspace --no-fail-fast --status-level fail"), &marks)
    } else {
        eprintln!("   cargo-nextest is not installed; `cargo test` runs the same tests, one crate after the other");
        execute(&mut cargo("test --workspace --quiet"))
    }
}
