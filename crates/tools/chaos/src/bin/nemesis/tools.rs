//! The machine's programs.

use chaos::drivers::process;
use std::process::Command;
use std::time::Duration;

/// Only ends a hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Errors are messages for the user.
pub type Outcome<T = ()> = Result<T, String>;

/// Runs a program with its arguments, and returns its standard output.
pub fn run(words: &[&str]) -> Outcome<String> {
    let done = process::run(Command::new(words[0]).args(&words[1..]), TIMEOUT);
    done.map_err(|why| format!("`{}` {why}", words.join(" ")))
}

/// Runs a command line that is split at white space.
pub fn run_line(line: &str) -> Outcome {
    run(&line.split_whitespace().collect::<Vec<_>>()).map(drop)
}
