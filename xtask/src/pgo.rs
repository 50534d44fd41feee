//! `cargo xtask pgo`: the `dist` build with profile-guided optimisation.
//!
//! It builds an instrumented binary, runs tests/bench/training.py on it, and builds again with the recorded profile.
//! A profile fits only one commit, compiler and architecture, so none is kept.

use crate::package::{self, Stage, at};
use crate::setup::{self, Need, Setup};
use crate::shell::{Outcome, command, execute, output};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The result's path below the target folder.
pub const BINARY: &str = "pgo/polder";
/// Separates the flags in `CARGO_ENCODED_RUSTFLAGS`, so that a path may contain spaces.
const FLAG_SEPARATOR: &str = "\x1f";
const NEEDS: &[Need] = &[Need::Python, Need::Load];

/// Builds the binary and returns its path.
pub fn run() -> Outcome<PathBuf> {
    let toolchain = Toolchain::find()?;
    let mut setup = Setup::default();
    NEEDS.iter().try_for_each(|need| setup.provide(*need))?;

    let folder = setup::target().join("pgo");
    let instrumented = toolchain.build(&folder, "-Cprofile-generate")?;

    // An interrupted run leaves profiles, and libraries that were built with them.
    let scratch = folder.join("scratch");
    if scratch.exists() {
        fs::remove_dir_all(&scratch).map_err(at(&scratch))?;
    }
    let scratch = Stage::create(scratch)?;
    let (raw, merged) = (scratch.0.join("profiles"), scratch.0.join("merged.profdata"));
    train(&instrumented, &raw)?;
    execute(Command::new(&toolchain.profdata).args(["merge", "--output"]).arg(&merged).arg(&raw))?;

    let optimised = toolchain.build(&scratch.0, &format!("-Cprofile-use={}", merged.display()))?;
    let binary = setup::target().join(BINARY);
    fs::rename(optimised, &binary).map_err(at(&binary))?;
    Ok(binary)
}

/// The long part `pgo`: the build succeeds, and its result passes the simulator's regression seeds.
pub fn check() -> Outcome {
    execute(Command::new(run()?).args(["sim", "--strict", "--regressions"]))
}

fn train(binary: &Path, profiles: &Path) -> Outcome {
    let mut training = command(&setup::python(NEEDS).to_string_lossy(), ["-u", "-m", "bench.training"]);
    training.arg(profiles).envs(Setup::default().variables()).env("E2E_BIN", binary);
    // The binary is also the client, whose profiles are discarded.
    execute(training.env("LLVM_PROFILE_FILE", "/dev/null"))
}

/// The compiler and its profiling tool.
pub struct Toolchain {
    /// This machine's target triple.
    host: String,
    /// An `llvm-profdata` that reads the compiler's raw profiles.
    profdata: PathBuf,
}

impl Toolchain {
    /// Prefers rustup's `llvm-profdata` to the one in `PATH`.
    pub fn find() -> Outcome<Toolchain> {
        let rustc = |words: &str| output(&mut command("rustc", words.split(' ')));
        let llvm = llvm_major(&rustc("--version --verbose")?).ok_or("rustc names no LLVM version")?;
        let bundled = Path::new(rustc("--print target-libdir")?.trim()).with_file_name("bin/llvm-profdata");
        let matches = |program: &PathBuf| {
            let version = output(Command::new(program).args(["merge", "--version"]));
            version.is_ok_and(|text| llvm_major(&text) == Some(llvm))
        };
        let profdata = [bundled, "llvm-profdata".into()].into_iter().find(matches).ok_or_else(|| {
            format!("llvm-profdata of LLVM {llvm} is missing; run `rustup component add llvm-tools`, or put it in PATH")
        })?;
        Ok(Toolchain { host: rustc("--print host-tuple")?.trim().to_owned(), profdata })
    }

    /// Builds the `dist` profile in `folder`, with `flag` added to `RUSTFLAGS`.
    fn build(&self, folder: &Path, flag: &str) -> Outcome<PathBuf> {
        let inherited = std::env::var("RUSTFLAGS").unwrap_or_default();
        let flags: Vec<&str> = inherited.split_whitespace().chain([flag]).collect();
        let mut build = package::build_command("dist");
        // An explicit target keeps the flags away from build scripts and macros.
        build.args(["--target", &self.host, "--target-dir"]).arg(folder);
        package::built_binary(build.env("CARGO_ENCODED_RUSTFLAGS", flags.join(FLAG_SEPARATOR)))
    }
}

/// LLVM's major version in the output of `--version`. The raw profile format may change with it.
fn llvm_major(text: &str) -> Option<u32> {
    let (_, version) = text.split_once("LLVM version")?;
    version.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_llvm_version_of_rustc_and_profdata() {
        assert_eq!(llvm_major("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(llvm_major("LLVM:\n  LLVM version 22.1.2-rust-1.95.0-stable\n"), Some(22));
        assert_eq!(llvm_major("Debian LLVM version 19.1.7\n"), Some(19));
        assert_eq!(llvm_major("llvm-profdata: Unknown command!"), None);
    }
}
