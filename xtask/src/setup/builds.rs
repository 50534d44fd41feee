//! What the tests build.
//!
//! The binary and the Rust tests have the same dependency features (`architecture::check_features`), so `cargo run` and
//! `cargo test --workspace` share every compiled library but the simulator.

use super::{cache, target};
use crate::package::at;
use crate::shell::{Outcome, cargo, command, execute};
use std::fs;
use std::path::PathBuf;

/// A build of the workspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Profile {
    /// Cargo's `test` profile, with overflow checks and debug assertions.
    Quick,
    /// The quick build with an optimised server (`.cargo/gate.toml`).
    Gate,
    /// `--release`.
    #[default]
    Release,
}

impl Profile {
    /// The path of one of its programs.
    pub fn program(self, name: &str) -> PathBuf {
        let folder = match self {
            Profile::Quick => "debug",
            Profile::Gate => "gate",
            Profile::Release => "release",
        };
        target().join(folder).join(name)
    }

    /// Builds one of its programs.
    pub fn build(self, name: &str) -> Outcome {
        let mut build = cargo(&format!("build --locked --workspace --bin {name}"));
        match self {
            Profile::Quick => execute(build.args(["--profile", "test"])),
            Profile::Release => execute(build.arg("--release")),
            Profile::Gate => {
                execute(build.args(["--profile", "test", "--config", ".cargo/gate.toml"]))?;
                // Cargo gives it the path of the quick build, which the next `cargo build` puts back.
                let (built, program) = (Profile::Quick.program(name), self.program(name));
                fs::create_dir_all(program.with_file_name("")).map_err(at(&program))?;
                fs::rename(&built, &program).map_err(at(&built))
            }
        }
    }
}

/// The path of the binary of the release at this commit.
pub fn released(commit: &str) -> PathBuf {
    cache().join("releases").join(commit).join("polder")
}

/// Builds the release at this commit, unless it is there.
pub fn build_released(commit: &str) -> Outcome {
    let binary = released(commit);
    if binary.is_file() {
        return Ok(());
    }
    println!("   building the release {commit}");
    let (source, archive) = (binary.with_file_name("source"), binary.with_file_name("source").join("source.tar"));
    fs::create_dir_all(&source).map_err(at(&source))?;
    execute(command("git", ["archive", commit, "--output"]).arg(&archive))?;
    execute(command("tar", ["xf"]).arg(&archive).current_dir(&source))?;
    let mut build = cargo("build --locked --release --package polder");
    // In the shared target folder it would replace the program under test.
    execute(build.current_dir(&source).env("CARGO_TARGET_DIR", source.join("target")))?;
    fs::rename(source.join("target/release/polder"), &binary).map_err(at(&binary))?;
    fs::remove_dir_all(&source).map_err(at(&source))
}
