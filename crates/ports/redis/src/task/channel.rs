//! What a connection reads from and writes to: a client's socket, or the commands of one HTTP request.

use super::batch::BatchChannel;
use access::ClientCertificate;
use host::net::Stream;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead as _, ReadBuf};

/// The methods are those of [`Stream`].
pub enum Channel {
    Socket(Stream),
    Batch(Box<BatchChannel>),
}

impl Channel {
    pub(super) fn client_certificate(&self) -> Option<&Arc<ClientCertificate>> {
        match self {
            Channel::Socket(stream) => stream.client_certificate(),
            Channel::Batch(_) => None,
        }
    }

    pub(super) fn remote_addr(&self) -> SocketAddr {
        match self {
            Channel::Socket(stream) => stream.remote_addr(),
            Channel::Batch(batch) => batch.remote,
        }
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Channel::Socket(stream) => Pin::new(stream).poll_read(cx, buffer),
            Channel::Batch(batch) => batch.poll_read(cx, buffer),
        }
    }

    pub(super) fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        match self {
            Channel::Socket(stream) => stream.poll_ended(cx),
            Channel::Batch(batch) => batch.poll_ended(cx),
        }
    }

    /// Writes as much as the channel takes without waiting, and returns how much that was.
    #[inline]
    pub(super) fn write_available(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        while written < bytes.len() {
            match self.try_write(&bytes[written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => written += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(written)
    }

    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Channel::Socket(stream) => stream.try_write(bytes),
            Channel::Batch(batch) => batch.write(bytes),
        }
    }

    pub(super) fn poll_write_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Channel::Socket(stream) => stream.poll_write_ready(cx),
            Channel::Batch(_) => Poll::Ready(Ok(())),
        }
    }
}
