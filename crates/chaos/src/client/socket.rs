//! A blocking connection with deadlines, in plain text or TLS.

use super::endpoints::{Endpoints, split_address};
use bytes::BytesMut;
use rustix::net::sockopt;
use rustls::{ClientConnection, StreamOwned};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// How long connecting to one address may take. A node that is cut off never answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A socket takes no timeout of zero.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// A watch stream sends nothing, so only keepalive probes show that a fault has destroyed its other end.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 16 * 1024;

pub(crate) enum Socket {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Socket {
    /// Connects to the route of an announced address. The certificate must be for the announced host.
    pub(crate) fn open(endpoints: &Endpoints, announced: &str, deadline: Instant) -> io::Result<Socket> {
        let route = endpoints.route(announced);
        endpoints.check_cleartext(&route).map_err(io::Error::other)?;
        let mut stream = connect(&route, deadline)?;
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
        let Some(config) = &endpoints.transport.tls else { return Ok(Socket::Plain(stream)) };
        let name = tls::server_name(split_address(announced).0)?;
        let mut connection = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            stream.set_read_timeout(Some(remaining(deadline)))?;
            connection.complete_io(&mut stream).map_err(plain_timeout)?;
        }
        Ok(Socket::Tls(Box::new(StreamOwned::new(connection, stream))))
    }

    pub(crate) fn send(&mut self, bytes: &[u8], deadline: Instant) -> io::Result<()> {
        self.tcp().set_write_timeout(Some(remaining(deadline)))?;
        let sent = match self {
            Socket::Plain(stream) => stream.write_all(bytes),
            Socket::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        };
        sent.map_err(plain_timeout)
    }

    /// Appends at least one byte. After [`ErrorKind::TimedOut`] the connection is still usable.
    pub(crate) fn receive(&mut self, buffer: &mut BytesMut, deadline: Instant) -> io::Result<()> {
        let mut chunk = [0; READ_BYTES];
        loop {
            self.tcp().set_read_timeout(Some(remaining(deadline)))?;
            let read = match self {
                Socket::Plain(stream) => stream.read(&mut chunk),
                Socket::Tls(stream) => stream.read(&mut chunk),
            };
            match read {
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
                Ok(count) => {
                    buffer.extend_from_slice(&chunk[..count]);
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(plain_timeout(error)),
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

fn connect(address: &str, deadline: Instant) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, remaining(deadline).min(CONNECT_TIMEOUT)) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(TIMEOUT_MIN)
}

/// Unix reports a socket's timeout as `EAGAIN`.
fn plain_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { io::Error::new(ErrorKind::TimedOut, "no answer in time") } else { error }
}
