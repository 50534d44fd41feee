//! Checks of the GitHub workflows, which cannot run outside GitHub.

use crate::Cli;
use crate::package::{at, read};
use crate::setup::conda;
use crate::shell::{Outcome, execute, root};
use clap::Parser;
use std::process::Command;

const FOLDER: &str = ".github/workflows";

/// actionlint has no finding, nor has shellcheck in the scripts.
pub fn lint() -> Outcome {
    let mut actionlint = Command::new(conda::ACTIONLINT.program("actionlint"));
    actionlint.arg("-shellcheck").arg(conda::SHELLCHECK.program("shellcheck"));
    execute(actionlint.args(files()?).current_dir(root()))
}

/// This program accepts every `cargo xtask …` in them.
pub fn commands() -> Outcome {
    files()?.iter().try_for_each(|file| check_commands(&read(file)?).map_err(|why| format!("{file}: {why}")))
}

fn files() -> Outcome<Vec<String>> {
    let folder = root().join(FOLDER);
    let entries = folder.read_dir().map_err(at(&folder))?.flatten();
    Ok(entries.map(|entry| format!("{FOLDER}/{}", entry.file_name().display())).collect())
}

fn check_commands(workflow: &str) -> Outcome {
    let lines = workflow.lines().filter(|line| !line.trim_start().starts_with('#'));
    for (_, words) in lines.filter_map(|line| line.split_once("cargo xtask ")) {
        let arguments = ["xtask"].into_iter().chain(words.trim_end_matches(')').split_whitespace());
        Cli::try_parse_from(arguments).map_err(|error| format!("cargo xtask {words}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_step_or_flag_is_found() {
        assert_eq!(check_commands("# cargo xtask nothing\n- run: cargo xtask release sign --tag \"$TAG\""), Ok(()));
        assert!(check_commands("- run: cargo xtask release seal").is_err());
        assert!(check_commands("- run: cargo xtask release --tags v1").is_err());
    }
}
