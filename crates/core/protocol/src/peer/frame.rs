//! The envelope of a message: header, checksum, compression.

use super::hello::{OLDEST_VERSION, PROTOCOL_VERSION};
use bytes::{Buf, Bytes, BytesMut};
use command::{MAX_REQUEST_BYTES, MAX_STRING_BYTES};
use std::ops::RangeInclusive;
use stdx::codec::DecodeError;
use stdx::crc::crc32c;

/// Longest body, plain or compressed, in bytes: a reply with the longest string, plus the fields around it.
pub const MAX_BODY_BYTES: usize = MAX_STRING_BYTES + SLACK_BYTES;

/// Longest body that a release without cluster version 15 accepts: the largest request of a client.
pub const OLD_MAX_BODY_BYTES: usize = MAX_REQUEST_BYTES + SLACK_BYTES;

/// Space for the fields around a request: argument lengths, session, shard.
const SLACK_BYTES: usize = 8 * 1024 * 1024;

/// Bodies up to this many bytes are never compressed, even on a slow link. That covers most messages of an idle cluster.
const COMPRESS_ABOVE_BYTES: usize = 4 * 1024;

/// For a much longer body, this many bytes are compressed as a trial. Compressed or random values cost several times as much to compress
/// as to send.
const SAMPLE_BYTES: usize = 8 * 1024;

/// Bytes before the body.
pub(super) const HEADER_BYTES: usize = 16;

/// Bytes of the header that the checksum covers.
const CHECKED_HEADER_BYTES: usize = 12;

/// The first bytes of every frame; the first is no ASCII, so that a text protocol is told apart at once.
const MAGIC: [u8; 2] = [0x9e, 0x50];

const FLAG_COMPRESSED: u8 = 1;

/// LZ4 cannot expand a block by more than this factor, so a larger declared size is invalid.
const MAX_EXPANSION: usize = 255;

const _: () = assert!(MAX_BODY_BYTES <= u32::MAX as usize / 2, "lengths are 32 bits");

/// Errors in a peer's bytes. After any of these the link has lost its framing and must be closed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// The peer is not a Polder node.
    #[error("the sender is not a Polder node")]
    Garbage,
    /// The peer supports none of this node's protocol versions.
    #[error(
        "the peer speaks versions {theirs_min} to {theirs_max} of the protocol between nodes, this node {ours_min} to {ours_max}"
    )]
    OtherVersion {
        /// Its lowest.
        theirs_min: u8,
        /// Its highest.
        theirs_max: u8,
        /// Our lowest.
        ours_min: u8,
        /// Our highest.
        ours_max: u8,
    },
    /// The peer belongs to another cluster.
    #[error("the peer belongs to cluster {theirs:?}, this node to {ours:?}")]
    OtherCluster {
        /// Its cluster.
        theirs: String,
        /// Ours.
        ours: String,
    },
    /// A message came before its Hello, or a Hello after the first.
    #[error("unexpected frame of kind {0}")]
    UnexpectedKind(u8),
    /// The body is longer than its limit.
    #[error("a frame of {0} bytes exceeds the limit")]
    TooLarge(usize),
    /// The bytes were damaged on the way.
    #[error("checksum of a frame does not match")]
    Checksum,
    /// The compressed body does not yield its declared size.
    #[error("compressed body is damaged")]
    Compression,
    /// The body does not decode as its kind.
    #[error("malformed message of kind {kind}: {error}")]
    Malformed {
        /// The kind.
        kind: u8,
        /// The decoding error.
        error: DecodeError,
    },
}

/// Whether a link keeps up with its traffic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Link {
    /// It sends bytes faster than they could be compressed, so they are sent uncompressed.
    Fast,
    /// It has a backlog, so large bodies are compressed.
    Slow,
}

/// A frame with a valid checksum.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) version: u8,
    pub(super) kind: u8,
    pub(super) body: Bytes,
}

/// Appends a frame whose body `write` appends.
///
/// # Errors
/// `TooLarge`; `out` is then as before.
pub(super) fn encode_frame(
    out: &mut Vec<u8>,
    version: u8,
    kind: u8,
    link: Link,
    write: impl FnOnce(&mut Vec<u8>),
) -> Result<(), FrameError> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    let body = start + HEADER_BYTES;
    write(out);
    let plain = out.len() - body;
    if plain > MAX_BODY_BYTES {
        out.truncate(start);
        return Err(FrameError::TooLarge(plain));
    }
    let is_compressed = link == Link::Slow && plain > COMPRESS_ABOVE_BYTES && compress(out, body);
    let flags = if is_compressed { FLAG_COMPRESSED } else { 0 };
    let [l0, l1, l2, l3] = ((out.len() - body) as u32).to_le_bytes();
    let checked = [MAGIC[0], MAGIC[1], version, kind, flags, 0, 0, 0, l0, l1, l2, l3];
    let frame = &mut out[start..];
    let sum = checksum(&checked, frame);
    frame[..CHECKED_HEADER_BYTES].copy_from_slice(&checked);
    frame[CHECKED_HEADER_BYTES..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
    Ok(())
}

/// The checksum of `checked` and the frame's body. It overwrites the frame's header, so that one pass covers both: for a small
/// frame, starting a pass costs more than its bytes.
#[inline]
fn checksum(checked: &[u8; CHECKED_HEADER_BYTES], frame: &mut [u8]) -> u32 {
    let covered = &mut frame[HEADER_BYTES - CHECKED_HEADER_BYTES..];
    covered[..CHECKED_HEADER_BYTES].copy_from_slice(checked);
    crc32c(covered)
}

/// Replaces the body at `body` by its compressed form if that is worth it.
fn compress(out: &mut Vec<u8>, body: usize) -> bool {
    let plain = out.len() - body;
    if plain > 4 * SAMPLE_BYTES && packed(&out[body..body + SAMPLE_BYTES]).is_none() {
        return false;
    }
    let Some(packed) = packed(&out[body..]) else { return false };
    out.truncate(body);
    out.extend_from_slice(&(plain as u32).to_le_bytes());
    out.extend_from_slice(&packed);
    true
}

/// The compressed form, if it saves at least an eighth.
fn packed(plain: &[u8]) -> Option<Vec<u8>> {
    let mut packed = vec![0; lz4_flex::block::get_maximum_output_size(plain.len())];
    let size = lz4_flex::block::compress_into(plain, &mut packed).ok()?;
    packed.truncate(size);
    (size + 4 <= plain.len() - plain.len() / 8).then_some(packed)
}

/// The next frame of `buffer`, whose bytes are taken out; `None` when more bytes are needed.
///
/// # Errors
/// The bytes are not a frame, have a version outside `versions`, are damaged, or are longer than `limit`.
#[inline]
pub(super) fn decode_frame(
    buffer: &mut BytesMut,
    versions: RangeInclusive<u8>,
    limit: usize,
) -> Result<Option<Frame>, FrameError> {
    check_frame(buffer, versions, limit)?.map(|header| header.take_frame(buffer, limit)).transpose()
}

/// The same, but it leaves the frame in `buffer`, where its header's bytes may have changed.
#[inline(always)]
pub(super) fn check_frame(
    buffer: &mut BytesMut,
    versions: RangeInclusive<u8>,
    limit: usize,
) -> Result<Option<Header>, FrameError> {
    let Some(&header) = buffer.first_chunk::<HEADER_BYTES>() else {
        let may_be_frame = buffer.iter().zip(MAGIC).all(|(byte, expected)| *byte == expected);
        return if may_be_frame { Ok(None) } else { Err(FrameError::Garbage) };
    };
    let [m0, m1, version, kind, flags, reserved @ .., l0, l1, l2, l3, c0, c1, c2, c3] = header;
    if [m0, m1] != MAGIC {
        return Err(FrameError::Garbage);
    }
    if !versions.contains(&version) {
        return Err(FrameError::OtherVersion {
            theirs_min: version,
            theirs_max: version,
            ours_min: *versions.start(),
            ours_max: *versions.end(),
        });
    }
    if flags & !FLAG_COMPRESSED != 0 || reserved != [0; 3] {
        return Err(FrameError::Garbage);
    }
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if length > limit {
        return Err(FrameError::TooLarge(length));
    }
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    let [checked @ .., _, _, _, _] = header;
    if checksum(&checked, &mut buffer[..HEADER_BYTES + length]) != u32::from_le_bytes([c0, c1, c2, c3]) {
        buffer[..HEADER_BYTES].copy_from_slice(&header);
        return Err(FrameError::Checksum);
    }
    Ok(Some(Header { version, kind, is_compressed: flags & FLAG_COMPRESSED != 0, length }))
}

/// The header of the checked frame with which a buffer begins.
pub(super) struct Header {
    version: u8,
    pub(super) kind: u8,
    is_compressed: bool,
    length: usize,
}

impl Header {
    /// Takes the frame out of `buffer`.
    #[inline(always)]
    pub(super) fn take_frame(self, buffer: &mut BytesMut, limit: usize) -> Result<Frame, FrameError> {
        let mut body = buffer.split_to(HEADER_BYTES + self.length).freeze();
        body.advance(HEADER_BYTES);
        let body = if self.is_compressed { decompress(&body, limit)? } else { body };
        Ok(Frame { version: self.version, kind: self.kind, body })
    }

    /// Decodes an uncompressed body in place. The frame stays in `buffer` if `decode` declines it.
    #[inline(always)]
    pub(super) fn take_with<T>(&self, buffer: &mut BytesMut, decode: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
        let end = HEADER_BYTES + self.length;
        let decoded = decode(buffer.get(HEADER_BYTES..end).filter(|_| !self.is_compressed)?)?;
        // Unlike `advance`, `clear` keeps the whole capacity for the next read.
        if buffer.len() == end {
            buffer.clear()
        } else {
            buffer.advance(end)
        }
        Some(decoded)
    }
}

fn decompress(body: &[u8], limit: usize) -> Result<Bytes, FrameError> {
    let Some((size, packed)) = body.split_first_chunk::<4>() else { return Err(FrameError::Compression) };
    let size = u32::from_le_bytes(*size) as usize;
    if size > limit {
        return Err(FrameError::TooLarge(size));
    }
    if size > packed.len().saturating_mul(MAX_EXPANSION) {
        return Err(FrameError::Compression);
    }
    let mut plain = vec![0; size];
    match lz4_flex::block::decompress_into(packed, &mut plain) {
        Ok(written) if written == size => Ok(Bytes::from(plain)),
        _ => Err(FrameError::Compression),
    }
}

/// The bytes that the frame in `buffer` still lacks; 0 when unknown. The length is only the peer's claim, so reserve buffer space for it
/// in bounded steps.
#[must_use]
pub fn bytes_wanted(buffer: &BytesMut) -> usize {
    let Some([_, _, _, _, _, _, _, _, a, b, c, d, ..]) = buffer.first_chunk::<HEADER_BYTES>() else { return 0 };
    let length = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
    (HEADER_BYTES + length.min(MAX_BODY_BYTES)).saturating_sub(buffer.len())
}

/// The versions that this build can speak, for an error.
pub(super) fn other_version(theirs_min: u8, theirs_max: u8) -> FrameError {
    FrameError::OtherVersion { theirs_min, theirs_max, ours_min: OLDEST_VERSION, ours_max: PROTOCOL_VERSION }
}
