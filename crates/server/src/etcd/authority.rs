//! The name by which a client calls the server, `:authority` in HTTP/2: a host and a port.
//!
//! The client of etcd 3.4 puts a URL there when it speaks to one member alone: etcdctl for `endpoint status`, Kubernetes to
//! learn the size of its storage. The HTTP library refuses that, though nothing here reads the name. So the URL is made a
//! name while it passes, in the first request of a connection: those behind it refer to that one.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a connection of HTTP/2 begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Before each frame: its length in three bytes, its type, flags in a byte, its stream.
const HEAD_BYTES: usize = 9;
/// The type of a frame that begins a request, without flags that put something before its fields.
const HEADERS: u8 = 1;
const PADDED_OR_PRIORITY: u8 = 0x28;
/// The place of `:authority` in the table of names that everybody has (RFC 7541, appendix A).
const AUTHORITY: u8 = 1;
/// The beginning of a URL, and what takes its place: as many characters, so that both sides agree on how much of their
/// tables is in use. Both as they are, and in the code that shortens them, where they have as many bits, too (appendix B).
const URL: [(&[u8], &[u8]); 2] = [(b"http://", b"httpB--"), (b"\x9d\x29\xae\xe3\x0c", b"\x9d\x29\xae\xea\xcb")];
/// A first request that has not come within so many bytes passes as it is. No frame may be longer.
const BEGINNING_MAX: usize = 16 << 10;
/// A first request and what comes before it are shorter as a rule.
const READ_BYTES: usize = 1024;

/// A client's connection.
pub struct Connection<S> {
    stream: S,
    beginning: Option<Beginning>,
}

/// All bytes up to the end of the first request. Of these, `given` were read from here, and those before `due` may be.
#[derive(Default)]
struct Beginning {
    bytes: Vec<u8>,
    given: usize,
    due: usize,
    is_over: bool,
}

impl<S> Connection<S> {
    /// One on which nothing was read yet.
    pub fn new(stream: S) -> Self {
        Connection { stream, beginning: Some(Beginning::default()) }
    }
}

impl<S: AsyncRead + Unpin> Connection<S> {
    /// Completes when the client has said enough to tell which version of HTTP it speaks. It is all still there to be read.
    pub async fn greeted(&mut self) -> io::Result<()> {
        while let Some(beginning) = self.beginning.as_mut().filter(|b| !b.is_over && b.bytes.len() < PREFACE.len()) {
            poll_fn(|cx| beginning.poll_extend(&mut self.stream, cx)).await?;
        }
        Ok(())
    }
}

impl Beginning {
    fn poll_extend(&mut self, stream: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [0; READ_BYTES];
        let mut read = ReadBuf::new(&mut space);
        Pin::new(stream).poll_read(cx, &mut read).map_ok(|()| self.extend(read.filled()))
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.is_over = bytes.is_empty() || self.bytes.len() > BEGINNING_MAX;
        self.due = self.bytes.len();
        if !self.is_over {
            (self.due, self.is_over) = pass(&mut self.bytes);
        }
    }

    /// Gives what there is room for; whether there was anything to give.
    fn give(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let due = self.bytes.get(self.given..self.due).unwrap_or_default();
        let (now, _) = due.split_at(due.len().min(buffer.remaining()));
        buffer.put_slice(now);
        self.given += now.len();
        !due.is_empty()
    }
}

/// How many of a connection's first bytes may pass, and whether the rest may, too, without being looked at.
fn pass(bytes: &mut [u8]) -> (usize, bool) {
    if !bytes.starts_with(PREFACE) {
        return (bytes.len(), !PREFACE.starts_with(bytes));
    }
    let mut at = PREFACE.len();
    while let Some(&[a, b, c, kind, flags, ..]) = bytes.get(at..at + HEAD_BYTES) {
        let fields = at + HEAD_BYTES;
        let end = fields + u32::from_be_bytes([0, a, b, c]) as usize;
        if kind == HEADERS {
            // It passes as a whole.
            let Some(fields) = bytes.get_mut(fields..end) else { return (at, false) };
            if flags & PADDED_OR_PRIORITY == 0 {
                rename(fields);
            }
            return (bytes.len(), true);
        }
        at = end;
    }
    (at.min(bytes.len()), false)
}

/// Makes the URL a name.
fn rename(fields: &mut [u8]) {
    let Some(value) = authority(fields).and_then(|place| fields.get_mut(place)) else { return };
    for (url, name) in URL {
        if value.starts_with(url) {
            value[..name.len()].copy_from_slice(name);
        }
    }
}

/// Where the value of `:authority` is written out. No number before it takes more than a byte.
fn authority(fields: &[u8]) -> Option<Range<usize>> {
    let mut at = 0;
    loop {
        let first = *fields.get(at)?;
        at += 1;
        // Fields of a table and its size have no string behind them.
        let (number, has_value) = match first {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let name = first & number;
        if name == number {
            return None;
        }
        if !has_value {
            continue;
        }
        if name == 0 {
            at = string(fields, at)?.end;
        }
        let value = string(fields, at)?;
        if name == AUTHORITY {
            return Some(value);
        }
        at = value.end;
    }
}

/// Where a string is whose length is at `at`, behind a bit that says how it is written.
fn string(fields: &[u8], at: usize) -> Option<Range<usize>> {
    let length = usize::from(fields.get(at)? & 0x7f);
    (length < 0x7f).then_some(at + 1..at + 1 + length)
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(beginning) = &mut this.beginning {
            if beginning.give(buffer) {
                return Poll::Ready(Ok(()));
            }
            if beginning.is_over {
                this.beginning = None;
                break;
            }
            ready!(beginning.poll_extend(&mut this.stream, cx))?;
        }
        Pin::new(&mut this.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// What `etcdctl --endpoints=http://127.0.0.1:23799 endpoint status` begins a request with: its method and scheme,
    /// its path, `:authority` with a value of 16 bytes, and a field behind it.
    const FIELDS: &[u8] = b"\x83\x86\
        \x45\x97\x60\xa9\x24\x88\x2d\x9d\xcb\x65\x71\xaf\xa0\x66\xa9\x25\xa8\x75\x10\xac\x6e\x48\xd3\x6a\x3f\
        \x41\x90\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8\x6e\x09\x97\x5f\x7f\
        \x5f\x8b\x1d\x75\xd0\x62\x0d\x26\x3d\x4c\x4d\x65\x64";
    /// Where the URL in it begins to differ from a name.
    const DIFFERENCE: usize = 32;
    const SETTINGS: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\x01\0\0";

    /// A connection with a request of these fields after its settings.
    fn connection(flags: u8, fields: &[u8]) -> Vec<u8> {
        let length = u8::try_from(fields.len()).unwrap();
        [PREFACE, SETTINGS, &[0, 0, length, HEADERS, flags, 0, 0, 0, 1], fields].concat()
    }

    /// What is read when a client sends these bytes, so many at a time.
    async fn read(sent: &[u8], at_a_time: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(at_a_time);
        let mut found = Vec::new();
        let mut server = Connection::new(server);
        let send = async {
            client.write_all(sent).await.unwrap();
            drop(client);
        };
        tokio::join!(send, async {
            server.greeted().await.unwrap();
            server.read_to_end(&mut found).await.unwrap()
        });
        found
    }

    #[tokio::test]
    async fn a_url_becomes_a_name_in_the_first_request_alone() {
        let first = connection(4, FIELDS);
        let mut renamed = first.clone();
        let at = first.len() - FIELDS.len() + DIFFERENCE;
        renamed[at..at + 2].copy_from_slice(b"\xea\xcb");
        for at_a_time in [1, 7, 100, 4096] {
            let sent = [&first[..], &first[PREFACE.len()..]].concat();
            let wanted = [&renamed[..], &first[PREFACE.len()..]].concat();
            assert_eq!(read(&sent, at_a_time).await, wanted, "{at_a_time} bytes at a time");
        }
    }

    #[tokio::test]
    async fn a_url_that_is_written_out_becomes_a_name() {
        // A path, then a field whose name is written out, then the one that matters.
        let fields = |name: &str| format!("\x04\x02/a\x00\x01x\x01y\x01\x0a{name}").into_bytes();
        let read = read(&connection(4, &fields("http://a:1")), 4096).await;
        assert_eq!(read, connection(4, &fields("httpB--a:1")));
    }

    #[tokio::test]
    async fn everything_else_passes_as_it_is() {
        let long = [PREFACE, &[0xff, 0xff, 0xff, HEADERS, 4, 0, 0, 0, 1], &[7; 3 * BEGINNING_MAX]].concat();
        let cases: &[&[u8]] = &[
            b"",
            b"PRI * ",
            b"GET /health HTTP/1.1\r\n\r\n",
            b"POST /v3/kv/range HTTP/1.1\r\n\r\n{\"key\":\"\"}",
            // A name, a value that ends too soon, fields that end too soon, a length of several bytes.
            &connection(4, b"\x41\x0bhttp.a:2379"),
            &connection(4, b"\x41\x04http://"),
            &connection(4, b"\x41"),
            &connection(4, b"\x45\x7f\x41\x07http://"),
            &connection(4, b"\xff\x41\x07http://"),
            &connection(4 | PADDED_OR_PRIORITY, FIELDS),
            &connection(4, FIELDS)[..60],
            &long,
        ];
        for sent in cases {
            for at_a_time in [1, 4096] {
                assert_eq!(&read(sent, at_a_time).await, sent);
            }
        }
    }
}
