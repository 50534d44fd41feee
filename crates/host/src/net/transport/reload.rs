//! The background tasks: loading changed files, and checking the certificates of open connections.
//!
//! Files are compared by content, because Kubernetes replaces them by swapping a symbolic link further up. A change is loaded once two
//! reads in a row agree, so that files that are being written, or replaced one after the other, are taken together.

use super::refusals::LOG_INTERVAL;
use super::{Loaded, Secure};
use crate::{clock, tasks};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::show_time;
use tls::Contents;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::sleep;

/// How often the files are read, and open connections checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Unchanged files that were refused are tried again every so many polls: a certificate may have become valid.
const RETRY_POLLS: u64 = 10;
/// How often warnings such as a near expiry are logged again.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// Starts the tasks. They end with the runtime. `contents` are those of the credentials in use.
pub fn start(secure: &Arc<Secure>, contents: Contents) -> io::Result<()> {
    let hangup = Arc::new(Mutex::new(signal(SignalKind::hangup())?));
    tasks::spawn_job("tls-reload", &(secure.clone(), contents, hangup), follow_files);
    spawn_periodic(secure, POLL_INTERVAL, |secure| secure.watchlist.sweep(&secure.loaded(), secure.settings.ca_grace));
    spawn_periodic(secure, LOG_INTERVAL, |secure| secure.refusals.end_interval());
    spawn_periodic(secure, WARNING_INTERVAL, log_warnings);
    Ok(())
}

/// Runs `work` off the runtime's threads.
fn spawn_periodic(secure: &Arc<Secure>, interval: Duration, work: fn(&Secure)) {
    tasks::spawn_job("tls-upkeep", secure, move |secure| async move {
        loop {
            sleep(interval).await;
            let secure = secure.clone();
            tasks::blocking(move || work(&secure)).await;
        }
    });
}

async fn follow_files((secure, contents, hangup): (Arc<Secure>, Contents, Arc<Mutex<Signal>>)) {
    let mut hangup = hangup.lock().await;
    let mut follower = Follower { secure, tried: contents, candidate: None, polls: 0 };
    loop {
        let is_signalled = tokio::select! {
            () = sleep(POLL_INTERVAL) => false,
            Some(()) = hangup.recv() => true,
        };
        follower = tasks::blocking(move || follower.poll(is_signalled)).await;
    }
}

struct Follower {
    secure: Arc<Secure>,
    /// The contents that were last loaded, or refused.
    tried: Contents,
    /// Different contents that the previous poll found.
    candidate: Option<Contents>,
    polls: u64,
}

impl Follower {
    fn poll(mut self, is_signalled: bool) -> Follower {
        self.polls += 1;
        let contents = self.secure.files.read();
        let is_stable = self.candidate.take().is_some_and(|candidate| candidate == contents);
        if is_signalled || is_stable {
            self.tried = contents;
            self.load(true);
        } else if contents != self.tried {
            self.candidate = Some(contents);
        } else if self.polls.is_multiple_of(RETRY_POLLS) && !self.secure.reload_errors.lock().is_empty() {
            self.load(false);
        }
        self
    }

    fn load(&self, is_new: bool) {
        let secure = &*self.secure;
        let before = secure.loaded();
        let (credentials, errors) = before.credentials.reload(&secure.files, &self.tried, clock::for_certificates());
        let credentials = credentials.map(|new| new.with_clock(tls::Clock(clock::for_certificates)));
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        let known = secure.reload_errors.lock().clone();
        if let Some(credentials) = credentials.filter(|_| is_new || errors != known) {
            *secure.current.write() = Loaded { credentials: Arc::new(credentials), generation: before.generation + 1 };
        }
        for error in errors.iter().filter(|error| !known.contains(error)) {
            tracing::error!(
                event = "tls-reload-failed",
                error,
                "TLS: a changed file is not used; its earlier content stays in effect"
            );
        }
        if errors.is_empty() {
            let credentials = secure.loaded().credentials;
            let certificate = credentials.certificate();
            tracing::info!(
                event = "tls-reloaded",
                serial = certificate.serial,
                expires = show_time(certificate.expires),
                authorities = credentials.authorities().len(),
                revoked = credentials.revoked_count(),
                "TLS: the files were reloaded"
            );
            log_warnings(secure);
        }
        *secure.reload_errors.lock() = errors;
    }
}

fn log_warnings(secure: &Secure) {
    for warning in secure.warnings(&secure.loaded().credentials) {
        tracing::warn!("{warning}");
    }
}
