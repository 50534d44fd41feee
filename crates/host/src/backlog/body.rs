//! Counts an HTTP response in its connection's backlog.

use super::{Backlog, Charge, Kind};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A smaller reply takes less than the state of its request, and is not worth an allocation.
const REPLY_BYTES_MIN: usize = 1024;

/// A body whose chunks are charged until they are written.
pub struct Charged<B> {
    body: B,
    backlog: Arc<Backlog>,
    kind: Kind,
}

struct Chunk {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B> Charged<B> {
    /// Counts the unsent part of `body` in a client's backlog.
    pub fn new(body: B, backlog: Arc<Backlog>, kind: Kind) -> Charged<B> {
        Charged { body, backlog, kind }
    }

    fn charge(&self, bytes: Bytes) -> Bytes {
        if self.kind == Kind::Reply && bytes.len() < REPLY_BYTES_MIN {
            return bytes;
        }
        Bytes::from_owner(Chunk { _charge: self.backlog.charge(self.kind, bytes.len()), bytes })
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Charged<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        polled.map_ok(|frame| frame.map_data(|bytes| self.charge(bytes)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
