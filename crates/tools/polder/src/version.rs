//! `polder version`: the release and the build of this program.

use crate::admin::Output;
use serde_json::json;
use server::{ClusterVersion, QUICK_BUILD_NOTICE};
use std::process::ExitCode;
use std::sync::LazyLock;

const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// Set by `POLDER_GIT_HASH=… cargo build`, so that building from a tarball needs no git.
const COMMIT: Option<&str> = option_env!("POLDER_GIT_HASH");

/// What `--version` prints after the program's name.
pub static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = COMMIT.map(|hash| format!(" (git {hash})")).unwrap_or_default();
    format!("{RELEASE}{commit}{}", QUICK_BUILD_NOTICE.map_or("", |_| " (quick build)"))
});

/// Runs the command.
pub fn run(as_json: bool) -> ExitCode {
    let mut text = format!("polder {}\nSupports cluster versions up to {}.\n", *VERSION, ClusterVersion::LATEST.0);
    text.extend(QUICK_BUILD_NOTICE.map(|notice| format!("{notice}\n")));
    let json = json!({
        "version": RELEASE,
        "commit": COMMIT,
        "cluster_version_max": ClusterVersion::LATEST.0,
        "quick_build": QUICK_BUILD_NOTICE.is_some(),
    });
    Output { text, json }.print(as_json);
    ExitCode::SUCCESS
}
