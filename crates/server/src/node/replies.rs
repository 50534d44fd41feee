//! Answers from other nodes. A large one that arrives while memory is short is dropped, and its read is repeated in its turn.

use super::Node;
use crate::clock;
use crate::mailbox::{Mailbox, Waiter, Wakes};
use cluster::ForwardedReply;
use node::{Dispatcher, LARGE_BYTES, Postponed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often a postponed read checks that its client is still there.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Takes a peer's answers to forwarded requests, and leaves `replies` empty.
    pub fn replied(self: &Arc<Self>, replies: &mut Vec<(u64, ForwardedReply)>, wakes: &mut Wakes) {
        if replies.is_empty() {
            return;
        }
        self.dispatch(wakes, |dispatcher, out| {
            // Deliveries reserve their memory only after the whole batch.
            let (now, mut batch_memory) = (clock::now(), Vec::new());
            for (id, outcome) in replies.drain(..) {
                if let ForwardedReply::Done(reply, _) = &outcome
                    && reply.size_bytes() >= LARGE_BYTES
                {
                    let bytes = reply.memory_bytes();
                    if !self.takes_large_reply(dispatcher, id, bytes) {
                        continue;
                    }
                    batch_memory.push(self.memory.budget.reserve(bytes));
                }
                dispatcher.replied(id, outcome, now, out);
            }
        });
    }

    /// Admits a reply, or postpones its read. One that can do neither is taken, and its connection may refuse it.
    fn takes_large_reply(self: &Arc<Self>, dispatcher: &mut Dispatcher<Waiter>, id: u64, bytes: usize) -> bool {
        let has_memory = !self.memory.budget.is_exhausted() || dispatcher.has_reply_memory(id);
        let Some(waiter) = dispatcher.waiter_mut(id) else { return false };
        let Waiter::Client { mailbox, is_admitted, .. } = waiter else { return true };
        *is_admitted = has_memory;
        let mailbox = Arc::downgrade(mailbox);
        let Some(postponed) = (!has_memory).then(|| dispatcher.postpone(id)).flatten() else { return true };
        tokio::spawn(self.clone().resume_read(postponed, mailbox, bytes));
        false
    }

    async fn resume_read(self: Arc<Self>, postponed: Postponed, mailbox: Weak<Mailbox>, bytes: usize) {
        let memory = self.reply_turn(&mailbox).await.then(|| self.memory.budget.reserve(bytes));
        let mut wakes = Wakes::default();
        self.dispatch(&mut wakes, |dispatcher, out| dispatcher.resume(postponed, memory, clock::now(), out));
        wakes.finish(&self.peers);
    }

    /// Waits for memory. Returns whether it came in time, and the client is still there.
    async fn reply_turn(&self, mailbox: &Weak<Mailbox>) -> bool {
        let (limit, began) = (self.config.timeouts.busy, clock::now());
        // The postponed request holds one reference.
        let is_wanted = || mailbox.strong_count() > 1 && mailbox.upgrade().is_some_and(|mailbox| !mailbox.is_closed());
        let mut turn = std::pin::pin!(self.wait_for_memory(self.memory.turn(0)));
        while tokio::time::timeout(CHECK_INTERVAL.min(limit), &mut turn).await.is_err() {
            let waited = clock::now().since(began);
            if waited >= limit || !is_wanted() {
                return false;
            }
            // The memory may be held by later requests and replies of the same connection, which wait for this read.
            if waited >= limit / 2 && self.memory.may_overdraw() {
                return true;
            }
        }
        is_wanted()
    }
}
