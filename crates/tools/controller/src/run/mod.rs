//! The loop: observe, decide, act, report.

mod act;
mod memory;
mod observe;

use crate::decide::{self, Decision, Report, State};
use crate::desired::Desired;
use crate::kubernetes::{Kind, Kubernetes, text};
use crate::lease::Lease;
use crate::observed::{Membership, Observed};
use crate::records::Records;
use crate::{Error, Release, Result, secrets, translate};
use api::http::Transport;
use api::{Client, ScalingPolicy};
use memory::Memory;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// The pause after a step, which Kubernetes or the cluster takes up in a moment.
const PAUSE_AFTER_ACTION: Duration = Duration::from_millis(200);
/// The pause while something is under way.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause while the cluster is ready, or after a refused step.
const PAUSE_IDLE: Duration = Duration::from_secs(3);
/// How often the Secrets are checked and read again.
const SECRETS_INTERVAL: Duration = Duration::from_secs(60);

/// Judges the cluster by the rules of `polder cluster upgrade` and `polder scale`.
pub trait Advisor {
    /// Asks every node, beginning with the client's.
    ///
    /// # Errors
    /// Why that node gave no cluster map.
    fn assess(&mut self, client: &Client, policy: Option<&ScalingPolicy>) -> std::result::Result<Membership, String>;
}

/// What a controller is started with.
#[derive(Debug)]
pub struct Options {
    /// What it manages.
    pub release: Release,
    /// The name of its own pod.
    pub identity: String,
    /// Of the values that its pod was rendered from.
    pub checksum: String,
    /// This port opens once the cluster has reached those values. As the pod's readiness probe, it makes `helm --wait` wait for that.
    pub ready_port: u16,
    /// A private folder for root's client certificate.
    pub scratch: PathBuf,
}

struct Controller<'a> {
    options: &'a Options,
    kubernetes: &'a Kubernetes,
    advisor: &'a mut dyn Advisor,
    lease: Lease,
    /// Root's credentials, when they were read, and for which values.
    credentials: Option<(Transport, Instant, String)>,
    memory: Memory,
    unreachable_since: Option<Instant>,
    is_ready: bool,
}

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// It cannot start. Later errors are logged, and the next round tries again.
pub fn run(options: &Options, advisor: &mut dyn Advisor) -> Result<()> {
    tracing_subscriber::fmt().json().flatten_event(true).with_writer(std::io::stderr).init();
    let kubernetes = &Kubernetes::connect(&options.release.namespace)?;
    let stop = stop_signals(kubernetes).map_err(|error| Error::Failed(format!("cannot handle signals: {error}")))?;
    let lease = Lease::new(options.release.object("controller"), options.identity.clone(), options.checksum.clone());
    let mut controller = Controller {
        options,
        kubernetes,
        advisor,
        lease,
        credentials: None,
        memory: Memory::default(),
        unreachable_since: None,
        is_ready: false,
    };
    let mut logged = String::new();
    loop {
        let round = controller.round();
        let error = round.as_ref().err().map(Error::to_string).unwrap_or_default();
        match &round {
            Err(Error::Conflict(_)) | Ok(_) => {}
            Err(_) if error == logged => {}
            Err(_) => tracing::warn!("{error}; nothing is changed until that is resolved"),
        }
        if matches!(round, Err(Error::Unreachable(_))) {
            controller.unreachable_since.get_or_insert_with(Instant::now);
        }
        logged = error;
        if stop.recv_timeout(round.unwrap_or(PAUSE)) != Err(RecvTimeoutError::Timeout) {
            return controller.lease.release(kubernetes);
        }
    }
}

impl Controller<'_> {
    /// Takes at most one step. Returns the pause before the next round.
    fn round(&mut self) -> Result<Duration> {
        let (kubernetes, release) = (self.kubernetes, &self.options.release);
        let values = kubernetes.require(Kind::ConfigMap, &release.object("controller"))?;
        let desired: Desired = serde_json::from_str(text(&values["data"]["desired.json"], "")).map_err(|error| {
            Error::Failed(format!("ConfigMap {} is invalid: {error}", release.object("controller")))
        })?;
        let set = translate::stateful_set(&kubernetes.require(Kind::StatefulSet, &release.name)?);
        let records = Records { kubernetes, release, set: &set };
        let status = records.status()?;
        if status["state"] == "Ready" && status["checksum"] == self.options.checksum {
            self.become_ready()?;
        }
        if !self.lease.hold(kubernetes, &set, &desired.checksum)? {
            (self.memory, self.unreachable_since) = (Memory::default(), None);
            return Ok(PAUSE);
        }
        if let Some(since) = self.unreachable_since {
            let seconds = since.elapsed().as_secs();
            let message =
                format!("The API server did not answer for {seconds} s; the controller changed nothing meanwhile");
            records.announce(&Report::new(State::Blocked, "ApiServerUnreachable", message))?;
            // The outage does not count towards any timeout.
            (self.memory, self.unreachable_since) = (Memory::default(), None);
        }
        let transport = self.credentials(&records, &desired);
        let (observed, client) = self.observe(&records, &desired, &status, transport)?;
        let Some(decision) = decide::decide(&desired, &observed, &self.memory.refused) else {
            return Ok(PAUSE_AFTER_ACTION);
        };
        // Asking the nodes can take long enough for another controller to take over.
        self.lease.renew(kubernetes)?;
        act::set_budget(&records, decide::allows_eviction(&observed))?;
        let Decision { action, mut report, warning } = decision;
        let mut pause = PAUSE;
        if let Some(action) = action {
            match act::act(&records, &observed, client.as_ref(), &action) {
                Ok(()) => {
                    self.memory.attempted(&action, false);
                    pause = PAUSE_AFTER_ACTION;
                }
                Err(Error::Failed(why)) => {
                    // A step can fail once because a leader has just changed.
                    if self.memory.attempted(&action, true) {
                        warning.map_or(Ok(()), |warning| self.announce(&records, &warning))?;
                        report = Report::new(State::Blocked, "StepFailed", format!("{} failed", report.message));
                    }
                    (report.detail, pause) = (why, PAUSE_IDLE);
                }
                Err(error) => return Err(error),
            }
        } else {
            report = self.memory.rested(report, Duration::from_secs(desired.ready_timeout_seconds), Instant::now());
        }
        self.publish(&records, &report, &status, summary(&desired, &observed, &report))?;
        Ok(if report.state == State::Ready { PAUSE_IDLE } else { pause })
    }

    /// Provides the Secrets, and returns root's credentials.
    fn credentials(&mut self, records: &Records<'_>, desired: &Desired) -> Result<Transport> {
        match &self.credentials {
            Some((transport, read_at, checksum))
                if read_at.elapsed() < SECRETS_INTERVAL && *checksum == desired.checksum =>
            {
                return Ok(transport.clone());
            }
            _ => {}
        }
        let provided = secrets::provide(records, desired);
        let files = secrets::download(records, &desired.client_secret, &self.options.scratch);
        let config = files.and_then(|files| files.config().map_err(|error| Error::Failed(error.to_string())));
        let transport = match (config, provided) {
            (Err(_), Err(error)) | (Err(error), Ok(())) => return Err(error),
            (Ok(config), Ok(())) => Transport::secure(config),
            (Ok(config), Err(error)) => {
                records.announce(&Report::new(State::Blocked, "SecretsFailed", error.to_string()))?;
                Transport::secure(config)
            }
        };
        self.credentials = Some((transport.clone(), Instant::now(), desired.checksum.clone()));
        Ok(transport)
    }

    /// Sends an event if the report is new, and writes the status if it has changed.
    fn publish(&mut self, records: &Records<'_>, report: &Report, before: &Value, status: Value) -> Result<()> {
        self.announce(records, report)?;
        if status.as_object().into_iter().flatten().any(|(key, value)| before[key] != *value) {
            records.write("status", &status)?;
        }
        Ok(())
    }

    fn announce(&mut self, records: &Records<'_>, report: &Report) -> Result<()> {
        if !self.memory.is_announced(report, Instant::now()) {
            records.announce(report)?;
            self.memory.announced(report, Instant::now());
        }
        Ok(())
    }

    fn become_ready(&mut self) -> Result<()> {
        if !self.is_ready {
            let port = self.options.ready_port;
            let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port));
            let listener = listener.or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)));
            let listener = listener.map_err(|error| Error::Failed(format!("cannot listen on port {port}: {error}")))?;
            std::thread::spawn(move || listener.incoming().for_each(drop));
            self.is_ready = true;
        }
        Ok(())
    }
}

/// The data of the status.
fn summary(desired: &Desired, observed: &Observed, report: &Report) -> Value {
    let cluster = observed.cluster.as_ref().ok();
    json!({
        "state": format!("{:?}", report.state),
        "reason": report.reason,
        "message": report.text(),
        "checksum": desired.checksum,
        "nodes": cluster.map(|cluster| cluster.members.len().to_string()),
        "clusterVersion": cluster.map(|cluster| cluster.version.to_string()),
    })
}

/// As the first process of a container, the controller would otherwise ignore these signals.
fn stop_signals(kubernetes: &Kubernetes) -> std::io::Result<Receiver<()>> {
    let _runtime = kubernetes.runtime.enter();
    let (sender, receiver) = mpsc::channel();
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let (mut signal, sender) = (signal(kind)?, sender.clone());
        tokio::spawn(async move {
            signal.recv().await;
            sender.send(())
        });
    }
    Ok(receiver)
}
