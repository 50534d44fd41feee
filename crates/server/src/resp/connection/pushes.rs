//! The memory of push messages in a connection's output. One message may go to thousands of subscribers, so each encodes only
//! a little at a time, and a large payload is written from the shared message instead of being copied.

use super::{Channel, Connection};
use bytes::Bytes;
use command::Reply;
use protocol::resp::encode;

/// With this many unwritten bytes, no push is encoded. A larger payload is not copied.
const PUSH_OUTPUT_BYTES: usize = 32 * 1024;
const EMPTY_BULK: &[u8] = b"$0\r\n\r\n";

/// The unwritten rest of a payload that belongs at `position` of the output. Positions do not count it.
pub(super) struct Payload {
    position: u64,
    rest: Bytes,
}

impl Connection {
    pub(super) fn has_room_for_push(&self) -> bool {
        self.payload.is_none() && self.output.len() - self.written < PUSH_OUTPUT_BYTES
    }

    /// The part of the output that counts as pushes rather than as replies.
    pub(super) fn push_output_bytes(&self) -> usize {
        if self.gets_pushes { self.output.len().min(2 * PUSH_OUTPUT_BYTES + self.written) } else { 0 }
    }

    pub(super) fn encode_push(&mut self, message: &Reply) {
        if !std::mem::replace(&mut self.gets_pushes, true)
            && let Channel::Socket(stream) = &self.stream
        {
            stream.limit_unsent();
        }
        if let Reply::Push(items) = message
            && let [head @ .., Reply::Bulk(payload)] = &items[..]
            && payload.len() > PUSH_OUTPUT_BYTES
            && self.payload.is_none()
        {
            let outline = Reply::Push(head.iter().cloned().chain([Reply::Bulk(Bytes::new())]).collect());
            encode(&outline, self.version(), &mut self.output);
            debug_assert!(self.output.ends_with(EMPTY_BULK), "the payload is the last item");
            self.output.truncate(self.output.len() - EMPTY_BULK.len());
            self.output.extend_from_slice(format!("${}\r\n", payload.len()).as_bytes());
            self.payload = Some(Box::new(Payload { position: self.output_end(), rest: payload.clone() }));
            self.mailbox.set_sending(payload.len());
            // The line end keeps the output from being empty until the payload is written.
            self.output.extend_from_slice(b"\r\n");
        } else {
            encode(message, self.version(), &mut self.output);
        }
    }

    /// Writes the output up to the payload, and the payload. Returns whether the output behind it may follow.
    #[cold]
    pub(super) fn write_payload(&mut self) -> std::io::Result<bool> {
        let Some(mut payload) = self.payload.take() else { return Ok(true) };
        let (start, end) = (self.written + (payload.position - self.position) as usize, self.writable_end());
        self.write_until(start.min(end))?;
        if self.written == start && start < end {
            let written = self.stream.write_available(&payload.rest)?;
            self.sent += written as u64;
            payload.rest = payload.rest.slice(written..);
        }
        if payload.rest.is_empty() {
            self.mailbox.set_sending(0);
        } else {
            self.payload = Some(payload);
        }
        Ok(self.payload.is_none())
    }
}
