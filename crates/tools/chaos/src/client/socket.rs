//! Connecting to a node, in plain text or TLS.

use super::endpoints::{Endpoints, split_address};
use ::client::{Socket, Timeout};
use rustix::net::sockopt;
use std::io;
use std::time::{Duration, Instant};

/// How long connecting to one address may take. A node that is cut off never answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A watch stream sends nothing, so only keepalive probes show that a fault has destroyed its other end.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Connects to the route of an announced address. The certificate must be for the announced host.
pub(crate) fn open(endpoints: &Endpoints, announced: &str, deadline: Instant) -> io::Result<Socket> {
    let (route, timeout) = (endpoints.route(announced), Timeout::Until(deadline));
    endpoints.check_cleartext(&route).map_err(io::Error::other)?;
    let stream = Socket::dial(&*route, CONNECT_TIMEOUT, timeout)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    match &endpoints.transport.tls {
        Some(config) => Socket::secure(stream, config.clone(), split_address(announced).0, timeout),
        None => Ok(Socket::Plain(stream)),
    }
}
