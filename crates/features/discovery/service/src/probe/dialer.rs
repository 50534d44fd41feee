//! Opens the connections of probes. Every connection goes to an address that the guard has just judged.

use super::endpoint::Endpoint;
use super::error::{Error, before};
use super::guard::Guard;
use super::resolver::Resolver;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// How long an attempt runs before the next address is tried as well (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The addresses of one name that are tried.
const ATTEMPTS_MAX: usize = 4;
/// What is read from one connection, in bytes. It also ends endless interim responses, TLS records and HTTP/2 frames.
const READ_BYTES_MAX: usize = 256 << 10;

pub(super) struct Dialer {
    pub guard: Guard,
    pub resolver: Resolver,
}

impl Dialer {
    /// Connects to one of the endpoint's addresses. Those that the guard refuses are left out.
    pub async fn dial(&self, endpoint: &Endpoint, deadline: Instant) -> Result<LimitedStream, Error> {
        let addresses = before(deadline, "resolving the name", self.allowed_addresses(endpoint)).await?;
        let stream = before(deadline, "connecting", connect_to_any(addresses)).await?;
        Ok(LimitedStream { stream, bytes_left: READ_BYTES_MAX })
    }

    /// At least one address.
    async fn allowed_addresses(&self, endpoint: &Endpoint) -> Result<Vec<SocketAddr>, Error> {
        let (mut allowed, mut refusal) = (Vec::new(), None);
        for address in self.addresses(endpoint).await? {
            match self.guard.check(address).await {
                Ok(()) => allowed.push(address),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        allowed.truncate(ATTEMPTS_MAX);
        refusal.filter(|_| allowed.is_empty()).map_or(Ok(allowed), Err)
    }

    async fn addresses(&self, endpoint: &Endpoint) -> Result<Vec<SocketAddr>, Error> {
        if let Some(address) = endpoint.literal() {
            return Ok(vec![address]);
        }
        let name = endpoint.host.to_string();
        let ips = self.resolver.resolve(&name).await.map_err(|why| Error::Resolve(name, why))?;
        Ok(ips.iter().map(|ip| SocketAddr::new(ip.to_canonical(), endpoint.port)).collect())
    }
}

async fn connect_to_any(addresses: Vec<SocketAddr>) -> Result<TcpStream, Error> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = None;
    loop {
        attempts.extend(untried.next().map(connect));
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = Some(error),
                None => return Err(failure.expect("there is an address, and its attempt has failed")),
            },
            () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => {}
        }
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, Error> {
    let failed = |error| Error::Connect(address, error);
    let stream = TcpStream::connect(address).await.map_err(failed)?;
    // A socket connects to itself when the kernel picks the target's unused local port as its source port.
    if stream.local_addr().map_err(failed)? == address {
        return Err(failed(io::ErrorKind::ConnectionRefused.into()));
    }
    stream.set_nodelay(true).map_err(failed)?;
    Ok(stream)
}

/// A connection whose reads fail after [`READ_BYTES_MAX`].
pub(super) struct LimitedStream {
    stream: TcpStream,
    bytes_left: usize,
}

impl AsyncRead for LimitedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.bytes_left == 0 {
            let why = format!("the target sent more than {} KiB", READ_BYTES_MAX >> 10);
            return Poll::Ready(Err(io::Error::other(why)));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.bytes_left = self.bytes_left.saturating_sub(buf.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
