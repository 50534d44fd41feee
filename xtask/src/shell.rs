//! Running programs from the workspace's root.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// What went wrong, for the person at the terminal.
pub type Outcome<T = ()> = Result<T, String>;

/// The workspace's root.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// A program that will run in the workspace's root.
pub fn command<S: AsRef<OsStr>>(program: &str, words: impl IntoIterator<Item = S>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).args(words);
    command
}

/// `cargo` with the toolchain that runs this.
pub fn cargo(words: &str) -> Command {
    let program = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let mut cargo = command(&program, words.split_whitespace());
    // `cargo run` describes this program in variables that some build scripts watch. Passed on, they would make a build by
    // hand and a build by this program recompile each other's work.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Runs to the end with our own standard output; an exit code other than zero is an error.
pub fn execute(command: &mut Command) -> Outcome {
    let shown = show(command);
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{shown}` failed: {status}")),
        Err(error) => Err(format!("`{shown}` could not be started: {error}")),
    }
}

/// The same; an error also quotes the lines that begin with one of these marks, each once.
pub fn execute_quoting(command: &mut Command, marks: &[&str]) -> Outcome {
    let shown = show(command);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("`{shown}` could not be started: {error}"))?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (said, complained) = std::thread::scope(|scope| {
        let complained = scope.spawn(|| stderr.map(|from| pass_on(from, std::io::stderr(), marks)).unwrap_or_default());
        let said = stdout.map(|from| pass_on(from, std::io::stdout(), marks)).unwrap_or_default();
        (said, complained.join().unwrap_or_default())
    });
    match child.wait() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let mut quoted: Vec<String> = said.into_iter().chain(complained).collect();
            quoted.sort();
            quoted.dedup();
            let quoted: String = quoted.iter().map(|line| format!("; {line}")).collect();
            Err(format!("`{shown}` failed: {status}{quoted}"))
        }
        Err(error) => Err(format!("`{shown}` was lost: {error}")),
    }
}

/// Copies lines as they come, and returns those that begin with a mark.
fn pass_on(from: impl Read, mut to: impl Write, marks: &[&str]) -> Vec<String> {
    let mut quoted = Vec::new();
    for line in BufReader::new(from).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        let _ = writeln!(to, "{line}");
        if marks.iter().any(|mark| line.trim_start().starts_with(mark)) {
            quoted.push(line.trim().to_owned());
        }
    }
    quoted
}

/// Runs to the end and returns what it printed.
pub fn output(command: &mut Command) -> Outcome<String> {
    let shown = show(command);
    let done = command.stderr(Stdio::inherit()).output();
    match done {
        Ok(done) if done.status.success() => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        Ok(done) => Err(format!("`{shown}` failed: {}", done.status)),
        Err(error) => Err(format!("`{shown}` could not be started: {error}")),
    }
}

/// Whether a program runs and exits with 0. Its output is discarded.
pub fn succeeds(command: &mut Command) -> bool {
    let done = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    done.is_ok_and(|status| status.success())
}

/// Whether a program is found in `PATH`.
pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

fn show(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy().into_owned()];
    words.extend(command.get_args().map(|word| word.to_string_lossy().into_owned()));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_what_failed() {
        let script = "echo 'seed 7: lost'; echo '  seed 7: lost' >&2; echo other; exit 3";
        let why = execute_quoting(&mut command("sh", ["-c", script]), &["seed "]).expect_err("it ends with 3");
        assert!(why.ends_with("exit status: 3; seed 7: lost"), "{why}");
        assert_eq!(execute_quoting(&mut command("sh", ["-c", "echo seed 7"]), &["seed "]), Ok(()));
    }
}
