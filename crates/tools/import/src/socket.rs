//! Connecting to a server, with TLS if its address asks for it.

use crate::address::Address;
use crate::connection::ConnectionError;
use client::{Socket, Timeout};
use rustls::CertificateError;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a server may take to accept a connection, and for each step of a TLS handshake.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Connects. The TLS files are read each time, so a long import picks up a renewed certificate.
pub fn open(address: &Address) -> Result<Socket, ConnectionError> {
    let timeout = Timeout::Idle(CONNECT_LIMIT);
    let dial = || Socket::dial((address.host.as_str(), address.port), CONNECT_LIMIT, timeout);
    let Some(options) = &address.tls else { return Ok(Socket::Plain(dial()?)) };
    let config = Arc::new(options.config().map_err(|error| ConnectionError::Refused(error.to_string()))?);
    let handshake = |name: &str| Socket::secure(dial()?, config.clone(), name, timeout).map_err(explain_silence);
    // Redis Cluster announces IP addresses by default, while its nodes often share one certificate for a name.
    let opened = match (handshake(&address.host), &address.given_host) {
        (Err(error), Some(given)) if is_wrong_name(&error) => handshake(given).map_err(|_| error),
        (opened, _) => opened,
    };
    Ok(opened?)
}

/// A plain Redis waits for the end of a line when it is sent a TLS handshake, or closes the connection.
fn explain_silence(error: io::Error) -> io::Error {
    use io::ErrorKind::{TimedOut, UnexpectedEof};
    if matches!(error.kind(), TimedOut | UnexpectedEof) {
        return io::Error::other("it does not answer a TLS handshake; is this its TLS port?");
    }
    error
}

/// The TLS error inside an I/O error.
pub fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn is_wrong_name(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })))
}
