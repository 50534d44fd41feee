//! Brings each request to the node that leads its shard. It parks the request while there is no leader, forwards it when another node leads,
//! and sends it again when leadership moves.
//!
//! A write whose answer was lost is resent under the same sequence number, and the leader replays its stored reply or runs it for the first
//! time. The outcome stays unknown only if no leader answers before the deadline. If this node becomes the leader, the resend is forwarded to
//! itself, so the shell must deliver messages to its own node in order. Below `Feature::ExactlyOnce`, and for control messages, nothing that
//! may have been proposed is sent again.
//!
//! A blocking command stays in flight until it is answered, however long that takes. What ends it here, such as a disconnect, is sent after it.
//!
//! The requests of one session to one shard, a *stream*, take effect in order. One that came back is sent again only when the later ones have
//! come back too. If one of those has run, the earlier one fails. After a leader change, new requests of a stream wait for those that are at
//! the old leader.
//!
//! A request that comes back after a split or merge follows its slot, once the cluster map says where to and nothing of its stream about that
//! slot is at the old shard.

mod forwarded;
mod postponed;
mod replica_reads;
mod sequences;

pub use postponed::Postponed;

use crate::io::Task;
use crate::routes::Shared;
use cluster::{Feature, Layout, PeerMessage, Unblock, Work};
use command::{Coordinate, Fault, Reply, Scope, SessionId};
use forwarded::{Forwarded, Place};
use postponed::{Held, Repeat};
use replica_reads::ReplicaRead;
use sequences::Sequences;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// Requests that may wait for a leader on one node, all shards together; one more is refused as overload.
pub const PARKED_MAX: usize = 16_384;
/// Requests that may be under way to other nodes at once; one more is refused as overload.
pub const FORWARDED_MAX: usize = 65_536;
/// Waits at one node that are to be ended when there is a link to it; of more the oldest are forgotten. Those of a process that
/// died are gone with it.
const ORPHANS_MAX: usize = 16_384;
/// How long before a request whose target refused it is tried again, so that two nodes with old knowledge do not play
/// ping-pong.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// What the dispatcher wants done.
#[derive(Debug)]
pub enum DispatchOutput<R> {
    /// Hand the task to the state side of a local worker.
    Local {
        /// The worker.
        worker: usize,
        /// The task.
        task: Task<R>,
    },
    /// Send to a peer, or to this node itself.
    Send(NodeId, PeerMessage),
    /// Answer the waiter. The number is a log index that the reply is no newer than, or 0 if none is known.
    Reply(R, Result<Reply, Fault>, u64),
}

/// A request, and what is known of its attempts.
#[derive(Debug)]
struct Flight<R> {
    /// Its place among all requests that came here.
    order: u64,
    task: Task<R>,
    /// Its number, from its first attempt on.
    sequence: Option<u64>,
    /// See `Forwarding::is_resend`.
    is_resend: bool,
    /// It is a write of which an attempt was abandoned.
    is_in_doubt: bool,
    /// The earliest time at which an abandoned attempt may have run.
    doubted_since: Option<Mono>,
    /// It is a read whose reply did not fit into a link's queue.
    was_dropped: bool,
    /// Set on a read that was postponed.
    repeat: Option<Box<Repeat>>,
}

#[derive(Debug)]
struct Parked<R> {
    flight: Flight<R>,
    since: Mono,
    not_before: Mono,
}

/// The requests of one session to one shard.
type Stream = (ShardId, SessionId);

impl<R> Flight<R> {
    fn stream(&self) -> Stream {
        (self.task.request.shard, self.task.request.session)
    }

    /// Whether it comes before `later` in the same stream.
    fn precedes(&self, later: &Flight<R>, stream: Stream) -> bool {
        self.order < later.order && self.stream() == stream
    }
}

/// Whether two requests are about keys of different slots.
fn is_elsewhere<R>(one: &Flight<R>, other: &Flight<R>) -> bool {
    let scopes = (one.task.request.work.scope(), other.task.request.work.scope());
    matches!(scopes, (Scope::Slot(one), Scope::Slot(other)) if one != other)
}

/// Requests of this node's clients that are not in the hands of a local worker.
#[derive(Debug)]
pub struct Dispatcher<R> {
    shared: Arc<Shared>,
    leader_wait: Duration,
    links: BTreeSet<NodeId>,
    parked: BTreeMap<ShardId, VecDeque<Parked<R>>>,
    parked_count: usize,
    forwarded: BTreeMap<u64, Forwarded<R>>,
    replica_reads: BTreeMap<u64, ReplicaRead<R>>,
    places: BTreeMap<Stream, Place>,
    held: BTreeMap<Stream, Held<R>>,
    has_slow_readers: bool,
    sequences: Sequences,
    /// Whether the cluster version allows resends.
    is_exactly_once: bool,
    resends: u64,
    /// Requests under way that may wait, by session.
    blocking: BTreeMap<SessionId, u64>,
    /// Waits at other nodes that nobody here knows any more, to be ended when there is a link.
    orphans: BTreeMap<NodeId, Vec<PeerMessage>>,
    next_id: u64,
    next_order: u64,
    /// Version of the cluster map by which those that are parked know their shard; 0 when one of them has yet to follow its slot.
    map_version: u64,
}

impl<R> Dispatcher<R> {
    /// A dispatcher that lets a request wait up to `leader_wait` for its shard to have a leader. `first_id` must differ
    /// between two lives of the process, so that a late answer to the one is no answer to the other.
    #[must_use]
    pub fn new(shared: Arc<Shared>, leader_wait: Duration, first_id: u64) -> Dispatcher<R> {
        Dispatcher {
            shared,
            leader_wait,
            links: BTreeSet::new(),
            parked: BTreeMap::new(),
            parked_count: 0,
            forwarded: BTreeMap::new(),
            replica_reads: BTreeMap::new(),
            places: BTreeMap::new(),
            held: BTreeMap::new(),
            has_slow_readers: false,
            sequences: Sequences::new(first_id),
            is_exactly_once: false,
            resends: 0,
            blocking: BTreeMap::new(),
            orphans: BTreeMap::new(),
            next_id: first_id,
            next_order: 0,
            map_version: 0,
        }
    }

    /// A request from a client of this node.
    pub fn submit(&mut self, task: Task<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        if let Some(worker) = self.served_here(&task) {
            out.push(DispatchOutput::Local { worker, task });
            return;
        }
        if task.request.is_replica_read() {
            return self.read_nearest(task, now, out);
        }
        let flight = self.flight(task);
        if self.must_hold(&flight) {
            self.held.entry(flight.stream()).or_default().flights.push_back(flight);
        } else {
            self.send_in_order(flight, now, out);
        }
    }

    /// Requests of a shard leave in the order in which they came.
    fn send_in_order(&mut self, flight: Flight<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let parked = Parked { flight, since: now, not_before: now };
        if self.parked.contains_key(&parked.flight.task.request.shard) {
            self.park(parked, out);
        } else {
            self.route(parked, now, out);
        }
    }

    /// The worker whose replica answers a request that any replica can.
    fn served_here(&self, task: &Task<R>) -> Option<usize> {
        let any_replica = matches!(task.request.work, Work::Coordinate(Coordinate::Events { .. }));
        let table = any_replica.then(|| self.shared.table())?;
        let handle = table.shards.get(&task.request.shard)?;
        (handle.local.is_some() && !handle.is_quarantined()).then_some(handle.worker)
    }

    fn flight(&mut self, task: Task<R>) -> Flight<R> {
        self.next_order += 1;
        let order = self.next_order;
        Flight {
            order,
            task,
            sequence: None,
            is_resend: false,
            is_in_doubt: false,
            doubted_since: None,
            was_dropped: false,
            repeat: None,
        }
    }

    /// A local worker does not lead the shard; nothing was proposed.
    pub fn bounced(&mut self, task: Task<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        if now >= task.deadline {
            out.push(DispatchOutput::Reply(task.to, Err(Fault::NoLeader), 0));
        } else {
            let flight = self.flight(task);
            self.park(Parked { flight, since: now, not_before: now + RETRY_DELAY }, out);
        }
    }

    /// A number for a `Forward` that no other one has. Unless the request is sent from here, its answer is dropped.
    pub fn draw_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    /// The waiter of the request that is in flight under this `Forward` ID.
    pub fn waiter_mut(&mut self, id: u64) -> Option<&mut R> {
        let forwarded = self.forwarded.get_mut(&id).map(|forwarded| &mut forwarded.flight.task);
        forwarded.or_else(|| self.replica_reads.get_mut(&id).map(|read| &mut read.task)).map(|task| &mut task.to)
    }

    /// Ends a blocking command, wherever it is. Its task is marked already; this finds those that are parked or at a leader.
    pub fn unblock(
        &mut self,
        shard: ShardId,
        session: SessionId,
        number: u64,
        how: Unblock,
        out: &mut Vec<DispatchOutput<R>>,
    ) {
        for flight in self.take_parked(shard, |flight| flight.task.is_wait(session, number)) {
            self.end_wait(flight, how, out);
        }
        let under_way = self.blocking.get(&session).and_then(|id| self.forwarded.get(id));
        if let Some(f) = under_way.filter(|f| f.flight.task.is_wait(session, number)) {
            // It may have followed its slot to another shard.
            let shard = f.flight.task.request.shard;
            out.push(DispatchOutput::Send(f.to, PeerMessage::Unblock { shard, session, number, how }));
        }
    }

    fn take_parked(&mut self, shard: ShardId, which: impl Fn(&Flight<R>) -> bool) -> Vec<Flight<R>> {
        let Some(queue) = self.parked.get_mut(&shard).filter(|queue| queue.iter().any(|p| which(&p.flight))) else {
            return Vec::new();
        };
        let (taken, rest): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(queue).into_iter().partition(|p| which(&p.flight));
        *queue = rest;
        if queue.is_empty() {
            self.parked.remove(&shard);
        }
        self.parked_count -= taken.len();
        taken.into_iter().map(|parked| parked.flight).collect()
    }

    /// A request has run, or may have: earlier ones of its stream that came back must not run any more.
    fn overtaken(&mut self, later: &Flight<R>, out: &mut Vec<DispatchOutput<R>>) {
        let stream @ (shard, _) = later.stream();
        if !self.parked.contains_key(&shard) {
            return;
        }
        let table = self.shared.table();
        let namespace = table.map.namespace_of(shard).and_then(|id| table.map.namespaces.get(&id));
        let is_sharded = namespace.is_some_and(|namespace| namespace.layout == Layout::Sharded);
        // Slots may part at any time.
        let is_earlier = |f: &Flight<R>| f.precedes(later, stream) && !(is_sharded && is_elsewhere(f, later));
        for flight in self.take_parked(shard, is_earlier) {
            self.fail(flight, Fault::NotLeader { leader: None }, out);
        }
    }

    /// A link to `node` is usable.
    pub fn link_up(&mut self, node: NodeId, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        self.links.insert(node);
        let orphans = self.orphans.remove(&node).unwrap_or_default();
        out.extend(orphans.into_iter().map(|message| DispatchOutput::Send(node, message)));
        self.unpark(now, out);
    }

    /// A shard's leader may have become known.
    pub fn leaders_changed(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        self.unpark(now, out);
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        self.leave_deposed(now, out);
        self.unpark(now, out);
        self.expire_replica_reads(now, out);
        self.expire_forwarded(now, out);
        self.release_all(now, out);
    }

    /// How many requests were resent because an answer was lost.
    #[must_use]
    pub fn resends(&self) -> u64 {
        self.resends
    }

    /// Requests waiting here for a leader or for a peer's answer.
    #[must_use]
    pub fn pending(&self) -> usize {
        let held: usize = self.held.values().map(|held| held.flights.len()).sum();
        self.parked_count + held + self.forwarded.len() + self.replica_reads.len()
    }

    fn route(&mut self, parked: Parked<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let Parked { flight, since, .. } = parked;
        if let Some(how) = flight.task.ended() {
            return self.end_wait(flight, how, out);
        }
        // It may have waited for those before it until nobody wants it any more.
        if now >= flight.task.deadline {
            return self.fail(flight, Fault::Deadline, out);
        }
        let (table, shard) = (self.shared.table(), flight.task.request.shard);
        self.is_exactly_once = table.map.cluster_version.allows(Feature::ExactlyOnce);
        if table.map.retired.contains_key(&shard.0) {
            return self.park(Parked { flight, since, not_before: now }, out);
        }
        let Some(handle) = table.shards.get(&shard) else { return self.fail(flight, Fault::NoLeader, out) };
        // Those before it may come back from another node, and must not be overtaken.
        let place = self.places.get(&flight.stream()).map(|place| place.node);
        let is_free = |leader| place.is_none_or(|node| node == leader);
        let gives_up = !flight.is_resend && now.since(since) >= RETRY_DELAY;
        match handle.leader() {
            Some(leader) if leader == self.shared.node && place.is_none() && !flight.is_resend => {
                self.close(&flight);
                let task = Task { may_be_overtaken: true, ..flight.task };
                out.push(DispatchOutput::Local { worker: handle.worker, task })
            }
            Some(leader) if self.reaches(leader) && is_free(leader) => self.forward(leader, flight, now, out),
            None if gives_up && now.since(handle.leaderless_since()) > self.leader_wait => {
                self.fail(flight, Fault::NoLeader, out)
            }
            _ => self.park(Parked { flight, since, not_before: now }, out),
        }
    }

    fn reaches(&self, node: NodeId) -> bool {
        node == self.shared.node || self.links.contains(&node)
    }

    /// Keeps a request for later, in order.
    fn park(&mut self, mut parked: Parked<R>, out: &mut Vec<DispatchOutput<R>>) {
        let flight = &mut parked.flight;
        if let Some(how) = flight.task.ended() {
            return self.end_wait(parked.flight, how, out);
        }
        let former = flight.stream();
        if let Err(fault) = self.shared.table().follow_slots(&mut flight.task.request) {
            return self.fail(parked.flight, fault, out);
        }
        if flight.task.request.shard != former.0
            && (self.is_accompanied(former, flight) || self.is_preceded(former, flight))
        {
            // It keeps its place among them until it is known what became of them, and is looked at again.
            flight.task.request.shard = former.0;
            self.map_version = 0;
        }
        // Those that were forwarded are bounded by `FORWARDED_MAX`.
        if self.parked_count >= PARKED_MAX + flight.sequence.map_or(0, |_| FORWARDED_MAX) {
            return self.fail(parked.flight, Fault::Overloaded, out);
        }
        self.parked_count += 1;
        let queue = self.parked.entry(flight.task.request.shard).or_default();
        let at = queue.iter().rposition(|p| p.flight.order < flight.order).map_or(0, |at| at + 1);
        queue.insert(at, parked);
    }

    /// Whether others of a stream are under way whose order with this request matters, whichever shard has its slot.
    fn is_accompanied(&self, those: Stream, flight: &Flight<R>) -> bool {
        let matters = |f: &Forwarded<R>| f.flight.stream() == those && !is_elsewhere(&f.flight, flight);
        self.places.contains_key(&those) && self.forwarded.values().any(matters)
    }

    /// Whether an earlier request of a stream is parked and has yet to follow the current map. By the time that it does, a merge may keep
    /// it at its shard, so a later one must not leave first.
    fn is_preceded(&self, those: Stream, later: &Flight<R>) -> bool {
        let precedes = |p: &Parked<R>| p.flight.precedes(later, those) && !is_elsewhere(&p.flight, later);
        self.map_version != self.shared.table().map.version
            && self.parked.get(&those.0).is_some_and(|queue| queue.iter().any(precedes))
    }

    /// The latest request under way of each stream.
    fn latest_forwarded(&self) -> BTreeMap<Stream, u64> {
        let mut latest = BTreeMap::new();
        for f in self.forwarded.values() {
            let order: &mut u64 = latest.entry(f.flight.stream()).or_default();
            *order = f.flight.order.max(*order);
        }
        latest
    }

    /// Dispatches again whatever may find a leader now, in order, and gives up on what waited too long.
    fn unpark(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        if self.parked_count == 0 {
            return;
        }
        let table = self.shared.table();
        if std::mem::replace(&mut self.map_version, table.map.version) != table.map.version && table.map.next_shard > 0
        {
            self.parked_count = 0;
            for parked in std::mem::take(&mut self.parked).into_values().flatten() {
                self.park(parked, out);
            }
        }
        let latest = self.latest_forwarded();
        for (shard, mut queue) in std::mem::take(&mut self.parked) {
            let reachable = table.shards.get(&shard).and_then(|h| h.leader()).is_some_and(|l| self.reaches(l));
            let mut held_up = !reachable;
            while let Some(parked) = queue.pop_front() {
                self.parked_count -= 1;
                let flight = &parked.flight;
                // A resend waits until its deadline, because giving up leaves an outcome unknown.
                let waited =
                    now >= flight.task.deadline || (!flight.is_resend && now.since(parked.since) >= self.leader_wait);
                // Nobody overtakes one that is not tried again yet, or whose successors are still under way.
                let followed = latest.get(&flight.stream()).is_some_and(|order| *order > flight.order);
                held_up |= now < parked.not_before || followed;
                if !held_up {
                    self.route(parked, now, out);
                } else if waited {
                    self.fail(parked.flight, Fault::NoLeader, out);
                } else {
                    self.parked_count += 1;
                    self.parked.entry(shard).or_default().push_back(parked);
                }
            }
        }
    }
}
