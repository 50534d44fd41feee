//! An accepted connection.

use access::ClientCertificate;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A client's byte stream and address.
pub struct Stream {
    socket: TcpStream,
    remote: SocketAddr,
    certificate: Option<Arc<ClientCertificate>>,
}

impl Stream {
    pub(super) fn new(socket: TcpStream, remote: SocketAddr) -> Stream {
        Stream { socket, remote, certificate: None }
    }

    /// The verified certificate that the client presented.
    pub fn client_certificate(&self) -> Option<&Arc<ClientCertificate>> {
        self.certificate.as_ref()
    }

    /// The client's address.
    pub fn remote_addr(&self) -> SocketAddr {
        self.remote
    }

    /// The address that the client connected to.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The socket, for setting options only.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Sets the idle seconds before TCP probes the connection; 0 turns probing off.
    pub fn set_keepalive(&self, idle_s: u64) {
        /// The most that Linux accepts.
        const IDLE_S_MAX: u64 = 32_767;
        // It fails only for a connection that has already ended.
        let _ = match idle_s.min(IDLE_S_MAX) {
            0 => rustix::net::sockopt::set_socket_keepalive(&self.socket, false),
            idle_s => rustix::net::sockopt::set_tcp_keepidle(&self.socket, std::time::Duration::from_secs(idle_s)),
        };
    }

    /// Writes without waiting. Fails with `WouldBlock` when the socket is full.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.try_write(bytes)
    }

    /// Ready when `try_write` can make progress.
    pub fn poll_write_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_write_ready(cx)
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
