//! Counts the connections of the etcd port, and their bytes for the node and for the tenant.

use host::Node;
use host::admission::Client;
use host::net::Stream;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tenancy::Usage;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's stream, above TLS.
pub struct Metered {
    stream: Stream,
    node: Arc<Node>,
    client: Arc<Client>,
}

impl Metered {
    pub fn new(stream: Stream, node: Arc<Node>, client: Arc<Client>) -> Metered {
        node.meters.etcd_clients.fetch_add(1, Relaxed);
        Metered { stream, node, client }
    }

    fn count_sent(&self, written: io::Result<usize>) -> Poll<io::Result<usize>> {
        Poll::Ready(written.inspect(|bytes| {
            self.node.meters.etcd_sent_bytes.add(*bytes as u64);
            self.client.charge(Usage { bytes_out: *bytes as u64, ..Usage::default() });
        }))
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        self.node.meters.etcd_clients.fetch_sub(1, Relaxed);
    }
}

impl AsyncRead for Metered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let bytes = buffer.filled().len() - before;
        self.node.meters.etcd_received_bytes.add(bytes as u64);
        self.client.charge_received(bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.count_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts));
        self.count_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
