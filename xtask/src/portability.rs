//! Checks for systems that the tests do not run on: macOS, the oldest supported Rust, and older Linux distributions.

use crate::package::require;
use crate::setup::builds::Profile;
use crate::setup::{conda, target};
use crate::shell::{Outcome, cargo, command, execute_quoting, output, root};
use std::path::Path;
use std::process::Command;

/// The target of Apple silicon.
pub const APPLE: &str = "aarch64-apple-darwin";
/// The newest glibc that the binary may need: that of RHEL 9 and Amazon Linux 2023.
const GLIBC_MAX: [u32; 2] = [2, 34];

/// Makes a `cargo check` or `cargo clippy` check for macOS.
pub fn for_macos(check: &mut Command) -> &mut Command {
    // Compiling the dependencies' C would take Apple's SDK. Type checking reads no object file, so none is made.
    // It does require that Lua's archive exists.
    check.envs([("TARGET_CC", "true"), ("TARGET_CXX", "true")]);
    check.env("TARGET_AR", root().join("xtask/empty-archive.sh")).args(["--target", APPLE])
}

/// All targets type-check for this machine with the oldest supported Rust.
pub fn oldest_rust() -> Outcome {
    let mut check = cargo("check --locked --workspace --all-targets --keep-going --quiet");
    check.env("RUSTC", conda::OLDEST_RUST.program("rustc")).env("CARGO_TARGET_DIR", target().join("oldest-rust"));
    execute_quoting(&mut check, &["error", "-->"])
}

/// [`check_glibc`] of the quick build, which calls the same functions as a release.
pub fn glibc() -> Outcome {
    Profile::Quick.build("polder")?;
    check_glibc(&Profile::Quick.program("polder"))
}

/// The binary imports no symbol of a glibc newer than `GLIBC_MAX`.
pub fn check_glibc(binary: &Path) -> Outcome {
    require("readelf", "binutils")?;
    let symbols = output(command("readelf", ["--dyn-syms", "--wide"]).arg(binary))?;
    let [major, minor] = GLIBC_MAX;
    match too_new(&symbols).join(", ").as_str() {
        "" => Ok(()),
        names => Err(format!(
            "the binary must run with glibc {major}.{minor}, but imports {names}; avoid these, and build on Debian 12"
        )),
    }
}

/// The words such as `hypot@GLIBC_2.35` whose version is above `GLIBC_MAX`.
fn too_new(symbols: &str) -> Vec<&str> {
    let version = |symbol: &str| {
        let mut numbers = symbol.split_once("@GLIBC_")?.1.split('.').map(|number| number.parse::<u32>().ok());
        Some([numbers.next()??, numbers.next()??])
    };
    symbols.split_whitespace().filter(|symbol| version(symbol) > Some(GLIBC_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_versions_compare_as_numbers() {
        let symbols =
            "UND a@GLIBC_2.9 (2)\nb@GLIBC_2.34 c@GLIBC_2.2.5 d@GLIBC_PRIVATE e@GCC_4.2.0 hypot@GLIBC_2.35 (9)";
        assert_eq!(too_new(symbols), ["hypot@GLIBC_2.35"]);
    }
}
