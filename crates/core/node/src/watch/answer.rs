//! A response to a watcher. The responses to all watchers of a key differ only in the watch ID, so their events are encoded once.

use bytes::{BufMut, Bytes};
use etcd::etcdserverpb::WatchResponse;
use prost::{EncodeError, Message as _};
use smallvec::SmallVec;

/// Events, each encoded as a `WatchResponse` with nothing else. In protobuf, messages that follow each other are read as one.
pub(super) type Events = SmallVec<[Bytes; 1]>;

/// A `WatchResponse` whose events are encoded already.
#[derive(Debug, PartialEq)]
pub struct Answer {
    /// The response without its events.
    pub head: WatchResponse,
    pub(super) events: Events,
    /// Set if the watcher wants previous values and some were left out, because their revision replaced too much.
    pub omitted: Option<Omitted>,
}

/// How an answer is sent once its missing previous values have been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omitted {
    /// As one message.
    Whole,
    /// In fragments, which the watcher accepts.
    Fragments,
}

impl Answer {
    /// Bytes that [`encode`](Answer::encode) writes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        self.head.encoded_len() + self.events.iter().map(Bytes::len).sum::<usize>()
    }

    /// Writes the message.
    ///
    /// # Errors
    /// When `out` cannot grow, and is too small for the head.
    pub fn encode(&self, out: &mut impl BufMut) -> Result<(), EncodeError> {
        self.head.encode(out)?;
        self.events.iter().for_each(|event| out.put_slice(event));
        Ok(())
    }

    /// The message, with its events decoded.
    #[must_use]
    pub fn whole(&self) -> WatchResponse {
        let mut whole = self.head.clone();
        for event in &self.events {
            whole.merge(event.clone()).expect("it was encoded here");
        }
        whole
    }
}

impl From<WatchResponse> for Answer {
    /// An answer without events.
    fn from(head: WatchResponse) -> Answer {
        debug_assert!(head.events.is_empty(), "events are shared");
        Answer { head, events: Events::new(), omitted: None }
    }
}
