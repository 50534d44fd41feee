//! Runs the programs that drivers call.

use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How much of a program's standard output is returned.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
/// How much of a log or of standard error a message quotes.
const QUOTED_BYTES_MAX: u64 = 1000;

/// Runs a program to its end, and returns its standard output.
///
/// It gets a process group of its own, so that Ctrl-C does not cut a fault or its undoing short. Its output goes to files, so that a
/// daemon that it starts can keep them open.
///
/// # Errors
/// The end of a sentence about the program: it cannot be started, fails, or is killed after `timeout`.
pub fn run(command: &mut Command, timeout: Duration) -> Result<String, String> {
    let mut start = || -> io::Result<_> {
        let (out, err) = (tempfile::tempfile()?, tempfile::tempfile()?);
        command.process_group(0).stdin(Stdio::null()).stdout(out.try_clone()?).stderr(err.try_clone()?);
        Ok((command.spawn()?, out, err))
    };
    let (mut child, out, err) = start().map_err(|error| format!("cannot be started: {error}"))?;
    let failure = match wait(&mut child, timeout) {
        Some(status) if status.success() => return Ok(tail(out, OUTPUT_BYTES_MAX)),
        Some(status) => format!("failed ({status})"),
        None => {
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            let _ = child.wait();
            format!("did not end within {timeout:?}")
        }
    };
    Err(format!("{failure}{}", quote(err)))
}

/// A process group that is killed when it is dropped, and when this process ends in any way. Ctrl-C does not reach it.
#[derive(Debug)]
pub(super) struct Group {
    /// A shell that kills its own group once its input, a pipe from this process, is closed.
    leader: Child,
}

impl Group {
    pub(super) fn new() -> io::Result<Group> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read -r line; kill -s KILL 0"]).process_group(0);
        Ok(Group { leader: shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()? })
    }

    /// For `Command::process_group`.
    pub(super) fn id(&self) -> i32 {
        Pid::from_child(&self.leader).as_raw_nonzero().get()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Waiting closes the pipe.
        let _ = self.leader.wait();
    }
}

/// `None` if the process still runs after `timeout`.
pub(super) fn wait(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let began = Instant::now();
    loop {
        match child.try_wait() {
            Ok(None) if began.elapsed() < timeout => std::thread::sleep(POLL_INTERVAL),
            status => return status.ok().flatten(),
        }
    }
}

/// The last lines of a file, indented, to append to a message.
pub(super) fn quote(file: File) -> String {
    tail(file, QUOTED_BYTES_MAX).lines().flat_map(|line| ["\n    ", line]).collect()
}

pub(super) fn tail(mut file: File, limit: u64) -> String {
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let mut bytes = Vec::new();
    let _ =
        file.seek(SeekFrom::Start(length.saturating_sub(limit))).and_then(|_| file.take(limit).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(line: &str, timeout: Duration) -> Result<String, String> {
        run(Command::new("sh").args(["-c", line]), timeout)
    }

    #[test]
    fn a_group_ends_when_its_pipe_is_closed() {
        let group = Group::new().unwrap();
        let mut member = Command::new("sleep").arg("60").process_group(group.id()).spawn().unwrap();
        drop(group);
        assert_eq!(member.wait().unwrap().code(), None);
    }

    #[test]
    fn a_failure_quotes_standard_error_and_a_hanging_program_is_killed() {
        let long = Duration::from_secs(60);
        assert_eq!(shell("echo out; echo err >&2", long).unwrap(), "out\n");
        assert_eq!(shell("echo why >&2; exit 3", long).unwrap_err(), "failed (exit status: 3)\n    why");
        assert_eq!(shell("sleep 600", Duration::from_millis(50)).unwrap_err(), "did not end within 50ms");
    }
}
