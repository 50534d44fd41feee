//! Why a run ends without a report.

use crate::plan::PlanError;
use crate::request::{Operation, RequestError};
use crate::target::{Endpoint, Protocol};
use std::io;

/// Why a run ends without a report. Messages may quote a server, so escape them for a terminal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The plan exceeds a limit.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The target has no endpoint.
    #[error("there is no address to send the load to")]
    NoEndpoint,
    /// A TLS file cannot be used.
    #[error(transparent)]
    TlsFiles(#[from] tls::Error),
    /// A connection could not be opened before the measurement.
    #[error("{0}: {1}")]
    Connect(Endpoint, ConnectError),
    /// A request before the measurement was refused, or kept failing.
    #[error("a {0} of one of the benchmark's keys failed: {1}")]
    Request(Operation, RequestError),
    /// Two endpoints belong to different namespaces or clusters.
    #[error("{0} and {1} do not serve the same keys")]
    DifferentData(Endpoint, Endpoint),
    /// The namespace has `maxmemory` and this eviction policy.
    #[error("the namespace evicts keys when it is full ({0}), so the benchmark's keys could evict yours")]
    Eviction(String),
    /// The run was interrupted before the measured window began.
    #[error("interrupted before anything was measured")]
    Interrupted,
    /// The system refused a thread or an event queue.
    #[error("the load generator cannot start: {0}")]
    Runtime(io::Error),
}

/// Why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The name does not resolve, or the TCP connection failed.
    #[error("cannot connect: {0}")]
    Unreachable(io::Error),
    /// Connecting, the TLS handshake and the login took too long together.
    #[error("the request timed out")]
    Timeout,
    /// The TLS handshake failed, or the server refused the certificate.
    #[error("TLS failed: {0}")]
    Tls(String),
    /// The server answered in another protocol, or closed the connection without an answer.
    #[error("it does not answer in the {0} protocol")]
    WrongProtocol(Protocol),
    /// The server refused the login or the connection, with this error.
    #[error("{0}")]
    Refused(String),
    /// The login was withheld.
    #[error("a password or token would go there unencrypted")]
    CleartextLogin,
}
