//! Answers from other nodes. A large one that arrives while memory is short is dropped, and its read is repeated once
//! there is memory. The reads of slow clients can also overload the node that answers them, so a read that it refuses
//! is repeated after a pause.

use crate::mailbox::{Mailbox, Waiter, Wakes};
use crate::{Node, clock};
use cluster::ForwardedReply;
use command::Fault;
use node::{Dispatcher, LARGE_BYTES, Postponed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::Mono;

/// How often a postponed read checks that its client is still there.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a refused read is repeated.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Takes a peer's answers to forwarded requests, and leaves `replies` empty.
    pub(crate) fn replied(self: &Arc<Self>, replies: &mut Vec<(u64, ForwardedReply)>, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| {
            // Deliveries reserve their memory only after the whole batch.
            let (now, mut batch_memory) = (clock::now(), Vec::new());
            out.reserve(replies.len());
            for (id, outcome) in replies.drain(..) {
                if let ForwardedReply::Done(reply, _) = &outcome
                    && reply.size_bytes() >= LARGE_BYTES
                {
                    let bytes = reply.memory_bytes();
                    if !self.takes_large_reply(dispatcher, id, bytes) {
                        continue;
                    }
                    batch_memory.push(self.memory.budget.reserve(bytes));
                } else if let ForwardedReply::Failed(Fault::Overloaded | Fault::OutcomeUnknown) = &outcome
                    && self.postpone(dispatcher, id, None)
                {
                    continue;
                }
                dispatcher.replied(id, outcome, now, out);
            }
        });
    }

    /// Admits a reply, or postpones its read. One that cannot be repeated may overdraw the memory, and then its connection may refuse it.
    fn takes_large_reply(self: &Arc<Self>, dispatcher: &mut Dispatcher<Waiter>, id: u64, bytes: usize) -> bool {
        let has_memory = !self.memory.budget.is_exhausted() || dispatcher.has_reply_memory(id);
        if !has_memory && self.postpone(dispatcher, id, Some(bytes)) {
            return false;
        }
        if let Some(Waiter::Client { is_admitted, .. }) = dispatcher.waiter_mut(id) {
            *is_admitted = has_memory || self.memory.may_overdraw();
        }
        true
    }

    /// Repeats a read later, if that is possible. `reply_bytes` is `None` if it was refused.
    fn postpone(self: &Arc<Self>, dispatcher: &mut Dispatcher<Waiter>, id: u64, reply_bytes: Option<usize>) -> bool {
        let Some(Waiter::Client { mailbox, .. }) = dispatcher.waiter_mut(id) else { return false };
        let mailbox = Arc::downgrade(mailbox);
        let Some(postponed) = dispatcher.postpone(id) else { return false };
        crate::tasks::spawn("postponed-read", self.clone().resume_read(postponed, mailbox, reply_bytes));
        true
    }

    async fn resume_read(self: Arc<Self>, postponed: Postponed, mailbox: Weak<Mailbox>, reply_bytes: Option<usize>) {
        let goes_on = if reply_bytes.is_some() {
            self.await_reply_memory(&mailbox, postponed.since).await
        } else {
            tokio::time::sleep(REFUSAL_PAUSE).await;
            clock::now().since(postponed.since) < self.config.timeouts.busy && is_wanted(&mailbox)
        };
        let memory = goes_on.then(|| self.memory.budget.reserve(reply_bytes.unwrap_or(0)));
        self.with_wakes(|wakes| {
            self.dispatch(wakes, |dispatcher, out| dispatcher.resume(postponed, memory, clock::now(), out))
        });
    }

    /// Waits for memory. Returns whether it came in time, and the client is still there.
    async fn await_reply_memory(&self, mailbox: &Weak<Mailbox>, began: Mono) -> bool {
        let limit = self.config.timeouts.busy;
        let mut turn = std::pin::pin!(self.memory.wait_in_queue(self.memory.turn(0)));
        while tokio::time::timeout(CHECK_INTERVAL.min(limit), &mut turn).await.is_err() {
            let waited = clock::now().since(began);
            if waited >= limit || !is_wanted(mailbox) {
                return false;
            }
            // The memory may be held by later requests and replies of the same connection, which wait for this read.
            if waited >= limit / 2 && self.memory.may_overdraw() {
                return true;
            }
        }
        is_wanted(mailbox)
    }
}

/// Whether the client of a postponed read is still there. The read itself holds one reference.
fn is_wanted(mailbox: &Weak<Mailbox>) -> bool {
    mailbox.strong_count() > 1 && mailbox.upgrade().is_some_and(|mailbox| !mailbox.is_closed())
}
