//! Delivers answers to the connections and peers that wait for them.
//!
//! A worker answers many requests of many connections in one round. It puts each answer into the connection's mailbox and
//! wakes each connection once, when the round is over: a wake costs more than an answer.

use crate::backlog::Queue;
use crate::link::Peers;
use crate::tasks;
use crate::trace::{Hop, Milestones, Recorder, note_leg};
use cluster::{PeerMessage, Unblock};
use command::Reply;
pub use gateway::Answer;
use gateway::ConnectionHandle;
use gateway::pubsub::{PushLimits, Pushes};
use node::{Milestone, Reservation};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use stdx::{Mono, NodeId, ShardId};
use tokio::runtime::Handle;

/// The recipient of an answer.
#[derive(Clone, Debug)]
pub enum Waiter {
    /// A connection, at this place of its pipeline.
    Client {
        /// Where the answer goes.
        mailbox: Arc<Mailbox>,
        /// The place.
        slot: u64,
        /// Which part of the request, when it went to several shards.
        part: u32,
        /// The shard that was asked.
        shard: ShardId,
        /// Its large reply from another node was admitted into the memory budget.
        is_admitted: bool,
        /// For traces.
        hop: Hop,
    },
    /// Another node, on behalf of its connection `client`.
    Peer {
        /// The node.
        node: NodeId,
        /// Its number for the request.
        id: u64,
        /// Its connection.
        client: u64,
        /// The shard that was asked.
        shard: ShardId,
        /// What a large request holds until it is answered.
        _memory: Option<Arc<Reservation>>,
        /// For traces.
        hop: Hop,
    },
}

impl Waiter {
    /// The waiter of the only request that is answered into `mailbox`.
    pub fn only(mailbox: Arc<Mailbox>, shard: ShardId) -> Waiter {
        Waiter::Client { mailbox, slot: 0, part: 0, shard, is_admitted: false, hop: Hop::None }
    }

    /// The shard that was asked.
    #[inline]
    pub fn shard(&self) -> ShardId {
        let (Waiter::Client { shard, .. } | Waiter::Peer { shard, .. }) = self;
        *shard
    }

    /// Where its request was last sent.
    pub(crate) fn hop_mut(&mut self) -> &mut Hop {
        let (Waiter::Client { hop, .. } | Waiter::Peer { hop, .. }) = self;
        hop
    }

    /// Its request was queued on this node.
    #[inline]
    pub(crate) fn stamp_queued(&mut self, shard: ShardId, now: Mono) {
        *self.hop_mut() = Hop::Local(Milestones::new(shard, now));
    }

    /// Its request has reached a milestone on this node.
    #[inline]
    pub fn stamp(&mut self, milestone: Milestone) {
        self.hop_mut().stamp(milestone);
    }

    /// Its request is about to be answered. A client gets the milestones with the answer; a peer finds them in the journal.
    #[inline]
    pub(crate) fn stamp_answered(&mut self, now: Mono, recorder: &mut Recorder) {
        match self {
            Waiter::Client { hop: Hop::Local(milestones), .. } => milestones.answered = now,
            Waiter::Peer { node, id, hop: Hop::Local(milestones), .. } => {
                recorder.answered(*node, *id, Milestones { answered: now, ..*milestones })
            }
            _ => {}
        }
    }
}

/// One answer in a mailbox.
#[derive(Debug)]
pub struct Delivery {
    /// Place in the pipeline.
    pub slot: u64,
    /// Part of the request.
    pub part: u32,
    /// The answer.
    pub answer: Answer,
    /// A log index that the answer is no newer than; 0 if none is known.
    pub index: u64,
    /// What a large answer holds until the connection has taken it over.
    pub memory: Option<Reservation>,
    /// The answer was admitted into the memory budget, so no shortage of memory refuses it.
    pub is_admitted: bool,
    /// Where the request was served, for traces.
    pub hop: Hop,
}

/// Answers for one connection that it has not taken yet. Bounded by the requests the connection may have under way.
#[derive(Debug, Default)]
pub struct Mailbox {
    inner: Mutex<Inner>,
    closed: AtomicBool,
    draining: AtomicBool,
    close_after_replies: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    deliveries: Vec<Delivery>,
    /// Pushes: messages that the client gets without a command.
    pushes: Pushes,
    /// Whether pushes have arrived since the connection was last notified.
    pushed: bool,
    /// The size of a shared payload that has left the queue and is being written.
    sending_bytes: usize,
    /// The blocking command to unblock, and how.
    unblock: Option<(u64, Unblock)>,
    waker: Option<Waker>,
}

/// What a connection finds in its mailbox.
#[derive(Debug, PartialEq, Eq)]
pub enum Mail {
    /// Answers were moved into the connection's buffer.
    Answers,
    /// Pushes are queued: see `next_push`.
    Pushes,
    /// Unblocks this command, if the connection is still blocked in it.
    Unblock(u64, Unblock),
    /// The connection is to be closed.
    Closed,
}

impl Mailbox {
    /// Puts an answer in; true when nothing was there before, so that the connection has to be woken.
    #[inline]
    fn put(&self, delivery: Delivery) -> bool {
        let mut inner = self.inner.lock();
        inner.deliveries.push(delivery);
        inner.deliveries.len() == 1
    }

    fn wake(&self) {
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Waits for the answer to the only request of this mailbox.
    pub async fn answer(&self) -> Delivery {
        let mut deliveries = Vec::new();
        loop {
            std::future::poll_fn(|cx| self.poll(cx, &mut deliveries)).await;
            if let Some(delivery) = deliveries.pop() {
                note_leg(delivery.hop);
                return delivery;
            }
        }
    }

    /// Closes the connection, or notes that it has ended: work that is still done for it is dropped.
    pub fn close(&self) {
        self.closed.store(true, Relaxed);
        self.wake();
    }

    /// Whether the connection is to be closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.load(Relaxed)
    }

    /// Whether the connection must drain. Check it after `poll`, which registers the waker.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining.load(Relaxed)
    }

    /// Whether the connection must start no further command. Check it after `poll` too.
    #[must_use]
    pub fn closes_after_replies(&self) -> bool {
        self.close_after_replies.load(Relaxed)
    }

    /// The next push.
    #[must_use]
    pub fn next_push(&self) -> Option<Arc<Reply>> {
        self.inner.lock().pushes.pop()
    }

    /// As `next_push`, unless earlier answers are waiting. `poll` returns those first, and then reports the pushes.
    #[must_use]
    pub fn next_push_behind_answers(&self) -> Option<Arc<Reply>> {
        let mut inner = self.inner.lock();
        if inner.deliveries.is_empty() {
            return inner.pushes.pop();
        }
        inner.pushed |= !inner.pushes.is_empty();
        None
    }

    /// The number of queued pushes.
    #[must_use]
    pub fn pushes(&self) -> usize {
        self.inner.lock().pushes.len()
    }

    /// Counts a shared payload of this size as queued while the connection writes it.
    pub fn set_sending(&self, bytes: usize) {
        self.inner.lock().sending_bytes = bytes;
    }

    /// Moves what arrived into `out`, which must be empty; without anything, the task is woken later.
    pub fn poll(&self, cx: &mut Context<'_>, out: &mut Vec<Delivery>) -> Poll<Mail> {
        let mut inner = self.inner.lock();
        // What is answered is delivered also to a connection that is about to be closed.
        if !inner.deliveries.is_empty() {
            std::mem::swap(&mut inner.deliveries, out);
            return Poll::Ready(Mail::Answers);
        }
        if std::mem::take(&mut inner.pushed) {
            return Poll::Ready(Mail::Pushes);
        }
        if let Some((number, how)) = inner.unblock.take() {
            return Poll::Ready(Mail::Unblock(number, how));
        }
        if self.is_closed() {
            return Poll::Ready(Mail::Closed);
        }
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => inner.waker = Some(cx.waker().clone()),
        }
        drop(inner);
        // `close` sets the flag before it looks for a waker: whichever came first, one of the two sees the other.
        if self.is_closed() { Poll::Ready(Mail::Closed) } else { Poll::Pending }
    }
}

impl Queue for Mailbox {
    fn bytes(&self) -> usize {
        let inner = self.inner.lock();
        inner.pushes.bytes() + inner.sending_bytes
    }
}

/// The mailbox as the registry of clients holds it.
#[derive(Debug)]
pub struct MailboxHandle(pub Arc<Mailbox>);

impl ConnectionHandle for MailboxHandle {
    fn close(&self) {
        self.0.close();
    }

    fn drain(&self) {
        self.0.draining.store(true, Relaxed);
        self.0.wake();
    }

    fn resume(&self) {
        self.0.wake();
    }

    fn close_after_replies(&self) {
        self.0.close_after_replies.store(true, Relaxed);
        self.0.wake();
    }

    fn queued_pushes(&self) -> (usize, usize) {
        let count = self.0.inner.lock().pushes.len();
        (count, self.0.bytes())
    }

    fn push(&self, message: &Arc<Reply>, limits: PushLimits, now: Mono) {
        let mut inner = self.0.inner.lock();
        if !inner.pushes.push(message, limits, now) {
            drop(inner);
            return self.close();
        }
        // A connection that has yet to take earlier pushes needs no further wake-up.
        let waker = if std::mem::replace(&mut inner.pushed, true) { None } else { inner.waker.take() };
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn unblock(&self, number: u64, how: Unblock) {
        self.0.inner.lock().unblock = Some((number, how));
        self.0.wake();
    }
}

/// The effects that are deferred to the end of a round: connections to wake, and messages for peers.
#[derive(Debug, Default)]
pub struct Wakes {
    mailboxes: Vec<Arc<Mailbox>>,
    /// Ordered by node. The lists keep their allocations from round to round.
    messages: Vec<(NodeId, Vec<PeerMessage>)>,
    has_messages: bool,
}

impl Wakes {
    /// Delivers an answer to a connection of this node.
    #[inline]
    pub fn deliver(&mut self, mailbox: Arc<Mailbox>, delivery: Delivery) {
        if mailbox.put(delivery) {
            self.mailboxes.push(mailbox);
        }
    }

    /// Sends a message to a peer at the end of the round.
    #[inline(always)]
    pub fn send(&mut self, to: NodeId, message: PeerMessage) {
        self.messages_to(to).push(message);
    }

    fn messages_to(&mut self, to: NodeId) -> &mut Vec<PeerMessage> {
        self.has_messages = true;
        let at = self.messages.iter().position(|(node, _)| *node >= to).unwrap_or(self.messages.len());
        if self.messages.get(at).is_none_or(|(node, _)| *node != to) {
            self.messages.insert(at, (to, Vec::new()));
        }
        &mut self.messages[at].1
    }

    /// Passes the messages of each peer that has some to `send`, which leaves them empty.
    #[inline(always)]
    fn send_messages(&mut self, mut send: impl FnMut(NodeId, &mut Vec<PeerMessage>)) {
        if std::mem::take(&mut self.has_messages) {
            self.messages.iter_mut().filter(|(_, it)| !it.is_empty()).for_each(|(to, messages)| send(*to, messages));
        }
    }

    /// Ends a worker's round. Those are few and large, so the worker writes to idle links itself.
    #[inline]
    pub(crate) fn finish_round(&mut self, peers: &Peers) {
        self.send_messages(|to, messages| peers.send_round(to, messages));
        self.finish(peers);
    }

    /// Lets a task of the runtime wake the connections, for a caller outside it. Each wake from there may interrupt an I/O thread,
    /// which would serve that one connection and go back to sleep.
    pub(crate) fn wake_together(&mut self, runtime: &Handle) {
        if self.mailboxes.len() > 1 {
            let mailboxes = std::mem::take(&mut self.mailboxes);
            tasks::spawn_on(runtime, "wake", async move { mailboxes.iter().for_each(|mailbox| mailbox.wake()) });
        }
    }

    /// Ends the round.
    #[inline(always)]
    pub fn finish(&mut self, peers: &Peers) {
        if self.has_messages || !self.mailboxes.is_empty() {
            self.wake_and_send(peers);
        }
    }

    fn wake_and_send(&mut self, peers: &Peers) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.wake());
        self.mailboxes.clear();
        // Forwarded requests, which may be refused, do not come this way.
        self.send_messages(|to, messages| drop(peers.send_all(to, messages)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_of_answers_wakes_a_connection_once() {
        let mailbox = Arc::new(Mailbox::default());
        let mut wakes = Wakes::default();
        for slot in 0..3 {
            wakes.deliver(
                mailbox.clone(),
                Delivery {
                    slot,
                    part: 0,
                    answer: Ok(Reply::OK),
                    index: 0,
                    memory: None,
                    is_admitted: false,
                    hop: Hop::None,
                },
            );
        }
        assert_eq!(wakes.mailboxes.len(), 1);
        wakes.finish(&Peers::default());
        let mut cx = Context::from_waker(Waker::noop());
        let mut out = Vec::new();
        assert_eq!(mailbox.poll(&mut cx, &mut out), Poll::Ready(Mail::Answers));
        assert_eq!(out.len(), 3);
        out.clear();
        assert_eq!(mailbox.poll(&mut cx, &mut out), Poll::Pending);
        let limits = PushLimits::DEFAULT;
        wakes.deliver(
            mailbox.clone(),
            Delivery {
                slot: 3,
                part: 0,
                answer: Ok(Reply::OK),
                index: 0,
                memory: None,
                is_admitted: false,
                hop: Hop::None,
            },
        );
        MailboxHandle(mailbox.clone()).push(&Arc::new(Reply::OK), limits, Mono(1));
        assert_eq!(mailbox.next_push_behind_answers(), None, "the answer was given before");
        assert_eq!(mailbox.poll(&mut cx, &mut out), Poll::Ready(Mail::Answers));
        assert_eq!(mailbox.poll(&mut cx, &mut out), Poll::Ready(Mail::Pushes));
        assert_eq!(mailbox.next_push_behind_answers(), Some(Arc::new(Reply::OK)));
        MailboxHandle(mailbox.clone()).close();
        assert_eq!(mailbox.poll(&mut cx, &mut out), Poll::Ready(Mail::Closed));
    }
}
