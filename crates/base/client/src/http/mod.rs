//! The set-up of every blocking HTTP client.

mod secure;

pub use secure::{TlsError, TlsErrorKind, trusting_nothing};

use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use ureq::Agent;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};

/// A client with a pool of connections. `timeout` bounds each request as a whole, and `connect_timeout` its connection and
/// handshake. Every status is a response. Without `tls`, an `https` URL fails.
#[must_use]
pub fn agent(tls: Option<Arc<ClientConfig>>, timeout: Duration, connect_timeout: Option<Duration>) -> Agent {
    let config = Agent::config_builder()
        .proxy(None)
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_connect(connect_timeout)
        .timeout_global(Some(timeout));
    // Only a request that names a proxy is tunnelled.
    let connector =
        ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(secure::TlsConnector(tls));
    Agent::with_parts(config.build(), connector, DefaultResolver::default())
}
