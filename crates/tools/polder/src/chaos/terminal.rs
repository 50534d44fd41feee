//! Progress, the question before a run, and signals.

use crate::admin::Failure;
use chaos::Console;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Standard error, and the number of signals that asked to stop.
pub struct Terminal(Arc<AtomicUsize>);

impl Terminal {
    /// From now on SIGINT, SIGTERM and SIGHUP do not end the process. Only SIGINT counts more than once: one hang-up can
    /// send several signals.
    pub fn listen() -> io::Result<Terminal> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let count = Arc::new(AtomicUsize::new(0));
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let (mut signals, count) = (runtime.block_on(async { signal(kind) })?, Arc::clone(&count));
            runtime.spawn(async move {
                while signals.recv().await.is_some() {
                    let is_ctrl_c = kind == SignalKind::interrupt();
                    let before = if is_ctrl_c { count.fetch_add(1, Ordering::Relaxed) } else { count.fetch_max(1, Ordering::Relaxed) };
                    write(match before {
                        0 => "\nStopping: faults are undone and scratch data is deleted. Press Ctrl-C again to wait less.\n",
                        _ if is_ctrl_c => "\nNot waiting for the cluster any more. Faults are still undone.\n",
                        _ => continue,
                    });
                }
            });
        }
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(Terminal(count))
    }

    /// Fails unless the user answers yes.
    pub fn confirm(&self, question: &str) -> Result<(), Failure> {
        if !io::stdin().is_terminal() {
            return Err(Failure::usage("there is no terminal to ask on; pass --yes to run this plan".to_owned()));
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
        Err(Failure::usage("not confirmed; nothing was done".to_owned()))
    }
}

impl Console for Terminal {
    fn say(&self, line: &str) {
        write(&format!("{line}\n"));
    }

    fn interrupts(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Ignores errors: faults must be undone even if the terminal is gone.
fn write(text: &str) {
    let _ = io::stderr().write_all(stdx::escape_lines(text).as_bytes());
}
