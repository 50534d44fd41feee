//! Fragments: frames whose bodies, joined, are further frames. A large frame is sent in them, so that heartbeats can pass it.

use super::frame::{FrameError, Link, decode_frame, encode_frame};
use super::hello::OLDEST_VERSION;
use bytes::{Bytes, BytesMut};

/// The longest body of a fragment.
pub const FRAGMENT_BYTES: usize = 256 * 1024;

/// Its tag, which no message has.
const KIND: u8 = 31;
const KIND_OFFSET: usize = 3;

/// Appends a fragment with the first bytes of `frames`, and returns how many it holds.
pub fn encode_fragment(out: &mut Vec<u8>, frames: &[u8], link: Link) -> usize {
    let part = &frames[..frames.len().min(FRAGMENT_BYTES)];
    let encoded = encode_frame(out, OLDEST_VERSION, KIND, link, |body| body.extend_from_slice(part));
    encoded.expect("a fragment is far below the limit of a frame");
    part.len()
}

/// Whether `buffer` begins with a fragment.
#[must_use]
pub fn starts_with_fragment(buffer: &[u8]) -> bool {
    buffer.get(KIND_OFFSET) == Some(&KIND)
}

/// Takes the fragment with which `buffer` begins, and returns its body; `None` when more bytes are needed.
///
/// # Errors
/// The link has lost its framing and must be closed.
pub fn decode_fragment(buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    Ok(decode_frame(buffer, OLDEST_VERSION..=OLDEST_VERSION, FRAGMENT_BYTES)?.map(|frame| frame.body))
}
