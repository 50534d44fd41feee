//! Why a probe got no answer from its target.

use super::policy::Refusal;
use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// Displayed in the check's output.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The check's definition, or a redirect, cannot be used.
    #[error("{0}")]
    Invalid(String),
    #[error("not allowed: {0} {1}")]
    Refused(SocketAddr, Refusal),
    #[error("cannot resolve {0}: {1}")]
    Resolve(String, Arc<str>),
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, io::Error),
    #[error("TLS: {}", tls::describe_io(.0))]
    Tls(io::Error),
    /// The target does not speak the protocol, or broke off.
    #[error("{0}")]
    Protocol(String),
    /// The timeout ran out during this step.
    #[error("timeout while {0}")]
    Timeout(&'static str),
}

impl From<hyper::Error> for Error {
    fn from(error: hyper::Error) -> Error {
        Error::Protocol(error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {source}")))
    }
}

/// Runs one step of a probe until the probe's deadline.
pub(super) async fn before<T>(
    deadline: tokio::time::Instant,
    step: &'static str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout_at(deadline, work).await.unwrap_or(Err(Error::Timeout(step)))
}
