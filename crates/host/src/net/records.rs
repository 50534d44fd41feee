//! The record layer of an established TLS connection.
//!
//! tokio-rustls makes the handshakes. Its stream is not used afterwards, because it reads 4 KiB per system call and has no write that
//! works without a task.

use super::transport::Watch;
use std::cell::RefCell;
use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead as _, ReadBuf};
use tokio::net::TcpStream;

/// Bytes read at once. The buffer belongs to the thread, so that an idle connection holds none.
const READ_BYTES: usize = 64 * 1024;
/// Bytes encrypted at once. This bounds what a connection holds beyond its protocol's own buffers.
const WRITE_BYTES: usize = 64 * 1024;
/// The size to which rustls shrinks its buffer for incoming records.
const IDLE_BUFFER_BYTES: usize = 4096;

thread_local! {
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

pub(super) struct RecordLayer {
    connection: rustls::Connection,
    /// Bytes that `try_write` has encrypted and not yet reported as written.
    unreported: usize,
    /// Whether rustls' buffer may have grown since it was last empty.
    has_grown: bool,
    /// Present if the other end presented a certificate.
    pub watch: Option<Watch>,
    /// Shared by a node's sessions, which its reference count counts.
    _counted: Arc<()>,
}

impl RecordLayer {
    pub fn new(mut connection: rustls::Connection, watch: Option<Watch>, counted: Arc<()>) -> RecordLayer {
        connection.set_buffer_limit(Some(WRITE_BYTES));
        RecordLayer { connection, unreported: 0, has_grown: true, watch, _counted: counted }
    }

    fn check(&self) -> io::Result<()> {
        self.watch.as_ref().map_or(Ok(()), Watch::check)
    }

    /// Waits for the socket, or for the certificate to become invalid.
    fn or_ended<T>(&self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match (&polled, &self.watch) {
            (Poll::Pending, Some(watch)) => watch.poll_ended(cx).map(Err),
            _ => polled,
        }
    }

    /// An end without `close_notify` counts as an ordinary one. Every protocol here frames its messages, and many clients omit it.
    pub fn poll_read(
        &mut self,
        socket: &mut TcpStream,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        let space = buffer.remaining();
        while self.take_plaintext(buffer)? && buffer.remaining() == space && space > 0 {
            let received = CIPHERTEXT.with_borrow_mut(|ciphertext| {
                // No more than the caller takes, so that at most one record stays behind in rustls.
                let mut ciphertext = ReadBuf::new(&mut ciphertext[..space.min(READ_BYTES)]);
                ready!(Pin::new(&mut *socket).poll_read(cx, &mut ciphertext))?;
                Poll::Ready(self.decrypt(ciphertext.filled(), buffer).map(|()| ciphertext.filled().len()))
            });
            match received {
                Poll::Ready(Ok(0)) => break,
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    self.shrink();
                    return self.or_ended(cx, Poll::Pending);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn decrypt(&mut self, mut ciphertext: &[u8], buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        self.has_grown |= ciphertext.len() >= IDLE_BUFFER_BYTES / 4;
        // rustls takes nothing after `close_notify`.
        while !ciphertext.is_empty() && self.connection.read_tls(&mut ciphertext)? > 0 {
            let processed = self.connection.process_new_packets();
            processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, tls::describe(&error)))?;
            self.take_plaintext(buffer)?;
        }
        Ok(())
    }

    /// Moves decrypted bytes into `buffer`. Returns false once the other end has sent `close_notify` and nothing is left.
    fn take_plaintext(&mut self, buffer: &mut ReadBuf<'_>) -> io::Result<bool> {
        let mut reader = self.connection.reader();
        while buffer.remaining() > 0 {
            let chunk = match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(chunk) => chunk,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            };
            let taken = chunk.len().min(buffer.remaining());
            buffer.put_slice(&chunk[..taken]);
            reader.consume(taken);
        }
        Ok(true)
    }

    /// rustls releases the space of a large record only when it is asked to read again.
    fn shrink(&mut self) {
        if std::mem::take(&mut self.has_grown) {
            // The error is that of `NothingYet`.
            let _ = self.connection.read_tls(&mut NothingYet);
        }
    }

    /// Reports bytes as written only once their records are in the socket, so the caller needs no flush. After `WouldBlock` the next
    /// call must begin with the same bytes.
    pub fn try_write(&mut self, socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        if self.unreported == 0 {
            self.try_flush(socket)?;
            self.unreported = self.connection.writer().write(bytes)?;
        }
        assert!(self.unreported <= bytes.len(), "a write that would block is repeated with the same bytes");
        self.try_flush(socket)?;
        Ok(std::mem::take(&mut self.unreported))
    }

    pub fn poll_write_ready(&self, socket: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ready = socket.poll_write_ready(cx);
        self.or_ended(cx, ready)
    }

    /// Encrypts after earlier records are written. The new ones may wait for `poll_flush`.
    pub fn poll_write(
        &mut self,
        socket: &TcpStream,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(socket, cx))?;
        let accepted = self.connection.writer().write_vectored(parts)?;
        match self.try_flush(socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Poll::Ready(Err(error)),
            _ => Poll::Ready(Ok(accepted)),
        }
    }

    pub fn poll_flush(&mut self, socket: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        loop {
            match self.try_flush(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => ready!(self.poll_write_ready(socket, cx))?,
                flushed => return Poll::Ready(flushed),
            }
        }
    }

    pub fn try_flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            if self.connection.write_tls(&mut NonBlocking(socket))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Queues `close_notify`, unless it was queued before.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }
}

struct NothingYet;

impl io::Read for NothingYet {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

struct NonBlocking<'a>(&'a TcpStream);

impl io::Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            // `send` is cheaper than `writev`.
            [only] => self.0.try_write(only),
            parts => self.0.try_write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
