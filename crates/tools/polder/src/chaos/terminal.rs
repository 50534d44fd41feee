//! Progress, the question before a run, and signals.

use crate::admin::Failure;
use chaos::{Console, Interrupts};
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Standard error, and the number of signals that asked to stop.
pub struct Terminal(Interrupts);

impl Terminal {
    /// After this call SIGINT, SIGTERM and SIGHUP do not end the process.
    pub fn listen() -> io::Result<Terminal> {
        let notify = |count: usize| {
            write(match count {
                1 => "\nStopping: faults are undone and scratch data is deleted. Press Ctrl-C again to wait less.\n",
                _ => "\nNot waiting for the cluster any more. Faults are still undone.\n",
            });
        };
        Interrupts::listen(notify).map(Terminal)
    }

    /// Fails unless the user answers yes.
    pub fn confirm(&self, question: &str) -> Result<(), Failure> {
        if !io::stdin().is_terminal() {
            return Err(Failure::usage("there is no terminal to ask on; pass --yes to run this plan"));
        }
        write(&format!("{question} [y/N] "));
        // On a thread, because a signal does not end the read.
        let (sender, answers) = mpsc::channel();
        std::thread::spawn(move || sender.send(io::stdin().lines().next().and_then(Result::ok).unwrap_or_default()));
        while self.interrupts() == 0 {
            match answers.recv_timeout(POLL_INTERVAL) {
                Ok(answer) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
                _ => break,
            }
        }
        Err(Failure::usage("not confirmed; nothing was done"))
    }
}

impl Console for Terminal {
    fn say(&self, line: &str) {
        write(&format!("{line}\n"));
    }

    fn interrupts(&self) -> usize {
        self.0.count()
    }
}

/// Ignores errors: faults must be undone even if the terminal is gone.
fn write(text: &str) {
    let _ = io::stderr().write_all(stdx::escape_lines(text).as_bytes());
}
