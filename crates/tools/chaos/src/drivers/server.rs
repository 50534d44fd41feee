//! A Polder node as a child process.

use super::faketime::FakeClock;
use super::process;
use crate::Node;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// A node's process. It is killed when it is dropped and, on Linux, when the thread that started it ends in any way.
#[derive(Debug)]
pub struct Server {
    /// Its name and addresses.
    pub node: Node,
    /// Holds its `polder.toml` and its log.
    pub directory: PathBuf,
    /// Libraries for `LD_PRELOAD`.
    pub preload: Vec<String>,
    /// Further environment variables.
    pub variables: Vec<(&'static str, String)>,
    binary: PathBuf,
    pub(super) clock: Option<FakeClock>,
    /// Not reaped yet, so its process ID is still its own.
    child: Option<Child>,
    /// Whether a fault has signalled it to exit.
    pub(super) is_stopping: bool,
}

impl Server {
    /// How long a node may take to exit after SIGTERM: `timeouts.drain` is 10 s, and the disk may be slow.
    pub const STOP_TIMEOUT: Duration = Duration::from_secs(40);

    /// A node that does not run yet.
    #[must_use]
    pub fn new(node: Node, binary: &Path, directory: PathBuf) -> Server {
        let (binary, preload, variables) = (binary.to_owned(), Vec::new(), Vec::new());
        Server { node, directory, preload, variables, binary, clock: None, child: None, is_stopping: false }
    }

    /// Gives it a wall clock of its own from the next start on.
    ///
    /// # Errors
    /// libfaketime is missing, or the clock's file cannot be written.
    pub fn fake_clock(&mut self) -> io::Result<()> {
        self.preload.push(FakeClock::library()?);
        self.clock = Some(FakeClock::new(&self.directory)?);
        Ok(())
    }

    /// Sets how far its wall clock is ahead.
    ///
    /// # Errors
    /// It has no clock of its own, or the clock's file cannot be written.
    pub fn step_clock(&self, offset_ms: i64) -> Result<(), String> {
        let clock = self.clock.as_ref().ok_or_else(|| format!("{} has the machine's clock", self.node.name))?;
        clock.set(offset_ms).map_err(|error| format!("{}: {error}", self.node.name))
    }

    /// Starts the process, in the network namespace of the calling thread. It must not be running.
    ///
    /// # Errors
    /// The log cannot be opened, or the binary cannot be run.
    pub fn start(&mut self) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut command = Command::new(&self.binary);
        command.arg("start").arg("--config").arg(self.directory.join("polder.toml"));
        command.arg("--die-with-parent").arg(std::process::id().to_string());
        // These would override the file, and could name a real node's data.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"POLDER_")) {
            command.env_remove(name);
        }
        command.envs(self.variables.clone());
        if !self.preload.is_empty() {
            command.env("LD_PRELOAD", self.preload.join(":"));
        }
        if let Some(clock) = &self.clock {
            clock.attach(&mut command);
        }
        // A process group of its own keeps Ctrl-C from it.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        (self.child, self.is_stopping) = (Some(command.spawn()?), false);
        Ok(())
    }

    /// Its process ID, until it is reaped.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Reaps the process if it has exited.
    pub fn reap(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// There is no process.
    pub fn signal(&self, signal: Signal) -> Result<(), String> {
        let child = self.child.as_ref().ok_or_else(|| format!("{} does not run", self.node.name))?;
        kill_process(Pid::from_child(child), signal).map_err(|error| format!("{}: {error}", self.node.name))
    }

    /// Kills and reaps the process, if there is one.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    pub(super) fn stop(&mut self, signal: Signal) -> Result<(), String> {
        self.is_stopping = true;
        self.signal(signal)
    }

    /// Waits for the exit that `stop` asked for, and starts the node again.
    pub(super) fn restart(&mut self) -> Result<(), String> {
        if !self.is_stopping {
            return Ok(());
        }
        if self.child.as_mut().is_some_and(|child| process::wait(child, Server::STOP_TIMEOUT).is_none()) {
            return Err(format!("{} did not exit within {:?}", self.node.name, Server::STOP_TIMEOUT));
        }
        self.child = None;
        self.start().map_err(|error| format!("{} cannot be started: {error}", self.node.name))
    }

    /// The last `bytes` of its log.
    #[must_use]
    pub fn log_end(&self, bytes: u64) -> String {
        File::open(self.log()).map(|log| process::tail(log, bytes)).unwrap_or_default()
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join("log.txt")
    }

    pub(super) fn log_since(&self, offset: u64) -> io::Result<String> {
        let mut log = File::open(self.log())?;
        log.seek(SeekFrom::Start(offset))?;
        io::read_to_string(log)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
