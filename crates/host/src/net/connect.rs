//! Connecting to a `host:port` whose host may resolve to several addresses.
//!
//! The name is resolved anew for every connection. Attempts start in the resolver's order, [`ATTEMPT_DELAY`] apart or as soon as one
//! fails, and then run side by side, as in RFC 8305 ("Happy Eyeballs"). An address that drops packets therefore delays the others only
//! briefly.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

/// How long an attempt runs before the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Why there is no connection. `E` is the error of one attempt.
#[derive(Debug)]
pub enum ConnectError<E = io::Error> {
    /// The text is not `host:port`, or the host does not resolve.
    Resolve(io::Error),
    /// The host does not resolve, and its last known address failed.
    LastKnown {
        /// The resolver's error.
        unresolved: io::Error,
        /// The address that was tried instead.
        address: SocketAddr,
        /// Its error.
        error: Box<E>,
    },
    /// Every address failed.
    Attempts {
        /// The error of each address.
        errors: BTreeMap<SocketAddr, E>,
        /// Whether the host is a name, in which case the message lists its addresses.
        is_name: bool,
    },
}

impl<E> ConnectError<E> {
    /// The errors of the addresses that were tried.
    pub fn attempts(&self) -> impl Iterator<Item = &E> {
        let (last_known, resolved) = match self {
            ConnectError::Resolve(_) => (None, None),
            ConnectError::LastKnown { error, .. } => (Some(&**error), None),
            ConnectError::Attempts { errors, .. } => (None, Some(errors.values())),
        };
        resolved.into_iter().flatten().chain(last_known)
    }
}

impl<E: Display> Display for ConnectError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectError::Resolve(error) if error.kind() == io::ErrorKind::InvalidInput => {
                f.write_str("the address is not host:port")
            }
            ConnectError::Resolve(error) => write!(f, "the name does not resolve: {error}"),
            ConnectError::LastKnown { unresolved, address, error } => {
                write!(
                    f,
                    "the name does not resolve: {unresolved}; at its last known address {}: {error}",
                    address.ip()
                )
            }
            ConnectError::Attempts { errors, is_name } => {
                let describe = |(address, error): (&SocketAddr, &E)| {
                    if *is_name { format!("at {}: {error}", address.ip()) } else { error.to_string() }
                };
                f.write_str(&errors.iter().map(describe).collect::<Vec<_>>().join("; "))
            }
        }
    }
}

/// Returns the result of the first successful `handshake` with an address of `endpoint`. `limit` applies to resolving the name, and
/// to connecting to each address.
///
/// Handshakes run one at a time: two addresses may lead to the same node, which takes a second link as the end of the first.
pub async fn connect<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
    endpoint: &str,
    limit: Duration,
    handshake: impl FnMut(TcpStream) -> F,
) -> Result<T, ConnectError<E>> {
    let addresses = resolve(endpoint, limit).await.map_err(ConnectError::Resolve)?;
    let is_name = endpoint.parse::<SocketAddr>().is_err();
    race(addresses, limit, handshake).await.map_err(|errors| ConnectError::Attempts { errors, is_name })
}

/// Passes the result of [`connect`] on. If the name did not resolve and has a `last_known` address, makes an `attempt` there instead.
pub async fn or_last_known<T, E, F: Future<Output = Result<T, E>>>(
    connected: Result<T, ConnectError<E>>,
    last_known: Option<SocketAddr>,
    attempt: impl FnOnce(SocketAddr) -> F,
) -> Result<T, ConnectError<E>> {
    match (connected, last_known) {
        (Err(ConnectError::Resolve(unresolved)), Some(address)) => attempt(address)
            .await
            .map_err(|error| ConnectError::LastKnown { unresolved, address, error: Box::new(error) }),
        (connected, _) => connected,
    }
}

/// Connects to whichever address of `endpoint` accepts first, for threads outside of an async runtime. `limit` applies to resolving
/// the name, and to connecting to each address.
///
/// # Errors
/// The name does not resolve, or no address accepts.
pub fn connect_blocking(endpoint: &str, limit: Duration) -> Result<std::net::TcpStream, ConnectError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ConnectError::Resolve)?;
    let connected = runtime.block_on(connect(endpoint, limit, |stream| async {
        let stream = stream.into_std()?;
        stream.set_nonblocking(false)?;
        Ok(stream)
    }));
    // Dropping the runtime would wait for a lookup that has timed out.
    runtime.shutdown_background();
    connected
}

async fn resolve(endpoint: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    let no_answer = |_| io::Error::new(io::ErrorKind::TimedOut, "the resolver does not answer");
    let addresses: Vec<_> = timeout(limit, lookup_host(endpoint)).await.map_err(no_answer)??.collect();
    if addresses.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(addresses) }
}

async fn race<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    mut handshake: impl FnMut(TcpStream) -> F,
) -> Result<T, BTreeMap<SocketAddr, E>> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut errors = BTreeMap::new();
    loop {
        attempts.extend(untried.next().map(|address| async move { (address, connect_to(address, limit).await) }));
        let ended = tokio::select! {
            biased;
            ended = attempts.next() => ended,
            () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => continue,
        };
        let Some((address, opened)) = ended else { return Err(errors) };
        let error = match opened {
            Ok(stream) => match handshake(stream).await {
                Ok(connected) => return Ok(connected),
                Err(error) => error,
            },
            Err(error) => error.into(),
        };
        errors.insert(address, error);
    }
}

/// Connects to one address within `limit`.
pub async fn connect_to(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
    let stream = timeout(limit, TcpStream::connect(address)).await.map_err(timed_out)??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    const DEADLINE: Duration = Duration::from_secs(60);

    /// A socket that is bound but does not listen: it refuses connections, and nobody else gets its port.
    fn closed_port() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    fn listening(backlog: u32) -> (TcpListener, SocketAddr) {
        let (socket, address) = closed_port();
        (socket.listen(backlog).unwrap(), address)
    }

    /// A listener whose backlog is full, so that the kernel drops further connection requests.
    fn black_hole() -> (impl Sized, SocketAddr) {
        let (listener, address) = listening(1);
        let connect = || std::net::TcpStream::connect_timeout(&address, ATTEMPT_DELAY).ok();
        ((listener, std::iter::from_fn(connect).collect::<Vec<_>>()), address)
    }

    #[tokio::test]
    async fn addresses_that_drop_refuse_or_fail_the_handshake_do_not_hide_the_right_one() {
        let ((_a, dropping), (_b, refusing)) = (black_hole(), closed_port());
        let ((_c, wrong), (_d, right)) = (listening(8), listening(8));
        let handshake = |stream: TcpStream| async move {
            stream.peer_addr().and_then(|to| if to == right { Ok(to) } else { Err(io::Error::other("another node")) })
        };
        // The attempt to the first address outlasts the test.
        let connected = timeout(DEADLINE, race(vec![dropping, refusing, wrong, right], DEADLINE * 2, handshake)).await;
        assert_eq!(connected.unwrap().unwrap(), right);
    }

    #[tokio::test]
    async fn every_address_is_reported_with_its_error() {
        let ((_a, dropping), (_b, refusing)) = (black_hole(), closed_port());
        let accept = |_| async { io::Result::Ok(()) };
        let errors = race(vec![dropping, refusing], Duration::from_secs(1), accept).await.unwrap_err();
        assert_eq!(errors[&dropping].kind(), io::ErrorKind::TimedOut);
        assert_eq!(errors[&refusing].kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn errors_name_the_cause() {
        let (_socket, refusing) = closed_port();
        for (endpoint, expected) in [
            (refusing.to_string(), "Connection refused"),
            (format!("localhost:{}", refusing.port()), "at 127.0.0.1: Connection refused"),
            ("localhost".to_owned(), "the address is not host:port"),
            // An empty label fails without a query to a name server.
            ("no..host:1".to_owned(), "the name does not resolve: "),
        ] {
            let error = connect_blocking(&endpoint, DEADLINE).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{endpoint}: {error}");
        }
    }
}
