//! A connection's encoded output, and which part of it may be written.
//!
//! A subscription's confirmation, and the output behind it, is held until the other nodes count the subscriber. Later commands
//! run at once, so a slow node cannot delay a further subscription and make it miss messages. One barrier is in flight at a
//! time, and the next one covers all changes that were made meanwhile.
//!
//! One push may go to thousands of subscribers, so each encodes only a little at a time, and a large payload is written from
//! the shared message instead of being copied.

use super::{BUFFER_KEEP_BYTES, OUTPUT_PAUSE_BYTES};
use bytes::{Buf, Bytes};
use command::Reply;
use protocol::resp::{Version, encode};

/// With this many unwritten bytes, no push is encoded. A larger payload is not copied.
const PUSH_OUTPUT_BYTES: usize = 32 * 1024;
const EMPTY_BULK: &[u8] = b"$0\r\n\r\n";

/// Positions count bytes from the start of the connection's output, without shared payloads.
#[derive(Default)]
pub(super) struct Output {
    buffer: Vec<u8>,
    /// How much of `buffer` is written. An empty buffer means that nothing is left.
    written: usize,
    /// The position of `buffer[written]`.
    position: u64,
    hold: Option<Hold>,
    payload: Option<Box<Payload>>,
    /// The end of the latest reply that is larger than any argument.
    oversized_end: u64,
    /// Whether a push was ever encoded.
    has_had_pushes: bool,
}

#[derive(Clone, Copy)]
struct Hold {
    from: u64,
    /// Where the first confirmation starts that the barrier in flight does not cover.
    next: Option<u64>,
}

/// The unwritten rest of a shared payload that belongs at `position`.
struct Payload {
    position: u64,
    rest: Bytes,
}

impl Output {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    #[inline]
    pub(super) fn unwritten(&self) -> usize {
        self.buffer.len() - self.written
    }

    /// Unwritten bytes that the limit on unread replies ignores, since it would make the longest strings unreadable.
    #[inline]
    pub(super) fn exempt_bytes(&self) -> usize {
        self.oversized_end.saturating_sub(self.position) as usize
    }

    /// The part of the buffer's memory that counts as pushes.
    #[inline]
    pub(super) fn push_bytes(&self) -> usize {
        if self.has_had_pushes { self.buffer.len().min(2 * PUSH_OUTPUT_BYTES + self.written) } else { 0 }
    }

    /// The rest of the buffer's memory.
    #[inline]
    pub(super) fn reply_bytes(&self) -> usize {
        self.buffer.len() - self.push_bytes()
    }

    pub(super) fn has_had_pushes(&self) -> bool {
        self.has_had_pushes
    }

    #[inline]
    pub(super) fn has_capacity_for_push(&self) -> bool {
        self.payload.is_none() && self.unwritten() < PUSH_OUTPUT_BYTES
    }

    #[inline]
    pub(super) fn encode(&mut self, reply: &Reply, version: Version) {
        let before = self.buffer.len();
        encode(reply, version, &mut self.buffer);
        if self.buffer.len() - before > command::MAX_VALUE_BYTES {
            self.oversized_end = self.end();
        }
    }

    /// Encodes a push. Returns the size of its payload if that stays shared.
    pub(super) fn encode_push(&mut self, message: &Reply, version: Version) -> Option<usize> {
        self.has_had_pushes = true;
        if let Reply::Push(items) = message
            && let [head @ .., Reply::Bulk(payload)] = &items[..]
            && payload.len() > PUSH_OUTPUT_BYTES
            && self.payload.is_none()
        {
            let outline = Reply::Push(head.iter().cloned().chain([Reply::Bulk(Bytes::new())]).collect());
            encode(&outline, version, &mut self.buffer);
            debug_assert!(self.buffer.ends_with(EMPTY_BULK), "the payload is the last item");
            self.buffer.truncate(self.buffer.len() - EMPTY_BULK.len());
            self.buffer.extend_from_slice(format!("${}\r\n", payload.len()).as_bytes());
            self.payload = Some(Box::new(Payload { position: self.end(), rest: payload.clone() }));
            // The line end keeps the buffer from being empty until the payload is written.
            self.buffer.extend_from_slice(b"\r\n");
            return Some(payload.len());
        }
        encode(message, version, &mut self.buffer);
        None
    }

    /// Holds all that is encoded from now on. Returns whether a barrier has to start.
    pub(super) fn hold(&mut self) -> bool {
        let (end, is_first) = (self.end(), self.hold.is_none());
        self.hold = Some(match self.hold {
            Some(hold) => Hold { next: hold.next.or(Some(end)), ..hold },
            None => Hold { from: end, next: None },
        });
        is_first
    }

    /// Releases what the completed barrier covers. Returns whether another barrier has to start.
    pub(super) fn release(&mut self) -> bool {
        self.hold = self.hold.and_then(|hold| hold.next).map(|from| Hold { from, next: None });
        self.hold.is_some()
    }

    /// The next bytes that may be written.
    #[inline]
    pub(super) fn writable(&self) -> &[u8] {
        let mut end = self.hold.map_or(self.end(), |hold| hold.from);
        match &self.payload {
            Some(payload) if payload.position == self.position && self.position < end => return &payload.rest,
            Some(payload) => end = end.min(payload.position),
            None => {}
        }
        &self.buffer[self.written..self.written + (end - self.position) as usize]
    }

    /// So many of the writable bytes were written. Returns whether they ended a shared payload.
    #[inline]
    pub(super) fn advance(&mut self, bytes: usize) -> bool {
        if let Some(payload) = self.payload.as_mut().filter(|payload| payload.position == self.position) {
            payload.rest.advance(bytes);
            return self.payload.take_if(|payload| payload.rest.is_empty()).is_some();
        }
        self.written += bytes;
        self.position += bytes as u64;
        if self.written == self.buffer.len() {
            self.buffer.clear();
            self.written = 0;
            if self.buffer.capacity() > BUFFER_KEEP_BYTES {
                self.buffer = Vec::new();
            }
        } else if self.written > OUTPUT_PAUSE_BYTES.max(self.buffer.len() / 2) {
            self.buffer = self.buffer.split_off(self.written);
            self.written = 0;
        }
        false
    }

    /// The position behind the encoded output.
    #[inline]
    fn end(&self) -> u64 {
        self.position + self.unwritten() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes all that may be written, in pieces of at most `piece` bytes.
    fn drain(output: &mut Output, piece: usize) -> Vec<u8> {
        let mut written = Vec::new();
        while let next @ 1.. = output.writable().len().min(piece) {
            written.extend_from_slice(&output.writable()[..next]);
            output.advance(next);
        }
        written
    }

    #[test]
    fn each_barrier_releases_only_what_was_held_before_it_began() {
        let mut output = Output::default();
        output.encode(&Reply::Integer(0), Version::V2);
        let starts_barrier = [1, 2, 3].map(|number| {
            let starts = output.hold();
            output.encode(&Reply::Integer(number), Version::V2);
            starts
        });
        assert_eq!(starts_barrier, [true, false, false]);
        assert_eq!(drain(&mut output, 3), b":0\r\n");
        assert!(output.release());
        assert_eq!(drain(&mut output, 3), b":1\r\n");
        assert!(!output.release());
        assert_eq!(drain(&mut output, 3), b":2\r\n:3\r\n");
        assert!(output.is_empty());
    }

    #[test]
    fn a_shared_payload_is_written_in_its_place_and_not_while_it_is_held() {
        let payload = Bytes::from(vec![b'x'; 10 * PUSH_OUTPUT_BYTES]);
        let push = Reply::Push(vec![Reply::Bulk("message".into()), Reply::Bulk(payload.clone())]);
        let mut expected = Vec::new();
        [&push, &push, &Reply::OK].into_iter().for_each(|reply| encode(reply, Version::V3, &mut expected));
        for piece in [1, 1_000, usize::MAX] {
            let mut output = Output::default();
            output.hold();
            assert_eq!(output.encode_push(&push, Version::V3), Some(payload.len()));
            assert!(output.unwritten() < 100 && !output.has_capacity_for_push());
            assert_eq!(output.encode_push(&push, Version::V3), None);
            output.encode(&Reply::OK, Version::V3);
            assert_eq!(drain(&mut output, piece), b"");
            output.release();
            assert!(drain(&mut output, piece) == expected && output.is_empty());
        }
    }
}
