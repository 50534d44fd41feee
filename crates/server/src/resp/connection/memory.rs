//! A connection's share of the memory budget.
//!
//! A request is admitted when its first `LARGE_BYTES` have arrived, so a length that is only claimed takes nothing. Without memory the
//! socket is not read until the request has its turn. If that takes longer than `timeouts.busy`, the request is answered with `BUSY` and
//! dropped as it arrives, and the connection goes on.

use super::{Connection, ReplyOptions};
use crate::mailbox::Delivery;
use command::{Fault, Reply};
use node::{LARGE_BYTES, WRITE_COPIES};
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;
use tokio::time::{Sleep, sleep, timeout};

/// For how long memory is kept for the rest of an admitted word. After that only what has arrived counts, so a slow sender holds up nobody.
const PROMISE: Duration = Duration::from_secs(2);

/// How far the request that is being received has come.
#[derive(Default)]
pub(super) enum Admission {
    /// It is not large so far.
    #[default]
    Small,
    /// It waits for its turn. The future says whether it got one.
    Waiting(Pin<Box<dyn Future<Output = bool> + Send>>),
    /// It is being read. Until the timer ends, memory is kept for the rest of its current word.
    Admitted(Option<Pin<Box<Sleep>>>),
}

impl Admission {
    /// Whether room is made for all of the current word at once.
    pub(super) fn is_promised(&self) -> bool {
        matches!(self, Admission::Admitted(Some(_)))
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Admission::Waiting(_))
    }

    /// Ready when the wait or the promise ends, with whether the request goes on.
    pub(super) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<bool> {
        let (goes_on, next) = match self {
            Admission::Waiting(turn) => (task::ready!(turn.as_mut().poll(cx)), Admission::promised()),
            Admission::Admitted(Some(promise)) => {
                task::ready!(promise.as_mut().poll(cx));
                (true, Admission::Admitted(None))
            }
            Admission::Small | Admission::Admitted(None) => return Poll::Pending,
        };
        *self = next;
        Poll::Ready(goes_on)
    }

    fn promised() -> Admission {
        Admission::Admitted(Some(Box::pin(sleep(PROMISE))))
    }
}

impl Connection {
    /// Decides about the request that is being received. Returns whether it was refused.
    pub(super) fn admit(&mut self) -> bool {
        let own = self.memory.bytes();
        match self.admission {
            _ if self.decoder.bytes_held(&self.input) < LARGE_BYTES => self.admission = Admission::Small,
            Admission::Small if self.node.admits_request(own) => self.admission = Admission::promised(),
            // Transactions that hold memory would wait for each other.
            Admission::Small if self.state.queued_bytes() >= LARGE_BYTES => {
                if self.memory.budget().refuses_without(own) {
                    self.refuse_request();
                    return true;
                }
                self.admission = Admission::promised();
            }
            Admission::Small => {
                let node = self.node.clone();
                let turn = async move { timeout(node.config.timeouts.busy, node.request_turn(own)).await.is_ok() };
                self.admission = Admission::Waiting(Box::pin(turn));
            }
            // A request of many words grows beyond what was promised.
            Admission::Admitted(_) if self.is_unforeseen() => {
                self.refuse_request();
                return true;
            }
            Admission::Waiting(_) | Admission::Admitted(_) => {}
        }
        false
    }

    /// Whether the request has outgrown what was reserved for it while the node is short of memory.
    fn is_unforeseen(&self) -> bool {
        self.held_bytes() > self.memory.bytes() + LARGE_BYTES && self.node.memory.must_refuse(self.memory.bytes())
    }

    /// Answers the request that is being received with `BUSY`.
    pub(super) fn refuse_request(&mut self) {
        self.admission = Admission::Small;
        if self.decoder.abandon(&mut self.input) {
            let reply = Reply::from(Fault::Overloaded);
            self.state.refuse_request(&self.node.gateway, &reply);
            self.reply(reply, Vec::new(), ReplyOptions::plain(self.version()));
        }
    }

    /// Brings the reservation up to date.
    pub(super) fn account(&mut self) {
        self.memory.resize(self.held_bytes());
    }

    fn held_bytes(&self) -> usize {
        let promised = if self.admission.is_promised() { self.decoder.bytes_wanted(&self.input) } else { 0 };
        let copies = if matches!(self.admission, Admission::Admitted(_)) { WRITE_COPIES } else { 1 };
        let requests = (self.input.len() + promised) * copies
            + self.in_flight_bytes * WRITE_COPIES
            + self.state.queued_bytes() * WRITE_COPIES;
        requests + self.output.len() - self.push_output_bytes() + self.pipeline.ready_bytes()
    }

    /// Bytes of replies that the client has not read.
    pub(super) fn unread_bytes(&self) -> usize {
        self.output.len() - self.written + self.pipeline.ready_bytes()
    }

    /// Whether a large reply has to give way to `BUSY`. Only that of a read can.
    pub(super) fn cannot_hold(&self, delivery: &Delivery) -> bool {
        let (Some(memory), Ok(reply)) = (&delivery.memory, &delivery.answer) else { return false };
        let (unread, own) = (self.unread_bytes(), self.memory.bytes() + memory.bytes());
        let has_backlog = unread >= LARGE_BYTES;
        let exceeds_limit = has_backlog && unread + reply.size_bytes() > self.node.gateway.settings.output_limit();
        let lacks_memory =
            || self.node.memory.must_refuse_reply(own) || (has_backlog && memory.budget().is_exhausted());
        self.pipeline.is_read(delivery.slot) && (exceeds_limit || (!delivery.is_admitted && lacks_memory()))
    }
}
