//! Formatters and linters, and `cargo xtask fix`.

use crate::portability;
use crate::setup::{Need, Setup, cache, conda, downloads, target};
use crate::shell::{Outcome, cargo, command, execute, execute_quoting};
use std::process::Command;

const PRETTIER: &str =
    "--print-width 120 --log-level warn crates/features/console/web/assets tests/console/eslint.config.js";

/// Rust files are formatted.
pub fn format() -> Outcome {
    execute(&mut cargo("fmt --all -- --check --files-with-diff"))
}

/// Clippy has no finding in any target, including those of the fuzzer.
pub fn clippy() -> Outcome {
    run_clippy(&mut clippy_command())
}

/// The same for macOS, which no build covers.
pub fn clippy_for_macos() -> Outcome {
    run_clippy(portability::for_macos(&mut clippy_command()))
}

fn clippy_command() -> Command {
    let mut clippy =
        cargo("clippy --locked --workspace --all-targets --features polder-fuzz/targets --keep-going --quiet");
    // It runs beside other builds, and would wait for the lock of their folder.
    clippy.env("CARGO_TARGET_DIR", target().join("clippy"));
    clippy
}

fn run_clippy(clippy: &mut Command) -> Outcome {
    execute_quoting(clippy.args(["--", "-D", "warnings"]), &["error", "-->"])
}

/// Ruff has no finding in the Python files that `ruff.toml` covers.
pub fn ruff() -> Outcome {
    run_ruff("check --quiet")
}

/// The example and the manual's tools pass mypy's strict checks.
pub fn python_types() -> Outcome {
    let words = "--strict --python-version 3.11 --cache-dir .cache/mypy examples/shop tests/manual".split(' ');
    execute(&mut command(&downloads::RUFF.program("mypy").display().to_string(), words))
}

/// The files that `ruff.toml` covers are formatted.
pub fn ruff_format() -> Outcome {
    run_ruff("format --quiet --check")
}

/// The console's JavaScript agrees with its JSDoc types.
pub fn console_types() -> Outcome {
    run_web_tool("tsc", "--project tests/console")
}

/// ESLint has no finding in it.
pub fn console_lints() -> Outcome {
    run_web_tool("eslint", "--config tests/console/eslint.config.js crates/features/console/web/assets")
}

/// The console's files are formatted.
pub fn console_format() -> Outcome {
    run_web_tool("prettier", &format!("--check {PRETTIER}"))
}

/// Rustdoc has no warning.
pub fn documentation() -> Outcome {
    execute(cargo("doc --locked --no-deps --workspace --quiet").env("RUSTDOCFLAGS", "-D warnings"))
}

/// Dependencies follow `deny.toml`.
pub fn licences() -> Outcome {
    run_deny("check licenses bans sources")
}

/// No dependency has an advisory that `deny.toml` does not accept. Fetches the RustSec database.
pub fn advisories() -> Outcome {
    run_deny("check advisories")
}

/// `cargo xtask fix`: applies the linters' own suggestions, then formats.
pub fn fix() -> Outcome {
    execute(&mut cargo("clippy --workspace --all-targets --fix --allow-dirty --allow-staged --quiet"))?;
    execute(&mut cargo("fmt --all"))?;
    Setup::default().provide(Need::WebTools)?;
    run_web_tool("prettier", &format!("--write {PRETTIER}"))?;
    Setup::default().provide(Need::Ruff)?;
    run_ruff("check --quiet --fix")?;
    run_ruff("format --quiet")
}

fn run_deny(words: &str) -> Outcome {
    execute(&mut command(&conda::CARGO_DENY.program("cargo-deny").display().to_string(), words.split(' ')))
}

fn run_web_tool(name: &str, words: &str) -> Outcome {
    let program = cache().join("console/node_modules/.bin").join(name);
    execute(&mut command(&program.display().to_string(), words.split(' ')))
}

fn run_ruff(words: &str) -> Outcome {
    execute(&mut command(&downloads::RUFF.program("ruff").display().to_string(), words.split(' ')))
}
