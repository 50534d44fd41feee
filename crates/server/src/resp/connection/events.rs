//! The events that wake a connection's task, polled in order of priority.

use super::gather::Answers;
use super::{Connection, READ_BYTES};
use crate::mailbox::Mail;
use cluster::Unblock;
use gateway::Verdict;
use std::cell::RefCell;
use std::io;
use std::task::{self, Poll};
use tokio::io::ReadBuf;

/// The input that is buffered while a command is blocked or paused. The socket is read only to notice a disconnect.
const INPUT_AHEAD_BYTES: usize = 64 * 1024;
/// The most buffer space reserved at once for an incoming argument, so that a claimed length alone takes little memory.
const RESERVE_BYTES_MAX: usize = 1024 * 1024;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Why the task woke up.
pub(super) enum Event {
    Bytes(usize),
    /// Input was read and kept for later.
    ReadAhead,
    Answers,
    /// Other nodes have answered a query.
    Gathered(Answers),
    /// Other nodes have the subscriber counts.
    Released,
    /// The mailbox has push messages.
    Pushes,
    /// The paused command is due to be checked again.
    Resumed,
    /// The delayed command is due.
    DelayOver,
    /// The wait for an audit record has ended.
    Audited,
    /// The credentials of a login were checked.
    Verdict(Verdict),
    /// The users changed.
    UsersChanged,
    /// `CLIENT UNBLOCK` for the blocking command with this number.
    Unblock(u64, Unblock),
    Writable,
    /// A large incoming request may continue (true), or timed out waiting for memory (false).
    Admitted(bool),
    /// The node is shutting down.
    Drain,
    /// The client's access was revoked, or it killed itself.
    CloseAfterReplies,
    /// `DRAIN_GRACE` has passed.
    GraceOver,
    Closed,
}

impl Connection {
    pub(super) fn poll_event(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<Event>> {
        if self.stalled.as_mut().is_some_and(|stalled| stalled.poll_evicted(cx).is_ready()) {
            return Poll::Ready(Ok(Event::Closed));
        }
        if let Poll::Ready(mail) = self.mailbox.poll(cx, &mut self.deliveries) {
            return Poll::Ready(Ok(match mail {
                Mail::Answers => Event::Answers,
                Mail::Pushes => Event::Pushes,
                Mail::Unblock(number, how) => Event::Unblock(number, how),
                Mail::Closed => Event::Closed,
            }));
        }
        if !self.draining && self.mailbox.is_draining() {
            return Poll::Ready(Ok(Event::Drain));
        }
        if !self.closing && self.mailbox.closes_after_replies() {
            return Poll::Ready(Ok(Event::CloseAfterReplies));
        }
        if let Some(Poll::Ready(answers)) = self.gathering.as_mut().map(|gathering| gathering.poll(cx)) {
            return Poll::Ready(Ok(Event::Gathered(answers)));
        }
        if self.hold.as_mut().is_some_and(|hold| hold.poll(cx).is_ready()) {
            return Poll::Ready(Ok(Event::Released));
        }
        if self.poll_audit(cx) {
            return Poll::Ready(Ok(Event::Audited));
        }
        if !self.closing && self.state.needs_review(&self.node.gateway) {
            return Poll::Ready(Ok(Event::UsersChanged));
        }
        if let Some(Poll::Ready(verdict)) = self.login.as_mut().map(|login| login.poll(cx)) {
            return Poll::Ready(Ok(Event::Verdict(verdict)));
        }
        if self.poll_paused(cx) {
            return Poll::Ready(Ok(Event::Resumed));
        }
        if self.poll_delayed(cx) {
            return Poll::Ready(Ok(Event::DelayOver));
        }
        if let Poll::Ready(goes_on) = self.admission.poll(cx) {
            return Poll::Ready(Ok(Event::Admitted(goes_on)));
        }
        if self.grace.as_mut().is_some_and(|grace| grace.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Ok(Event::GraceOver));
        }
        if self.written < self.writable_end()
            && let Poll::Ready(ready) = self.stream.poll_write_ready(cx)
        {
            return Poll::Ready(ready.map(|()| Event::Writable));
        }
        if self.may_read() {
            return self.poll_read(cx).map_ok(Event::Bytes);
        }
        if self.needs_read_ahead()
            && let Some(stalled) = &mut self.stalled
            && let Poll::Ready(read) =
                SCRATCH.with_borrow_mut(|scratch| stalled.poll_read_ahead(&mut self.stream, scratch, cx))
        {
            return Poll::Ready(read.map(|()| Event::ReadAhead));
        }
        self.stream.poll_ended(cx).map(Err)
    }

    fn poll_read(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<usize>> {
        if let Some(chunk) = self.stalled.as_mut().and_then(|stalled| stalled.take_ahead()) {
            self.input.extend_from_slice(&chunk);
            return Poll::Ready(Ok(chunk.len()));
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buf = ReadBuf::new(scratch);
            match self.stream.poll_read(cx, &mut buf) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
                Poll::Ready(Ok(())) => {
                    let reserved_max = if self.admission.is_promised() { usize::MAX } else { RESERVE_BYTES_MAX };
                    let wanted = self.decoder.bytes_wanted(&self.input).min(reserved_max);
                    if wanted > buf.filled().len() {
                        self.input.reserve(wanted);
                    }
                    self.input.extend_from_slice(buf.filled());
                    Poll::Ready(Ok(buf.filled().len()))
                }
            }
        })
    }

    /// A closing connection is never read again. One at its limits is read later.
    fn may_read(&self) -> bool {
        (self.is_blocked() && !self.closing && self.input.len() < INPUT_AHEAD_BYTES)
            || (self.may_take() && !self.admission.is_waiting())
    }
}
