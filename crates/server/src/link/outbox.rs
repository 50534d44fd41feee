//! Messages on their way to one peer, in lanes: what keeps the cluster together is never behind what clients want.
//!
//! | lane | what | without room |
//! |---|---|---|
//! | signs | liveness, heartbeats, votes | the oldest go: the next ones say the same |
//! | entries | Raft's appends and what belongs to snapshots | the oldest go: Raft sends them again |
//! | requests | forwarded requests and their answers | a request is refused; an answer that is large becomes a fault |
//! | news | messages of pub/sub | the oldest go: they are delivered at most once |
//! | changes | keys that changed, for clients that keep copies | all of them give way to one that says that any key may have |
//! | chunks | data of snapshots | the oldest go: the receiver asks again |
//!
//! Each lane holds at most the configured bytes. Every batch takes from all of them, so that none starves.
//!
//! The link's task writes the batches. While it has nothing to write, the connection lies here, and a sender that has collected a round
//! of messages writes them itself (`send_round`): waking the task would take longer than that.

use super::health::{LinkHealth, PeerEvent};
use super::wire::Wire;
use cluster::{Changes, ForwardedReply, PeerMessage};
use command::Fault;
use consensus::MessageKind;
use node::{MemoryBudget, Reservation};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use stdx::NodeId;
use tokio::sync::Notify;

/// Bytes a message takes besides its payload, roughly: for the bound only.
const MESSAGE_OVERHEAD: usize = 64;
/// An answer of at most so many bytes is always kept: their number is bounded by the requests that the peer may have
/// under way, and what a client is owed is not to be lost.
const SMALL_ANSWER_BYTES: usize = 4 * 1024;
/// A sender writes no more than so many bytes itself: it has other things to do.
const ROUND_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lane {
    Control,
    Entries,
    Requests,
    PubSub,
    Invalidations,
    Chunks,
}

/// In the order in which a batch takes from them, with the bytes it takes: together large enough to spread the cost of a
/// system call, small enough to stay in the cache and to keep no sign waiting.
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
            | PeerMessage::UsersWanted
            | PeerMessage::Users { .. } => Lane::Control,
            // Appends keep their order; everything else of Raft may overtake them.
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
            | PeerMessage::Strange { .. }
            | PeerMessage::ForwardReply { .. }
            | PeerMessage::SessionClosed { .. }
            | PeerMessage::Pause(_)
            | PeerMessage::Listen
            | PeerMessage::Deaf
            | PeerMessage::Unblock { .. } => Lane::Requests,
            PeerMessage::Publish(_) => Lane::PubSub,
            PeerMessage::Changed(_) => Lane::Invalidations,
            PeerMessage::SnapshotData { .. } => Lane::Chunks,
        }
    }
}

/// The queue of one peer. While no link stands nothing is kept: those who sent it learn that from the link's end.
#[derive(Debug)]
pub struct Outbox {
    queue: Mutex<Queue>,
    limit: usize,
    dropped: AtomicU64,
    pub health: LinkHealth,
}

#[derive(Debug, Default)]
struct Queue {
    lanes: [Messages; LANES.len()],
    /// The connection, while nobody writes to it.
    wire: Option<Wire>,
    /// How often a link began or ended: the connection of an earlier one is not taken back.
    generation: u64,
    /// What the lane of requests and replies holds.
    memory: Option<Reservation>,
    waker: Option<Waker>,
    up: bool,
    closed: bool,
}

#[derive(Debug, Default)]
struct Messages {
    queue: VecDeque<PeerMessage>,
    bytes: usize,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.queue.is_empty())
    }

    /// Moves a batch into `out`.
    fn take(&mut self, out: &mut Vec<PeerMessage>) {
        for (lane, share) in LANES {
            self.lanes[lane as usize].take(share, out);
        }
        self.account();
    }

    /// Queued replies are not encoded yet, which takes about twice their size. Entries share their bytes with the log.
    fn account(&mut self) {
        if let Some(memory) = &mut self.memory {
            memory.resize(2 * self.lanes[Lane::Requests as usize].bytes);
        }
    }

    /// Whether the link's task has something to do: to write, or to end.
    fn has_work(&self) -> bool {
        self.wire.as_ref().is_some_and(|wire| self.closed || !wire.is_flushed() || !self.is_empty())
    }
}

/// Lets go of a queue, and wakes its link's task if that has something to do.
fn release(mut queue: MutexGuard<'_, Queue>) {
    let waker = if queue.has_work() { queue.waker.take() } else { None };
    drop(queue);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Outbox {
    fn new(limit: usize, memory: &Arc<MemoryBudget>) -> Outbox {
        let queue = Mutex::new(Queue { memory: Some(memory.reserve(0)), ..Queue::default() });
        Outbox { queue, limit, dropped: AtomicU64::new(0), health: LinkHealth::default() }
    }

    /// Queues messages, in order within each lane. Returns the numbers of forwarded requests for which there was no room.
    fn send(&self, messages: impl Iterator<Item = PeerMessage>) -> Vec<u64> {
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
                messages.push(message);
                self.dropped.fetch_add(messages.drop_oldest(self.limit), Relaxed);
            }
        }
        queue.account();
        release(queue);
        refused
    }

    /// Writes a round of messages on the caller's thread if it is small and nothing is ahead of it; else it is queued.
    fn send_round(&self, messages: &mut Vec<PeerMessage>) {
        let is_small = messages.iter().map(size).sum::<usize>() <= ROUND_BYTES_MAX;
        let mut queue = self.queue.lock();
        let is_free = is_small && !queue.has_work();
        let (wire, generation) = (queue.wire.take_if(|_| is_free), queue.generation);
        drop(queue);
        let Some(mut wire) = wire else { return drop(self.send(messages.drain(..))) };
        wire.write(messages.drain(..));
        let mut queue = self.queue.lock();
        if queue.generation == generation {
            queue.wire = Some(wire);
        }
        release(queue);
    }

    /// The link's task has written all that it took.
    pub fn return_wire(&self, wire: Wire) {
        self.queue.lock().wire = Some(wire);
    }

    /// Moves a batch into `out`, and gives the connection for it; without any, the task is woken later. Ready with nothing once the peer is none any more, and has
    /// what was sent before.
    pub fn poll(&self, cx: &mut Context<'_>, out: &mut Vec<PeerMessage>) -> Poll<Option<Wire>> {
        let mut queue = self.queue.lock();
        if queue.has_work() {
            queue.take(out);
            return Poll::Ready(queue.wire.take().filter(|wire| !out.is_empty() || !wire.is_flushed()));
        }
        match &mut queue.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => queue.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Opens or closes the queue; what is in it belongs to the link before.
    pub fn set_up(&self, up: bool) {
        let mut queue = self.queue.lock();
        queue.up = up && !queue.closed;
        (queue.lanes, queue.wire) = Default::default();
        queue.generation += 1;
        queue.account();
    }

    /// The peer is none any more: its link ends when it has what was sent before.
    fn close(&self) {
        let mut queue = self.queue.lock();
        (queue.up, queue.closed) = (false, true);
        release(queue);
    }

    /// Whether the peer is none any more.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Whether a link stands.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.queue.lock().up
    }

    /// Messages that were thrown away.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

impl Messages {
    fn push(&mut self, message: PeerMessage) {
        self.bytes += size(&message);
        self.queue.push_back(message);
    }

    /// Takes messages of up to `share` bytes, the last one whole.
    fn take(&mut self, share: usize, out: &mut Vec<PeerMessage>) {
        let mut bytes = 0;
        while bytes < share
            && let Some(message) = self.queue.pop_front()
        {
            let size = size(&message);
            self.bytes -= size;
            bytes += size;
            out.push(message);
        }
    }

    /// Makes room by dropping the oldest. Returns how many.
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

    /// Makes room by saying less exactly what changed. Returns how many messages that took the place of.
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
        namespaces.into_iter().for_each(|namespace| self.push(PeerMessage::Changed(Changes { namespace, keys: None })));
        merged.queue.len() as u64
    }

    /// Queues a request, or returns its number; an answer is always queued, if need be as a fault.
    fn push_request(&mut self, message: PeerMessage, limit: usize) -> Option<u64> {
        let size = size(&message);
        let fits = self.bytes + size <= limit;
        match message {
            PeerMessage::Forward { id, .. } if !fits => return Some(id),
            PeerMessage::ForwardReply { id, .. } if !fits && size > SMALL_ANSWER_BYTES => {
                // What it answers may have been a write, and that has happened.
                let outcome = ForwardedReply::Failed(Fault::OutcomeUnknown);
                self.push(PeerMessage::ForwardReply { id, outcome });
            }
            message => self.push(message),
        }
        None
    }
}

/// Bytes of a message, roughly.
fn size(message: &PeerMessage) -> usize {
    let payload = match message {
        PeerMessage::Raft { message, .. } | PeerMessage::SnapshotOffer { message, .. } => {
            message.entries.iter().map(|e| e.data.len() + MESSAGE_OVERHEAD).sum()
        }
        PeerMessage::Forward { request, .. } => request.work.size_bytes(),
        PeerMessage::ForwardReply { outcome: ForwardedReply::Done(reply, _), .. } => reply.size_bytes(),
        PeerMessage::SnapshotData { chunk, .. } => chunk.pairs.iter().map(|(k, v)| k.len() + v.len()).sum(),
        PeerMessage::Map { json: bytes } | PeerMessage::Users { encoded: bytes } => bytes.len(),
        PeerMessage::Publish(publication) => publication.channel.len() + publication.payload.len(),
        PeerMessage::Changed(changes) => changes.keys.iter().flatten().map(|(key, _)| key.len() + 16).sum(),
        _ => 0,
    };
    payload + MESSAGE_OVERHEAD
}

/// The queues of all peers, which come and go with the nodes of the cluster.
#[derive(Debug, Default)]
pub struct Peers {
    outboxes: RwLock<BTreeMap<NodeId, Arc<Outbox>>>,
    limit: usize,
    memory: Arc<MemoryBudget>,
    changed: Notify,
}

impl Peers {
    /// Queues of which each lane holds at most `limit` bytes. There are no peers yet.
    #[must_use]
    pub fn new(limit: usize, memory: Arc<MemoryBudget>) -> Peers {
        Peers { limit, memory, ..Peers::default() }
    }

    /// From here on these are the peers.
    pub fn set_peers(&self, ids: &BTreeSet<NodeId>) {
        let mut outboxes = self.outboxes.write();
        outboxes.retain(|id, outbox| {
            let stays = ids.contains(id);
            if !stays {
                outbox.close();
            }
            stays
        });
        for id in ids {
            outboxes.entry(*id).or_insert_with(|| Arc::new(Outbox::new(self.limit, &self.memory)));
        }
        drop(outboxes);
        self.changed.notify_one();
    }

    /// Completes once the peers changed since the last time.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The queues there are.
    #[must_use]
    pub fn outboxes(&self) -> BTreeMap<NodeId, Arc<Outbox>> {
        self.outboxes.read().clone()
    }

    /// Sends one message that is no forwarded request; without a link it is dropped.
    pub fn send(&self, to: NodeId, message: PeerMessage) {
        self.send_all(to, &mut vec![message]);
    }

    /// Sends everything in `messages`, in order within each lane, and leaves it empty. Returns the numbers of forwarded
    /// requests for which there was no room.
    pub fn send_all(&self, to: NodeId, messages: &mut Vec<PeerMessage>) -> Vec<u64> {
        match self.outboxes.read().get(&to) {
            Some(outbox) if !messages.is_empty() => outbox.send(messages.drain(..)),
            _ => {
                messages.clear();
                Vec::new()
            }
        }
    }

    /// The same for all that one round of work has for a peer, none of which is a forwarded request. The caller may be the one who writes it.
    pub fn send_round(&self, to: NodeId, messages: &mut Vec<PeerMessage>) {
        let outbox = self.outboxes.read().get(&to).filter(|_| !messages.is_empty()).cloned();
        match outbox {
            Some(outbox) => outbox.send_round(messages),
            None => messages.clear(),
        }
    }

    /// Sends a message to every peer to which a link stands.
    pub fn send_to_all(&self, message: &PeerMessage) {
        self.outboxes.read().values().filter(|outbox| outbox.is_up()).for_each(|outbox| {
            outbox.send(std::iter::once(message.clone()));
        });
    }

    /// Messages that were thrown away, all peers together.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.outboxes.read().values().map(|outbox| outbox.dropped()).sum()
    }

    /// Tells the task that dials a peer what an inbound connection revealed.
    pub fn notify(&self, id: NodeId, event: PeerEvent) {
        if let Some(outbox) = self.outboxes.read().get(&id) {
            outbox.health.notify(event);
        }
    }

    /// The address and error of the last attempt to connect to a peer, if it failed.
    #[must_use]
    pub fn link_error(&self, id: NodeId) -> Option<String> {
        self.outboxes.read().get(&id)?.health.failure()
    }

    /// Whether a link to a peer stands.
    #[must_use]
    pub fn is_up(&self, id: NodeId) -> bool {
        self.outboxes.read().get(&id).is_some_and(|outbox| outbox.is_up())
    }
}

#[cfg(test)]
mod tests;
