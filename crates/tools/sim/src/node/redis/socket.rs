//! The client's end of a Redis connection: it encodes commands, decodes replies, and cuts both streams at random bytes.

use bytes::{Bytes, BytesMut};
use command::Reply;
use protocol::resp::{ReplyDecoder, encode_request};
use redis_connection::READ_BYTES;
use stdx::Rng;
use workload::Messages;

/// One read or write in so many is cut short.
const CUT_ONE_IN: u64 = 4;
/// The client closes its sending half behind one request in so many.
const HALF_CLOSE_ONE_IN: u64 = 8;

/// The bytes between a client and its node.
pub struct Socket {
    /// A stream of its own, so that cuts and half-closes change no other choice of the history.
    rng: Rng,
    unread: Bytes,
    /// Whether the stream ends behind `unread`.
    is_half_closed: bool,
    undecoded: BytesMut,
    decoder: ReplyDecoder,
    /// The replies that the world has not taken.
    pub replies: Vec<Reply>,
    /// The commands whose replies have not arrived.
    pub unanswered: usize,
}

impl Socket {
    /// An open socket, whose choices follow from `seed`.
    pub fn new(seed: u64) -> Socket {
        Socket {
            rng: Rng::new(seed),
            unread: Bytes::new(),
            is_half_closed: false,
            undecoded: BytesMut::new(),
            decoder: ReplyDecoder::new(),
            replies: Vec::new(),
            unanswered: 0,
        }
    }

    /// The client sends a request, and perhaps closes its sending half.
    pub fn send(&mut self, commands: &[Vec<Bytes>]) {
        let mut bytes = self.unread.to_vec();
        commands.iter().for_each(|words| encode_request(words, &mut bytes));
        self.unread = bytes.into();
        self.unanswered += commands.len();
        // The workload `messages` may send the rest of its request later.
        let is_complete = !commands.iter().flatten().any(|word| Messages::owns(word));
        self.is_half_closed = self.rng.one_in(HALF_CLOSE_ONE_IN) && is_complete;
    }

    /// Whether the client has sent bytes that the node has not read.
    pub fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// The node reads some bytes; `None` if there are none.
    pub fn read(&mut self) -> Option<Bytes> {
        let available = self.unread.len().min(READ_BYTES);
        (available > 0).then(|| {
            let taken = self.cut(available);
            self.unread.split_to(taken)
        })
    }

    /// Whether the client has closed its sending half. Only the first call says so.
    pub fn take_half_close(&mut self) -> bool {
        std::mem::take(&mut self.is_half_closed)
    }

    /// The node writes. Returns how many of the bytes the socket has taken.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        let taken = self.cut(bytes.len());
        self.undecoded.extend_from_slice(&bytes[..taken]);
        while let Some(reply) = self.decoder.decode(&mut self.undecoded).expect("a connection writes only RESP") {
            self.unanswered = self.unanswered.checked_sub(1).expect("every reply has a command");
            self.replies.push(reply);
        }
        taken
    }

    /// How many of `bytes` pass at once: at least one.
    fn cut(&mut self, bytes: usize) -> usize {
        if self.rng.one_in(CUT_ONE_IN) { 1 + self.rng.below(bytes as u64) as usize } else { bytes }
    }
}
