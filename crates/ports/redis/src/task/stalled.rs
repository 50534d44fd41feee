//! A connection whose socket takes no more output, or whose input waits behind a blocking command.
//!
//! Many clients write a whole pipeline before they read a reply. Their commands cannot run while the output is full, so their input
//! is read ahead and kept, as far as the budget for streams allows. A client that still does not read is closed as a laggard.

use super::Channel;
use futures_util::future::BoxFuture;
use host::backlog::{Backlog, Charge, Kind, SWEEP_INTERVAL};
use redis_connection::{READ_BYTES, Unread};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use tokio::io::ReadBuf;
use tokio::time::{Sleep, sleep};

/// The state of a connection that has unwritten output, or input that was read ahead.
pub(super) struct Stalled {
    backlog: Arc<Backlog>,
    replies: Charge,
    stream: Charge,
    evicted: BoxFuture<'static, ()>,
    /// Input in chunks of at most `READ_BYTES`, so that the decoder gets it as it would from the socket.
    ahead: VecDeque<Vec<u8>>,
    ahead_bytes: usize,
    /// The client has closed its sending half behind that input.
    has_ended: bool,
    memory_wait: Option<Pin<Box<Sleep>>>,
}

impl Stalled {
    pub(super) fn new(backlog: Arc<Backlog>) -> Stalled {
        Stalled {
            replies: backlog.charge(Kind::Reply, 0),
            stream: backlog.charge(Kind::Stream, 0),
            evicted: Box::pin(backlog.clone().evicted()),
            backlog,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            has_ended: false,
            memory_wait: None,
        }
    }

    /// The input that was read ahead.
    pub(super) fn ahead_bytes(&self) -> usize {
        self.ahead_bytes
    }

    /// Whether the stream ends behind that input.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Brings the backlog up to date.
    pub(super) fn account(&mut self, unread: &Unread) {
        self.replies.resize(unread.reply_bytes);
        self.stream.resize(unread.push_bytes + self.ahead_bytes);
        self.backlog.note_sent(unread.progress_bytes);
    }

    pub(super) fn poll_evicted(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        self.evicted.as_mut().poll(cx)
    }

    /// The oldest chunk of input that was read ahead.
    pub(super) fn take_ahead(&mut self) -> Option<Vec<u8>> {
        self.ahead.pop_front().inspect(|chunk| self.ahead_bytes -= chunk.len())
    }

    /// Reads more input and keeps it.
    pub(super) fn poll_read_ahead(
        &mut self,
        stream: &mut Channel,
        scratch: &mut [u8],
        cx: &mut task::Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_ended {
            return Poll::Pending;
        }
        while !self.backlog.may_grow() {
            ready!(self.memory_wait.get_or_insert_with(|| Box::pin(sleep(SWEEP_INTERVAL))).as_mut().poll(cx));
            self.memory_wait = None;
        }
        let mut buffer = ReadBuf::new(scratch);
        ready!(stream.poll_read(cx, &mut buffer))?;
        let read = buffer.filled();
        self.ahead_bytes += read.len();
        match self.ahead.back_mut() {
            _ if read.is_empty() => self.has_ended = true,
            Some(last) if last.len() + read.len() <= READ_BYTES => last.extend_from_slice(read),
            _ => self.ahead.push_back(read.to_vec()),
        }
        Poll::Ready(Ok(()))
    }
}
