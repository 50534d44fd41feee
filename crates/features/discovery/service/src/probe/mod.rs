//! The network side of health checks: HTTP, TCP and gRPC probes. The registry's keeper decides when they run and what they change.
//!
//! ```text
//!   Probe ─▶ http, grpc, TCP ─▶ dialer: resolver ─▶ guard (policy) ─▶ connect ─▶ tls_client
//!              ▲    │ redirect
//!              └────┘
//! ```
//!
//! Invariants: only `dialer` connects, and only to an address that the guard has just judged. A probe ends within its timeout, reads
//! a bounded number of bytes, and leaves no connection or task behind except a name's lookup. No probe presents a certificate.

mod dialer;
mod endpoint;
mod error;
mod grpc;
mod guard;
mod http;
mod policy;
mod resolver;
mod status_line;
mod tls_client;

pub use guard::MemberPorts;

use dialer::Dialer;
use endpoint::Endpoint;
use error::Error;
use guard::Guard;
use host::Node;
use layer::BoxFuture;
use registry::{OUTPUT_BYTES_MAX, Outcome, Probe, ProbeKind, Prober, Status};
use resolver::Resolver;
use std::pin::pin;
use std::sync::{Arc, Weak};
use tls_client::{TlsClient, TlsOptions, server_name};
use tokio::time::Instant;

/// It begins as Consul's does, because services filter their access logs by that text.
const USER_AGENT: &str = "Consul Health Check (Polder)";
/// How much of a target or another text of a check a message repeats, in characters.
const QUOTED_CHARS_MAX: usize = 512;

/// Sends the probes of all registries of this node.
pub struct Probes {
    node: Arc<Node>,
    dialer: Dialer,
    tls: TlsClient,
}

impl Probes {
    pub fn new(node: Arc<Node>, members: Weak<impl MemberPorts + 'static>) -> Probes {
        let dialer = Dialer { guard: Guard::new(node.clone(), members), resolver: Resolver::system() };
        Probes { tls: TlsClient::new(node.config.registry.check_targets.ca.clone()), dialer, node }
    }

    /// Checks a probe at its registration, without using the network. The caller must not hold a registry's view.
    ///
    /// # Errors
    /// It is malformed, or its target is an address that the guard refuses. Names are judged at each probe.
    pub fn admit(&self, probe: &Probe) -> Result<(), String> {
        let admitted = endpoint(probe).and_then(|endpoint| match endpoint.literal() {
            Some(address) => self.dialer.guard.check_without_lookups(address),
            None => Ok(()),
        });
        admitted.map_err(|error| format!("{}: {error}", label(probe)))
    }

    async fn run(&self, probe: &Probe) -> Outcome {
        let (meters, started) = (&self.node.meters.probes, Instant::now());
        let (_in_flight, deadline) = (meters.start(), started + probe.timeout());
        // Boxed, so that a probe holds the state of its own protocol only.
        let (kind, answer) = match probe.kind() {
            ProbeKind::Http => ("http", Box::pin(http::run(&self.dialer, &self.tls, probe, deadline)).await),
            ProbeKind::Tcp => ("tcp", Box::pin(self.connect(probe, deadline)).await),
            ProbeKind::Grpc => ("grpc", Box::pin(grpc::run(&self.dialer, &self.tls, probe, deadline)).await),
        };
        let result = match &answer {
            Ok((status, _)) => status.name(),
            Err(Error::Timeout(_)) => "timeout",
            Err(Error::Refused(..)) => "denied",
            Err(_) => Status::Critical.name(),
        };
        meters.record(kind, result, started.elapsed());
        let (status, text) = answer.unwrap_or_else(|error| (Status::Critical, error.to_string()));
        Outcome { status, output: format!("{}: {text}", label(probe)) }
    }

    /// A TCP probe.
    async fn connect(&self, probe: &Probe, deadline: Instant) -> Result<(Status, String), Error> {
        let endpoint = Endpoint::parse(&probe.target)?;
        let stream = self.dialer.dial(&endpoint, deadline).await?;
        if probe.use_tls {
            let (server_name, skip_verify) = (&probe.tls_server_name, probe.tls_skip_verify);
            let options = TlsOptions { server_name, skip_verify, protocol: None };
            self.tls.handshake(stream, &endpoint, options, deadline).await?;
        }
        Ok((Status::Passing, "Success".to_owned()))
    }
}

impl Prober for Probes {
    fn probe<'a>(&'a self, probe: &'a Probe) -> BoxFuture<'a, Outcome> {
        Box::pin(self.run(probe))
    }
}

/// The first server of a probe, once its whole definition has proved usable.
fn endpoint(probe: &Probe) -> Result<Endpoint, Error> {
    let endpoint = match probe.kind() {
        ProbeKind::Http => http::Hop::first(probe).and_then(|hop| hop.request().map(|_| hop.endpoint))?,
        ProbeKind::Tcp => Endpoint::parse(&probe.target)?,
        ProbeKind::Grpc => grpc::request(probe)?.0,
    };
    if probe.use_tls || !probe.tls_server_name.is_empty() {
        server_name(&endpoint, &probe.tls_server_name)?;
    }
    Ok(endpoint)
}

/// How a probe's output begins.
fn label(probe: &Probe) -> String {
    match probe.kind() {
        ProbeKind::Http => http::label(probe),
        ProbeKind::Tcp => format!("TCP connect {}", clip(&probe.target).escape_debug()),
        ProbeKind::Grpc => format!("gRPC check {}", clip(&probe.target).escape_debug()),
    }
}

fn clip(text: &str) -> &str {
    text.char_indices().nth(QUOTED_CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}

/// Completes `work` while driving hyper's `connection`, which is dropped afterwards. Its errors reach `work` through hyper.
async fn driving<T>(connection: impl Future, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    tokio::select! {
        biased;
        _ = connection => {}
        done = &mut work => return done,
    }
    work.await
}
