//! Rewrites the HTTP/2 frames that Go's server accepts from real clients and the h2 library does not.
//!
//! | from the client | h2 | here |
//! |---|---|---|
//! | an `:authority` that is no host and port: a URL (etcd's Go client 3.4), `#initially=[…]` (3.5.0), a list of addresses (grpcio) | resets the stream | replaced by as many letters |
//! | an empty `:authority` | resets the stream | removed |
//! | more than 100 empty DATA frames in a connection's life | ends the connection | removed |
//!
//! The replacement has the same length, so that the client's HPACK table and h2's stay in step, and later requests that refer to the
//! entry need no rewriting. Everything else passes in the reader's own buffer. Malformed frames are left for h2 to refuse.

use axum::http::uri::Authority;
use httlib_huffman::DecoderSpeed;
use std::borrow::Cow;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What an HTTP/2 connection begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Before each frame: its length in three bytes, its type, flags in a byte, its stream.
const HEAD_BYTES: usize = 9;
/// The largest frame that h2 accepts.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
/// Flags. The last two put one and five bytes before a frame's fields.
const END_STREAM: u8 = 0x01;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table (RFC 7541, appendix A).
const AUTHORITY: usize = 1;
/// In the first byte of a string: it is Huffman-coded.
const HUFFMAN: u8 = 0x80;

/// A client's connection.
pub struct Connection<S> {
    stream: S,
    position: Position,
    /// Received, but not enough to decide on: part of a frame's head or of a HEADERS frame.
    held: Vec<u8>,
    /// Decided on, and not yet read.
    ready: Vec<u8>,
}

/// What the next byte belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Preface,
    /// A frame starts after this many bytes.
    Frame(usize),
    /// HTTP/1, or the end of the stream.
    Other,
}

/// What to do with the next bytes.
enum Step {
    Pass(usize),
    Replace(usize, Vec<u8>),
    NeedMore,
}

impl Position {
    /// Looks at the start of `bytes`, and moves on if it passes. After a replacement, the next frame starts as it did before.
    fn step(&mut self, bytes: &[u8]) -> Step {
        let (passed, next) = match *self {
            _ if bytes.is_empty() => return Step::NeedMore,
            Position::Preface if bytes.starts_with(PREFACE) => (PREFACE.len(), Position::Frame(0)),
            Position::Preface if PREFACE.starts_with(bytes) => return Step::NeedMore,
            Position::Preface | Position::Other => (bytes.len(), Position::Other),
            Position::Frame(0) => {
                let Some(&[a, b, c, kind, flags, ..]) = bytes.first_chunk::<HEAD_BYTES>() else {
                    return Step::NeedMore;
                };
                let length = u32::from_be_bytes([0, a, b, c]) as usize;
                if kind == DATA && length == 0 && flags & (END_STREAM | PADDED) == 0 {
                    return Step::Replace(HEAD_BYTES, Vec::new());
                }
                if kind == HEADERS && length <= FRAME_BYTES_MAX {
                    let Some(frame) = bytes.get(..HEAD_BYTES + length) else { return Step::NeedMore };
                    if let Some(rewritten) = rewrite(frame, flags) {
                        return Step::Replace(frame.len(), rewritten);
                    }
                }
                (HEAD_BYTES, Position::Frame(length))
            }
            Position::Frame(left) => (left.min(bytes.len()), Position::Frame(left.saturating_sub(bytes.len()))),
        };
        *self = next;
        Step::Pass(passed)
    }
}

/// A HEADERS frame with an acceptable `:authority`, if it needs one. It is never longer than the original.
fn rewrite(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let start = HEAD_BYTES + usize::from(flags & PADDED != 0) + if flags & PRIORITY != 0 { 5 } else { 0 };
    let (place, replacement) = Fields { frame, at: start }.authority_edit()?;
    let mut frame = [&frame[..place.start], &replacement, &frame[place.end..]].concat();
    let length = (frame.len() - HEAD_BYTES) as u32;
    frame[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some(frame)
}

/// Reads HPACK without its dynamic table.
struct Fields<'a> {
    frame: &'a [u8],
    at: usize,
}

/// A string as it is encoded.
struct Literal<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Fields<'a> {
    /// Which bytes to replace, and by what.
    fn authority_edit(mut self) -> Option<(Range<usize>, Vec<u8>)> {
        loop {
            let (start, first) = (self.at, *self.frame.get(self.at)?);
            // An indexed field, a literal that enters the table, a change of the table's size, or another literal.
            let (index, enters_table) = match first {
                0x80.. if self.integer(7)? == AUTHORITY => return Some((start..self.at, Vec::new())),
                0x80.. => continue,
                0x40.. => (self.integer(6)?, true),
                0x20.. => {
                    self.integer(5)?;
                    continue;
                }
                _ => (self.integer(4)?, false),
            };
            let mut is_authority = index == AUTHORITY;
            if index == 0 {
                let name = self.literal()?.decoded()?;
                // Pseudo-headers come first.
                name.starts_with(b":").then_some(())?;
                is_authority = *name == *b":authority";
            }
            let (value_start, value) = (self.at, self.literal()?);
            if is_authority {
                return match &*value.decoded()? {
                    name if Authority::try_from(name).is_ok() => None,
                    b"" => (!enters_table).then(|| (start..self.at, Vec::new())),
                    name => Some((value_start..self.at, letters(name.len(), value.is_huffman)?)),
                };
            }
        }
    }

    /// An integer that starts in the low `bits` of a byte (RFC 7541, section 5.1).
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let mask = (1 << bits) - 1;
        let mut value = self.byte()? & mask;
        if value < mask {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.frame.get(self.at - 1).copied().map(usize::from)
    }

    fn literal(&mut self) -> Option<Literal<'a>> {
        let is_huffman = self.frame.get(self.at)? & HUFFMAN != 0;
        let length = self.integer(7)?;
        self.at += length;
        Some(Literal { bytes: self.frame.get(self.at - length..self.at)?, is_huffman })
    }
}

impl<'a> Literal<'a> {
    fn decoded(&self) -> Option<Cow<'a, [u8]>> {
        if !self.is_huffman {
            return Some(Cow::Borrowed(self.bytes));
        }
        let mut decoded = Vec::new();
        httlib_huffman::decode(self.bytes, &mut decoded, DecoderSpeed::OneBit).ok()?;
        Some(Cow::Owned(decoded))
    }
}

/// An encoded string of `count` letters. No character has a shorter Huffman code than `a`.
fn letters(count: usize, is_huffman: bool) -> Option<Vec<u8>> {
    let mut text = vec![b'a'; count];
    if is_huffman {
        httlib_huffman::encode(&std::mem::take(&mut text), &mut text).ok()?;
    }
    let mut encoded = vec![if is_huffman { HUFFMAN } else { 0 } | text.len().min(0x7f) as u8];
    if let Some(rest) = text.len().checked_sub(0x7f) {
        prost::encoding::encode_varint(rest as u64, &mut encoded);
    }
    encoded.extend(text);
    Some(encoded)
}

impl<S> Connection<S> {
    /// Wraps a stream from which nothing has been read.
    pub fn new(stream: S) -> Self {
        Connection { stream, position: Position::Preface, held: Vec::new(), ready: Vec::new() }
    }

    /// Moves what can be decided on from `held` and `received` to `ready`. Nothing received means that the stream has ended.
    fn hold(&mut self, received: &[u8]) {
        if received.is_empty() {
            self.position = Position::Other;
        }
        self.held.extend_from_slice(received);
        let mut rest = &self.held[..];
        loop {
            let taken = match self.position.step(rest) {
                Step::Pass(bytes) => {
                    self.ready.extend_from_slice(&rest[..bytes]);
                    bytes
                }
                Step::Replace(bytes, replacement) => {
                    self.ready.extend(replacement);
                    bytes
                }
                Step::NeedMore => break,
            };
            rest = &rest[taken..];
        }
        self.held = rest.to_vec();
    }
}

impl<S: AsyncRead + Unpin> Connection<S> {
    /// Completes once the bytes received show the client's HTTP version. They remain to be read.
    pub async fn greeted(&mut self) -> io::Result<()> {
        while self.position == Position::Preface {
            let mut space = [0; PREFACE.len()];
            let mut received = ReadBuf::new(&mut space);
            poll_fn(|cx| Pin::new(&mut self.stream).poll_read(cx, &mut received)).await?;
            self.hold(received.filled());
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), buffer.filled().len());
        while this.ready.is_empty() && buffer.remaining() > 0 {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
            let (received, mut passed) = (&buffer.filled()[start..], 0);
            while this.held.is_empty()
                && let Step::Pass(bytes) = this.position.step(&received[passed..])
            {
                passed += bytes;
            }
            let has_ended = received.is_empty();
            if has_ended || passed < received.len() {
                this.hold(&received[passed..]);
            }
            buffer.set_filled(start + passed);
            if has_ended || passed > 0 {
                break;
            }
        }
        let given = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready[..given]);
        this.ready = this.ready.split_off(given);
        Poll::Ready(Ok(()))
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

    const SETTINGS: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\x01\0\0";
    /// `:method: POST`, `:scheme: http` and `:path: /a`.
    const START: &[u8] = b"\x83\x86\x04\x02/a";
    const END_HEADERS: u8 = 4;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    fn string(text: &str, is_huffman: bool) -> Vec<u8> {
        let mut bytes = text.as_bytes().to_vec();
        if is_huffman {
            httlib_huffman::encode(&std::mem::take(&mut bytes), &mut bytes).unwrap();
        }
        let mut head = vec![u8::from(is_huffman) << 7 | bytes.len().min(127) as u8];
        bytes.len().checked_sub(127).into_iter().for_each(|n| prost::encoding::encode_varint(n as u64, &mut head));
        [head, bytes].concat()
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

    /// The authorities that h2 finds in the requests of these frames.
    async fn authorities(frames: &[Vec<u8>], at_a_time: usize) -> Vec<String> {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        client.write_all(&read(&[PREFACE, SETTINGS, &frames.concat()].concat(), at_a_time).await).await.unwrap();

        let (mut server, mut found) = (h2::server::handshake(server).await.unwrap(), Vec::new());
        for _ in frames {
            let accepted = tokio::time::timeout(std::time::Duration::from_secs(30), server.accept()).await;
            let (request, _) = accepted.expect("h2 has reset a stream").unwrap().unwrap();
            found.push(request.uri().authority().map_or_else(String::new, ToString::to_string));
        }
        found
    }

    #[tokio::test]
    async fn h2_accepts_every_authority() {
        let many = "10.0.0.1:2379,".repeat(40);
        for name in [
            "http://127.0.0.1:2379",
            "#initially=[127.0.0.1:2379]",
            "127.0.0.1:2379,127.0.0.1:2380",
            "[::1]:1,[::1]:2",
            &many,
        ] {
            for (is_huffman, at_a_time) in [(false, 1), (true, 7), (true, 4096)] {
                let (value, key) = (string(name, is_huffman), string(":authority", is_huffman));
                let frames = [
                    frame(HEADERS, END_HEADERS, 1, &[START, b"\x41", &value].concat()),
                    // The entry that the first request added to the table.
                    frame(HEADERS, END_HEADERS, 3, &[START, b"\xbe"].concat()),
                    frame(HEADERS, END_HEADERS, 5, &[b"\x3f\xe1\x1f", START, b"\0", &key, &value].concat()),
                    frame(
                        HEADERS,
                        END_HEADERS | PADDED | PRIORITY,
                        7,
                        &[b"\x02\0\0\0\0\x10", START, b"\x11", &value, b"\0\0"].concat(),
                    ),
                    frame(HEADERS, END_HEADERS, 9, &[START, b"\x81"].concat()),
                    frame(HEADERS, END_HEADERS, 11, &[START, b"\x01", &string("host:1", is_huffman)].concat()),
                ];
                let letters = "a".repeat(name.len());
                assert_eq!(
                    authorities(&frames, at_a_time).await,
                    [&letters, &letters, &letters, &letters, "", "host:1"],
                    "{name}"
                );
            }
        }
    }

    #[tokio::test]
    async fn empty_data_is_dropped_unless_it_ends_the_stream() {
        let (data, end) = (frame(DATA, 0, 1, b"\0\0\0\0\0\0\0\0\0"), frame(DATA, END_STREAM, 1, b""));
        let sent = [PREFACE, &frame(DATA, 0, 1, b""), &data, &frame(DATA, 0, 1, b""), &end].concat();
        for at_a_time in [1, 4096] {
            assert_eq!(read(&sent, at_a_time).await, [PREFACE, &data, &end].concat());
        }
    }

    #[tokio::test]
    async fn everything_else_passes_as_it_is() {
        let connection = |fields: &[u8]| [PREFACE, SETTINGS, &frame(HEADERS, END_HEADERS, 1, fields)].concat();
        let cases: &[&[u8]] = &[
            b"",
            b"PRI * ",
            b"GET /health HTTP/1.1\r\n\r\n",
            &connection(b"\x41\x0bhttp.a:2379"),
            // Fields, a value and a frame that end too soon; an endless integer; an invalid Huffman code; an oversized frame.
            &connection(b"\x41"),
            &connection(b"\x41\x09http://"),
            &connection(b"\x41\x07http://")[..52],
            &connection(b"\x41\x7f\xff\xff\xff\xff\xff\xff"),
            &connection(b"\x41\x84\xff\xff\xff\xff"),
            &connection(&[0x81; 2 * FRAME_BYTES_MAX]),
        ];
        for sent in cases {
            for at_a_time in [1, 4096] {
                assert_eq!(&read(sent, at_a_time).await, sent);
            }
        }
    }

    #[test]
    fn random_fields_never_grow_or_panic() {
        let mut rng = stdx::Rng::new(1);
        for _ in 0..20_000 {
            let (length, skipped) = (rng.below(12), rng.below(3) as usize);
            let random = (0..length).map(|_| rng.next_u64() as u8);
            let fields: Vec<u8> = [0x41, HUFFMAN | length as u8].into_iter().skip(skipped).chain(random).collect();
            let frame = frame(HEADERS, 0, 1, &fields);
            assert!(rewrite(&frame, 0).is_none_or(|rewritten| rewritten.len() <= frame.len()), "{fields:?}");
        }
    }
}
