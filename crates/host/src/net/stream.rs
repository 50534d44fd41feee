//! A connection, in plain text or with TLS.

use super::proxied;
use super::records::RecordLayer;
use crate::backlog::{Backlog, Backlogs};
use access::ClientCertificate;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, future};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The byte stream and address of a client or peer. With TLS, reads and writes fail once the other end's certificate has expired or
/// is revoked, and `AsyncWrite` needs a flush.
pub struct Stream {
    socket: TcpStream,
    remote: SocketAddr,
    session: Option<Box<RecordLayer>>,
    backlog: Option<Arc<Backlog>>,
    /// No plain text has been read yet.
    is_unread: bool,
}

impl Stream {
    /// A connection without TLS.
    pub fn plain(socket: TcpStream, remote: SocketAddr) -> Stream {
        Stream { socket, remote, session: None, backlog: None, is_unread: true }
    }

    pub(super) fn secure(socket: TcpStream, remote: SocketAddr, session: RecordLayer) -> Stream {
        Stream { socket, remote, session: Some(Box::new(session)), backlog: None, is_unread: false }
    }

    /// Whether it uses TLS.
    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    /// The verified certificate that the client presented.
    pub fn client_certificate(&self) -> Option<&Arc<ClientCertificate>> {
        Some(self.session.as_ref()?.watch.as_ref()?.certificate())
    }

    /// Ready once the other end's certificate is no longer valid. For a task that is neither reading nor writing.
    pub fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let watch = self.session.as_ref().and_then(|session| session.watch.as_ref());
        watch.map_or(Poll::Pending, |watch| watch.poll_ended(cx))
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

    /// On Linux, ends the connection when its peer has read nothing of a response for a minute. That frees the response's memory.
    pub fn close_when_stalled(&self) {
        platform::close_when_stalled(&self.socket, std::time::Duration::from_secs(60));
    }

    /// On Linux, keeps unsent output out of the kernel, where it would take megabytes that no budget sees. Bytes in flight are not limited.
    pub fn limit_unsent(&self) {
        platform::limit_unsent(&self.socket, 128 << 10);
    }

    /// Opens the connection's backlog, which learns of every write through `AsyncWrite`.
    pub fn open_backlog(&mut self, backlogs: &Arc<Backlogs>, port: &'static str) -> Arc<Backlog> {
        self.limit_unsent();
        self.backlog.insert(backlogs.open(port, self.remote)).clone()
    }

    fn note_sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Some(backlog), Poll::Ready(Ok(bytes))) = (&self.backlog, &written) {
            backlog.note_sent(*bytes as u64);
        }
        written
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

    /// Writes without waiting, and needs no flush. Fails with `WouldBlock` when the socket is full; the next write must then be a
    /// `try_write` that begins with the same bytes.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.session {
            None => self.socket.try_write(bytes),
            Some(session) => session.try_write(&self.socket, bytes),
        }
    }

    /// Ready when `try_write` can make progress.
    pub fn poll_write_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.session {
            None => self.socket.poll_write_ready(cx),
            Some(session) => session.poll_write_ready(&self.socket, cx),
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // Without `close_notify`, OpenSSL reports a protocol error instead of the end of the stream.
        if let Some(session) = &mut self.session {
            session.close();
            let _ = session.try_flush(&self.socket);
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, session, remote, is_unread, .. } = self.get_mut();
        match session {
            // The listener has consumed the header of a trusted proxy. Redis' inline syntax would skip any other as an unknown command.
            None if *is_unread => {
                let before = buffer.filled().len();
                ready!(Pin::new(socket).poll_read(cx, buffer))?;
                *is_unread = false;
                if !proxied::is_header(&buffer.filled()[before..]) {
                    return Poll::Ready(Ok(()));
                }
                buffer.set_filled(before);
                tracing::warn!(source = %remote, "a PROXY header was refused: see trusted_proxies.proxy_protocol");
                Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "a PROXY header from an untrusted source")))
            }
            None => Pin::new(socket).poll_read(cx, buffer),
            Some(session) => session.poll_read(socket, cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        let written = match &mut stream.session {
            None => Pin::new(&mut stream.socket).poll_write(cx, bytes),
            Some(session) => session.poll_write(&stream.socket, cx, &[IoSlice::new(bytes)]),
        };
        stream.note_sent(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        let written = match &mut stream.session {
            None => Pin::new(&mut stream.socket).poll_write_vectored(cx, parts),
            Some(session) => session.poll_write(&stream.socket, cx, parts),
        };
        stream.note_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, session, .. } = self.get_mut();
        session.as_mut().map_or(Poll::Ready(Ok(())), |session| session.poll_flush(socket, cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, session, .. } = self.get_mut();
        if let Some(session) = session {
            session.close();
            ready!(session.poll_flush(socket, cx))?;
        }
        Pin::new(socket).poll_shutdown(cx)
    }
}

/// A stream that one task reads while any thread writes. It closes with the last clone. As an `AsyncWrite` it follows the rules of
/// [`Stream::try_write`].
#[derive(Clone)]
pub struct SharedStream(Arc<Mutex<Stream>>);

impl SharedStream {
    /// Takes over a stream that has been flushed.
    pub fn new(stream: Stream) -> SharedStream {
        SharedStream(Arc::new(Mutex::new(stream)))
    }

    /// See [`Stream::try_write`].
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().try_write(bytes)
    }

    /// Reads some bytes; none at the end of the stream.
    pub async fn read(&self, space: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(space);
        future::poll_fn(|cx| Pin::new(&mut *self.0.lock()).poll_read(cx, &mut buffer)).await?;
        Ok(buffer.filled().len())
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut stream = self.0.lock();
        loop {
            ready!(stream.poll_write_ready(cx))?;
            match stream.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}

impl fmt::Debug for SharedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedStream").finish_non_exhaustive()
    }
}
