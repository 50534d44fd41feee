//! Controls `delay.py`, which holds back the frames that are redirected to the TAP ports.

use crate::tools::Outcome;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// The running script; killed when it is dropped.
pub struct Delay {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    /// The delay, and the most that is added to it at random, in milliseconds.
    pub times_ms: (u64, u64),
    frames: u64,
}

impl Delay {
    /// Attaches to the TAP ports of all `nodes`.
    pub fn start(nodes: usize, times_ms: (u64, u64)) -> Outcome<Delay> {
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("delay.py")]).args((1..=nodes).map(|n| format!("t{n}")));
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = started.map_err(|error| format!("python3 cannot be started: {error}"))?;
        let (stdin, stdout) = child.stdin.take().zip(child.stdout.take()).ok_or("python3 has no pipes")?;
        let mut delay = Delay { child, stdin, stdout: BufReader::new(stdout), times_ms, frames: 0 };
        delay.frames().map(|_| delay)
    }

    /// Sends the times to the script, and returns how many frames it has held since its start.
    pub fn frames(&mut self) -> Outcome<u64> {
        // One write: the script takes what it reads for whole lines.
        let (request, mut answer) = (format!("{} {}\n", self.times_ms.0, self.times_ms.1), String::new());
        let exchanged = self.stdin.write_all(request.as_bytes()).and_then(|()| self.stdout.read_line(&mut answer));
        exchanged.map_err(|error| format!("delay.py: {error}"))?;
        self.frames += answer.trim().parse::<u64>().map_err(|_| "delay.py has exited")?;
        Ok(self.frames)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
