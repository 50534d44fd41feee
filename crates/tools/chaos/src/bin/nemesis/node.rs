//! One node under supervision, as by a service manager.

use crate::net;
use crate::tools::Outcome;
use api::Status;
use api::http::{Response, Transport};
use chaos::drivers::Server;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long a node that exited stays down before it is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// How long a node may take to answer over HTTP: a paused one never does.
const HTTP_TIMEOUT: Duration = Duration::from_millis(700);
/// How much of a log a failure shows.
const LOG_END_BYTES: u64 = 3000;

/// See the module.
pub struct Node {
    /// The process.
    pub server: Server,
    index: usize,
    /// When it got SIGTERM.
    stopping: Option<Instant>,
    /// When it is restarted after a permitted exit.
    restart_at: Option<Instant>,
    /// Whether a fault acts on its process, so that other faults choose another node.
    pub is_claimed: bool,
    /// Whether it may exit by itself, as it does when its disk fails.
    pub may_exit: bool,
    /// How often it did.
    pub exits: u64,
}

impl Node {
    /// A node that does not run yet.
    pub fn new(index: usize, server: Server) -> Node {
        Node { server, index, stopping: None, restart_at: None, is_claimed: false, may_exit: false, exits: 0 }
    }

    /// Where its disk is mounted.
    pub fn disk(&self) -> PathBuf {
        self.server.directory.join("disk")
    }

    /// Whether it has no process.
    pub fn is_down(&self) -> bool {
        self.server.pid().is_none()
    }

    /// Whether the kernel reports its process as stopped.
    pub fn is_paused(&self) -> bool {
        let stat = self.server.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        // The state follows the name, which is in parentheses.
        stat.unwrap_or_default().rsplit(") ").next().is_some_and(|rest| rest.starts_with('T'))
    }

    /// Whether its process is so new that it has no handler for SIGTERM yet, and would die of that signal.
    pub fn is_launching(&self) -> bool {
        let status = self.server.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
        let mask = status.as_deref().and_then(|status| status.lines().find_map(|line| line.strip_prefix("SigCgt:")));
        let caught = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        caught.is_some_and(|caught| caught & (1 << (Signal::TERM.as_raw() - 1)) == 0)
    }

    /// Starts it in its network namespace, unless it runs.
    pub fn start(&mut self) -> Outcome {
        if !self.is_down() {
            return Ok(());
        }
        self.restart_at = None;
        let started = net::inside(self.index, || self.server.start())?;
        started.map_err(|error| self.failure(&format!("cannot be started: {error}")))
    }

    /// Sends SIGTERM. [`Node::supervise`] checks the exit.
    pub fn terminate(&mut self) -> Outcome {
        self.stopping = Some(Instant::now());
        self.server.signal(Signal::TERM)
    }

    /// Reaps the process, and restarts it after a permitted exit.
    ///
    /// # Errors
    /// It exited without permission, its shutdown failed or took too long, or it cannot be restarted.
    pub fn supervise(&mut self) -> Outcome {
        if let Some(status) = self.server.reap() {
            match (self.stopping.take(), self.may_exit) {
                (Some(_), _) if status.success() => {}
                (Some(_), _) => return Err(self.failure(&format!("failed to shut down ({status})"))),
                (None, false) => return Err(self.failure(&format!("exited by itself ({status})"))),
                (None, true) => {
                    self.restart_at = Some(Instant::now() + RESTART_PAUSE);
                    self.exits += 1;
                }
            }
        }
        if self.stopping.is_some_and(|since| since.elapsed() > Server::STOP_TIMEOUT) {
            return Err(self.failure(&format!("did not exit within {:?} of SIGTERM", Server::STOP_TIMEOUT)));
        }
        if self.restart_at.is_some_and(|at| Instant::now() >= at) { self.start() } else { Ok(()) }
    }

    /// The node's name, `what`, and the end of its log.
    pub fn failure(&self, what: &str) -> String {
        format!("{} {what}\n{}", self.server.node.name, self.server.log_end(LOG_END_BYTES))
    }

    /// Fails with the reasons of `/readyz`.
    pub fn check_ready(&self) -> Outcome {
        let Response { code, body } = self.get("/readyz")?;
        if code == 200 { Ok(()) } else { Err(body.trim().replace('\n', ", ")) }
    }

    /// Its view of the cluster.
    pub fn status(&self) -> Outcome<Status> {
        Status::parse(&self.get("/status")?.body).map_err(|error| format!("/status: {error}"))
    }

    /// How far the wall clock that it reports is ahead of this machine's.
    pub fn clock_offset_ms(&self) -> Option<i64> {
        let debug: serde_json::Value = serde_json::from_str(&self.get("/api/v1/debug").ok()?.body).ok()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        Some(debug["now_ms"].as_i64()? - now.as_millis() as i64)
    }

    fn get(&self, path: &str) -> Outcome<Response> {
        let response = Transport::default().get(&self.server.node.http, path, HTTP_TIMEOUT);
        response.map_err(|error| format!("{path}: {error}"))
    }
}
