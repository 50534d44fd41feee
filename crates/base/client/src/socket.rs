//! A blocking connection with timeouts, in plain text or TLS.

use bytes::BytesMut;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A socket takes no timeout of zero.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// Bytes read at once.
const READ_BYTES: usize = 32 * 1024;

/// How long a call may wait. It then fails with [`ErrorKind::TimedOut`].
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// This long without progress.
    Idle(Duration),
    /// Until this moment.
    Until(Instant),
}

impl Timeout {
    fn remaining(self) -> Duration {
        let remaining = match self {
            Timeout::Idle(limit) => limit,
            Timeout::Until(deadline) => deadline.saturating_duration_since(Instant::now()),
        };
        remaining.max(TIMEOUT_MIN)
    }
}

/// An open connection.
pub enum Socket {
    /// Without TLS.
    Plain(TcpStream),
    /// After a handshake.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Socket {
    /// Tries each address in turn, for at most `limit` each.
    ///
    /// # Errors
    /// That of the last address.
    pub fn dial(address: impl ToSocketAddrs, limit: Duration, timeout: Timeout) -> io::Result<TcpStream> {
        let mut failure = io::Error::new(ErrorKind::NotFound, "the host has no address");
        for resolved in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&resolved, timeout.remaining().min(limit)) {
                Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Makes a TLS handshake, which verifies that the server is `host`.
    ///
    /// # Errors
    /// The handshake fails.
    pub fn secure(
        mut stream: TcpStream,
        config: Arc<ClientConfig>,
        host: &str,
        timeout: Timeout,
    ) -> io::Result<Socket> {
        let mut connection = ClientConnection::new(config, tls::server_name(host)?).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            stream.set_read_timeout(Some(timeout.remaining()))?;
            connection.complete_io(&mut stream).map_err(name_timeout)?;
        }
        Ok(Socket::Tls(Box::new(StreamOwned::new(connection, stream))))
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// The connection is unusable afterwards.
    pub fn send(&mut self, bytes: &[u8], timeout: Timeout) -> io::Result<()> {
        self.tcp().set_write_timeout(Some(timeout.remaining()))?;
        let sent = match self {
            Socket::Plain(stream) => stream.write_all(bytes),
            Socket::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        };
        sent.map_err(name_timeout)
    }

    /// Appends at least one byte to `buffer`, and returns how many.
    ///
    /// # Errors
    /// The end of the stream is an error. After a timeout the connection is still usable.
    pub fn receive(&mut self, buffer: &mut BytesMut, timeout: Timeout) -> io::Result<usize> {
        let closed = || io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection");
        let mut chunk = [0; READ_BYTES];
        loop {
            self.tcp().set_read_timeout(Some(timeout.remaining()))?;
            let read = match self {
                Socket::Plain(stream) => stream.read(&mut chunk),
                Socket::Tls(stream) => stream.read(&mut chunk),
            };
            match read {
                Ok(0) => return Err(closed()),
                Ok(count) => {
                    buffer.extend_from_slice(&chunk[..count]);
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A TLS server closed without `close_notify`.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(closed()),
                Err(error) => return Err(name_timeout(error)),
            }
        }
    }

    fn tcp(&self) -> &TcpStream {
        match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => &stream.sock,
        }
    }
}

/// Unix reports a socket's timeout as `EAGAIN`.
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { io::Error::new(ErrorKind::TimedOut, "no answer in time") } else { error }
}
