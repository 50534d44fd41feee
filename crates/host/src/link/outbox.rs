//! The outgoing messages to one peer, in priority lanes, so that client traffic never delays heartbeats and votes.
//!
//! | lane | contents | when it is full |
//! |---|---|---|
//! | control | liveness, heartbeats, votes, maps, users | the oldest are dropped: later ones supersede them |
//! | entries | Raft appends, snapshot control messages | the oldest are dropped: Raft sends them again |
//! | requests | forwarded requests and their answers, messages about clients | a request is refused; a large answer becomes a fault |
//! | pub/sub | published messages | the oldest are dropped: delivery is at most once |
//! | invalidations | changed keys, for client tracking | all are replaced by one flush per namespace or redirect |
//! | chunks | snapshot data | the oldest are dropped: the receiver asks again |
//!
//! Each lane holds at most the configured bytes. Every batch takes from all lanes, so that none starves. Messages keep
//! their order within a lane, except that large answers let everything else go first.
//!
//! The link's task writes the batches. While it is idle, it leaves the connection in the outbox, and a sender with a
//! round of messages writes them itself (`send_round`), which is faster than waking the task.

use super::health::LinkHealth;
use super::wire::{SiteBytes, Wire};
use cluster::{Changes, ClientMessage, FilterMessage, ForwardedReply, PeerMessage};
use command::ChangedKeys;
use command::{Fault, Reply};
use consensus::MessageKind;
use node::{LARGE_BYTES, MemoryBudget, Reservation};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};

/// The approximate size of a message without its payload. Used only for the lanes' bounds.
const MESSAGE_OVERHEAD: usize = 64;
/// Answers and essential requests up to this size are queued even if the lane is full. The limit on
/// requests in flight bounds their number.
const SMALL_ANSWER_BYTES: usize = 4 * 1024;
/// The most that a sender writes on its own thread.
const ROUND_BYTES_MAX: usize = 64 * 1024;
/// So many messages of clients amortise a write, and wait for no further ones.
const GATHERED_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lane {
    Control,
    Entries,
    Requests,
    PubSub,
    Invalidations,
    Chunks,
}

/// The lanes in the order in which a batch takes from them, with each one's share in bytes. A batch is large enough to
/// amortise the system call, and small enough to stay in the CPU cache and not delay heartbeats.
const LANES: [(Lane, usize); 6] = [
    (Lane::Control, 64 * 1024),
    (Lane::Entries, 256 * 1024),
    (Lane::Requests, 128 * 1024),
    (Lane::PubSub, 128 * 1024),
    (Lane::Invalidations, 128 * 1024),
    (Lane::Chunks, 1),
];

impl Lane {
    fn of(message: &PeerMessage) -> Lane {
        match message {
            PeerMessage::Liveness { .. }
            | PeerMessage::MapWanted
            | PeerMessage::Map { .. }
            | PeerMessage::MapDeltaWanted { .. }
            | PeerMessage::MapDelta { .. }
            | PeerMessage::ScriptRunning { .. }
            | PeerMessage::Directory { .. }
            | PeerMessage::UsersWanted
            | PeerMessage::Users { .. } => Lane::Control,
            // Appends keep their order. Other Raft messages may overtake them.
            PeerMessage::Raft { message, .. } => match message.kind {
                MessageKind::Append | MessageKind::Snapshot => Lane::Entries,
                _ => Lane::Control,
            },
            PeerMessage::Hibernate { .. }
            | PeerMessage::SnapshotOffer { .. }
            | PeerMessage::SnapshotFetch { .. }
            | PeerMessage::SnapshotGone { .. }
            | PeerMessage::SnapshotDone { .. } => Lane::Entries,
            PeerMessage::Forward { .. }
            | PeerMessage::UnknownRequest { .. }
            | PeerMessage::ForwardReply { .. }
            | PeerMessage::Publishing { .. }
            | PeerMessage::SessionClosed { .. }
            | PeerMessage::Pause(_)
            | PeerMessage::TrackingOn
            | PeerMessage::TrackingOff
            | PeerMessage::Unblock { .. } => Lane::Requests,
            PeerMessage::Publish(_)
            | PeerMessage::Clients(ClientMessage::Query { query: cluster::Query::Flush(_), .. }) => Lane::PubSub,
            PeerMessage::Changed(_) | PeerMessage::Clients(ClientMessage::Invalidate { .. }) => Lane::Invalidations,
            PeerMessage::Clients(_) | PeerMessage::Backup(_) => Lane::Requests,
            PeerMessage::SnapshotData { .. } => Lane::Chunks,
        }
    }
}

/// The queue of one peer. While the link is down, messages are dropped; senders learn of that from the link-down event.
#[derive(Debug)]
pub struct Outbox {
    queue: Mutex<Queue>,
    limit: usize,
    dropped: AtomicU64,
    pub health: LinkHealth,
    /// Bytes written to the peer, after compression and before TLS.
    pub sent_bytes: Arc<AtomicU64>,
    /// Bytes read from it.
    pub received_bytes: AtomicU64,
    /// The part of the written bytes that sites exchange.
    pub site_bytes: Arc<SiteBytes>,
}

#[derive(Debug, Default)]
struct Queue {
    lanes: [Messages; LANES.len()],
    /// The connection, while no thread is writing to it.
    wire: Option<Box<Wire>>,
    /// Increases whenever the link goes up or down, so that a sender cannot return the connection of an earlier link.
    generation: u64,
    /// The memory reserved for the requests lane.
    memory: Option<Reservation>,
    waker: Option<Waker>,
    up: bool,
    closed: bool,
}

#[derive(Debug, Default)]
struct Messages {
    queue: VecDeque<PeerMessage>,
    bytes: usize,
    /// The number of large answers, which are the last in the queue.
    large_answers: usize,
    /// The size of the one message that exceeds the limit by itself, if there is one.
    oversized: usize,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.queue.is_empty())
    }

    /// The number of queued messages, if there are some, and all are requests, replies or published messages.
    fn only_client_messages(&self) -> Option<usize> {
        let count = [Lane::Requests, Lane::PubSub].map(|lane| self.lanes[lane as usize].queue.len()).iter().sum();
        (count > 0 && count == self.lanes.iter().map(|lane| lane.queue.len()).sum::<usize>()).then_some(count)
    }

    /// Moves a batch into `out`.
    fn take(&mut self, out: &mut Vec<PeerMessage>) {
        let is_fragmenting = self.wire.as_deref().is_some_and(Wire::is_fragmenting);
        for (lane, share) in LANES.into_iter().filter(|(lane, _)| !is_fragmenting || *lane == Lane::Control) {
            let messages = &mut self.lanes[lane as usize];
            if !messages.queue.is_empty() {
                messages.take(share, out);
            }
        }
        self.account();
    }

    /// Updates the reservation. Queued replies have yet to be encoded, so they count twice. Entries share their bytes
    /// with the log, and do not count.
    fn account(&mut self) {
        if let Some(memory) = &mut self.memory {
            memory.resize(2 * self.lanes[Lane::Requests as usize].bytes);
        }
    }

    /// Whether the link's task has to write or to end.
    fn has_work(&self) -> bool {
        self.wire.as_ref().is_some_and(|wire| self.closed || has_unwritten(wire) || !self.is_empty())
    }
}

fn has_unwritten(wire: &Wire) -> bool {
    !wire.is_flushed() || wire.is_fragmenting()
}

/// Unlocks a queue, and wakes the link's task if it has work.
fn release(mut queue: MutexGuard<'_, Queue>) {
    let waker = if queue.has_work() { queue.waker.take() } else { None };
    drop(queue);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Outbox {
    pub(super) fn new(limit: usize, memory: &Arc<MemoryBudget>) -> Outbox {
        let queue = Mutex::new(Queue { memory: Some(memory.reserve(0)), ..Queue::default() });
        let (dropped, health, sent_bytes, received_bytes, site_bytes) = Default::default();
        Outbox { queue, limit, dropped, health, sent_bytes, received_bytes, site_bytes }
    }

    /// Queues messages, in order within each lane. Returns the IDs of the forwarded requests that did not fit.
    pub(super) fn send(&self, messages: impl Iterator<Item = PeerMessage>) -> Vec<u64> {
        let mut queue = self.queue.lock();
        if !queue.up {
            self.dropped.fetch_add(messages.count() as u64, Relaxed);
            return Vec::new();
        }
        let mut refused = Vec::new();
        for message in messages {
            let lane = Lane::of(&message);
            let messages = &mut queue.lanes[lane as usize];
            if lane == Lane::Requests {
                refused.extend(messages.push_request(message, self.limit));
            } else if lane == Lane::Invalidations {
                messages.push(message);
                self.dropped.fetch_add(messages.merge_changes(self.limit), Relaxed);
            } else {
                let limit = messages.limit_for(&message, size(&message), self.limit);
                messages.push(message);
                self.dropped.fetch_add(messages.drop_oldest(limit), Relaxed);
            }
        }
        queue.account();
        release(queue);
        refused
    }

    /// Writes a round of messages on the caller's thread if it is small and the link is idle. Otherwise queues it.
    pub(super) fn send_round(&self, messages: &mut Vec<PeerMessage>) {
        let is_small = messages.iter().map(size).sum::<usize>() <= ROUND_BYTES_MAX;
        let mut queue = self.queue.lock();
        let is_free = is_small && !queue.has_work();
        let (wire, generation) = (queue.wire.take_if(|_| is_free), queue.generation);
        drop(queue);
        let Some(mut wire) = wire else { return drop(self.send(messages.drain(..))) };
        wire.write(messages);
        messages.clear();
        let mut queue = self.queue.lock();
        if queue.generation == generation {
            queue.wire = Some(wire);
        }
        release(queue);
    }

    /// Returns the connection after the link's task has written its batch.
    pub fn return_wire(&self, wire: Box<Wire>) {
        self.queue.lock().wire = Some(wire);
    }

    /// Waits for a batch, and moves it into `out` as `poll` does.
    ///
    /// The runtime runs a woken task next, so each connection's request would get a write of its own. If only requests and published
    /// messages are queued, the connections that are ready run first, and add theirs. That repeats while the batch is small and grows.
    pub async fn next_batch(&self, out: &mut Vec<PeerMessage>) -> Option<Box<Wire>> {
        let mut gathered = poll_fn(|cx| self.poll_work(cx).map(|queue| queue.only_client_messages())).await;
        while let Some(before) = gathered {
            tokio::task::yield_now().await;
            gathered = self.queue.lock().only_client_messages().filter(|now| (before + 1..GATHERED_MAX).contains(now));
        }
        poll_fn(|cx| self.poll(cx, out)).await
    }

    /// Moves a batch into `out` and hands out the connection to write it, or registers the task's waker. Returns `None`
    /// once the outbox is closed and everything has been written.
    pub fn poll(&self, cx: &mut Context<'_>, out: &mut Vec<PeerMessage>) -> Poll<Option<Box<Wire>>> {
        let mut queue = ready!(self.poll_work(cx));
        queue.take(out);
        Poll::Ready(queue.wire.take().filter(|wire| !out.is_empty() || has_unwritten(wire)))
    }

    fn poll_work(&self, cx: &mut Context<'_>) -> Poll<MutexGuard<'_, Queue>> {
        let mut queue = self.queue.lock();
        if queue.has_work() {
            return Poll::Ready(queue);
        }
        match &mut queue.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => queue.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Marks the link as up or down. Queued messages belong to the previous link, and are dropped.
    pub fn set_up(&self, up: bool) {
        let mut queue = self.queue.lock();
        queue.up = up && !queue.closed;
        (queue.lanes, queue.wire) = Default::default();
        queue.generation += 1;
        queue.account();
    }

    /// The node is no longer a peer. The link ends once the queued messages are written.
    pub(super) fn close(&self) {
        let mut queue = self.queue.lock();
        (queue.up, queue.closed) = (false, true);
        release(queue);
    }

    /// Whether the node is no longer a peer.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Whether the link is up.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.queue.lock().up
    }

    /// The number of dropped messages.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

impl Messages {
    fn push(&mut self, message: PeerMessage) {
        self.push_sized(size(&message), message);
    }

    #[inline]
    fn push_sized(&mut self, size: usize, message: PeerMessage) {
        self.bytes += size;
        if size >= LARGE_BYTES && matches!(message, PeerMessage::ForwardReply { .. }) {
            // It may be late, but not early: the peer must learn of an earlier request's refusal before it sees this one's result.
            self.large_answers += 1;
            self.queue.push_back(message);
        } else if self.large_answers == 0 {
            self.queue.push_back(message);
        } else {
            self.queue.insert(self.queue.len() - self.large_answers, message);
        }
    }

    /// Takes messages until their size reaches `share`. The last one may exceed it.
    fn take(&mut self, share: usize, out: &mut Vec<PeerMessage>) {
        if self.bytes <= share {
            out.extend(self.queue.drain(..));
            (self.bytes, self.large_answers) = (0, 0);
            return;
        }
        let mut bytes = 0;
        while bytes < share
            && let Some(message) = self.queue.pop_front()
        {
            let size = size(&message);
            self.bytes -= size;
            bytes += size;
            out.push(message);
        }
        self.large_answers = self.large_answers.min(self.queue.len());
    }

    /// The lane's limit with `message` in it. One log entry or reply that exceeds `limit` by itself does not count, because it could
    /// never be sent otherwise.
    fn limit_for(&mut self, message: &PeerMessage, size: usize, limit: usize) -> usize {
        if self.bytes < self.oversized {
            self.oversized = 0;
        }
        if self.oversized == 0 && size > limit && !matches!(message, PeerMessage::Forward { .. }) {
            self.oversized = size;
        }
        limit.saturating_add(self.oversized)
    }

    /// Drops the oldest messages until the rest fit. Returns how many were dropped.
    fn drop_oldest(&mut self, limit: usize) -> u64 {
        let mut dropped = 0;
        while self.bytes > limit
            && let Some(message) = self.queue.pop_front()
        {
            self.bytes -= size(&message);
            dropped += 1;
        }
        dropped
    }

    /// If the lane is full, replaces its messages by one "any key may have changed" per namespace and per redirect. Returns how many
    /// were replaced.
    fn merge_changes(&mut self, limit: usize) -> u64 {
        if self.bytes <= limit {
            return 0;
        }
        let merged = std::mem::take(self);
        let namespace = |message: &PeerMessage| match message {
            PeerMessage::Changed(changes) => Some(changes.namespace),
            _ => None,
        };
        let namespaces: BTreeSet<_> = merged.queue.iter().filter_map(namespace).collect();
        namespaces
            .into_iter()
            .for_each(|namespace| self.push(PeerMessage::Changed(Changes { namespace, keys: ChangedKeys::Unknown })));
        let redirect = |message: &PeerMessage| match message {
            PeerMessage::Clients(ClientMessage::Invalidate { namespace, source, target, .. }) => {
                Some((*namespace, *source, *target))
            }
            _ => None,
        };
        for (namespace, source, target) in merged.queue.iter().filter_map(redirect).collect::<BTreeSet<_>>() {
            self.push(PeerMessage::Clients(ClientMessage::Invalidate { namespace, source, target, keys: Reply::Null }));
        }
        merged.queue.len() as u64
    }

    /// Queues a message of the requests lane. Returns the ID of a request that does not fit. An answer is always
    /// queued, if necessary as a fault.
    fn push_request(&mut self, message: PeerMessage, limit: usize) -> Option<u64> {
        let size = size(&message);
        let limit = self.limit_for(&message, size, limit);
        let is_essential = || matches!(&message, PeerMessage::Forward { request, .. } if request.is_essential());
        let fits = self.bytes + size <= limit || (size <= SMALL_ANSWER_BYTES && is_essential());
        match message {
            PeerMessage::Forward { id, .. } if !fits => return Some(id),
            PeerMessage::ForwardReply { id, .. } if !fits && size > SMALL_ANSWER_BYTES => {
                // The request may have been a write that took effect.
                let outcome = ForwardedReply::Failed(Fault::OutcomeUnknown);
                self.push(PeerMessage::ForwardReply { id, outcome });
            }
            // The asker leaves this node out of its reply.
            PeerMessage::Clients(ClientMessage::Answer { id, .. }) if !fits && size > SMALL_ANSWER_BYTES => {
                self.push(PeerMessage::Clients(ClientMessage::Answer { id, reply: Reply::Null }));
            }
            message => self.push_sized(size, message),
        }
        None
    }
}

/// Whether a message is in the control lane.
pub(super) fn is_control(message: &PeerMessage) -> bool {
    Lane::of(message) == Lane::Control
}

/// The approximate size of a message.
#[inline]
pub(super) fn size(message: &PeerMessage) -> usize {
    let payload = match message {
        PeerMessage::Raft { message, .. } | PeerMessage::SnapshotOffer { message, .. } => {
            message.entries.iter().map(|e| e.data.len() + MESSAGE_OVERHEAD).sum()
        }
        other => payload_size(other),
    };
    payload + MESSAGE_OVERHEAD
}

fn payload_size(message: &PeerMessage) -> usize {
    match message {
        PeerMessage::Forward { request, .. } => request.work.size_bytes(),
        PeerMessage::ForwardReply { outcome: ForwardedReply::Done(reply, _), .. } => reply.size_bytes(),
        PeerMessage::SnapshotData { chunk, .. } => chunk.pairs.iter().map(|(k, v)| k.len() + v.len()).sum(),
        PeerMessage::Map { json: bytes } | PeerMessage::Users { encoded: bytes } | PeerMessage::Backup(bytes) => {
            bytes.len()
        }
        PeerMessage::MapDelta { json } => json.len(),
        PeerMessage::Publish(publication) => publication.channel.len() + publication.payload.len(),
        PeerMessage::Changed(changes) => {
            changes.keys.listed().into_iter().flatten().map(|(key, _)| key.len() + 16).sum()
        }
        PeerMessage::Clients(ClientMessage::Answer { reply, .. } | ClientMessage::Invalidate { keys: reply, .. }) => {
            reply.size_bytes()
        }
        PeerMessage::Clients(ClientMessage::Tenancy(json)) => json.len(),
        PeerMessage::Clients(
            ClientMessage::Subscriptions { counts, .. } | ClientMessage::Filter(FilterMessage::Uncounted(counts)),
        ) => counts.iter().map(|count| count.name.len() + 16).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
