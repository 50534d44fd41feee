//! Routes each request to the leader of its shard. It parks the request while there is no leader, forwards it when another node leads,
//! and resends it when leadership moves.
//!
//! A write whose answer was lost is resent under the same sequence number, and the leader replays its stored reply or runs it for the first
//! time. The outcome stays unknown only if no leader answers before the deadline. If this node becomes the leader, the resend is forwarded to
//! itself, so the shell must deliver messages to its own node in order. Below `Feature::ExactlyOnce`, and for control messages, nothing that
//! may have been proposed is sent again.
//!
//! A blocking command stays in flight until it is answered, however long that takes. An unblock, such as a disconnect, is sent after it.
//!
//! The requests of one session to one shard, a *stream*, take effect in order. A returned request is resent only when all later requests
//! of its stream have returned too, and fails if any of them has run. After a leader change, new requests of a stream wait for its
//! requests at the old leader. Each reply restarts the timeouts of its stream, and no request is sent behind a write that has failed
//! ([`crate::prefix`]).
//!
//! A request that returns after a split or merge follows its slot, once the cluster map names the new shard and its stream has no request
//! for that slot at the old shard.
//!
//! Invariants ([`Dispatcher::check_invariants`]):
//! - parked ≤ `PARKED_MAX` + `FORWARDED_MAX`; forwarded ≤ `FORWARDED_MAX` + `ESSENTIAL_RESERVE`; replica reads ≤ `FORWARDED_MAX`.
//! - All forwarded requests of a stream are at the same node.
//! - A write that may have run stays pending only if it has a sequence number.
//! - The open sequence numbers are exactly the numbers of the parked and forwarded requests, except blocking commands.

mod forwarded;
mod id_map;
mod parked;
mod postponed;
mod replica_reads;
mod sequences;

pub use postponed::Postponed;

use crate::io::Task;
use crate::prefix::DroppedWrites;
use crate::routes::{RouteTable, Shared};
use cluster::{Feature, PeerMessage, Unblock};
use command::{Fault, Reply, Scope, SessionId};
use forwarded::{Forwarded, StreamState};
use id_map::IdMap;
use postponed::{Held, Repeat};
use replica_reads::ReplicaRead;
use sequences::Sequences;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// Requests that may wait for a leader on one node, all shards together; one more is refused as overload.
pub const PARKED_MAX: usize = 16_384;
/// Requests that may be in flight to other nodes at once; one more is refused as overload.
pub const FORWARDED_MAX: usize = 65_536;
/// Unblock messages kept per node until its link is up again. Beyond this, the oldest are dropped. If the peer's process died, its waits
/// ended with it.
const ORPHANS_MAX: usize = 16_384;
/// The delay before a refused request is retried, so that two nodes with stale leader information do not bounce it between them.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The dispatcher's effects.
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

/// A request, with the history of its attempts. It is boxed, because it moves between many containers.
#[derive(Debug)]
struct Flight<R> {
    /// Its position in the order of arrival.
    order: u64,
    task: Task<R>,
    /// Assigned when it is first forwarded.
    sequence: Option<u64>,
    /// See `Forwarding::is_resend`.
    is_resend: bool,
    /// It is a write, and an attempt was abandoned.
    may_have_run: bool,
    /// The earliest time at which an abandoned attempt may have run.
    may_have_run_since: Option<Mono>,
    /// It is a read whose reply did not fit into a link's queue.
    was_dropped: bool,
    /// It has left a queue in which later requests of its stream stay. Only a forwarded request holds those back, so it is forwarded
    /// even if this node leads.
    has_parked_successors: bool,
    /// A local worker has returned it, and may still hold later requests of its stream.
    was_bounced: bool,
    /// Set on a read that was postponed.
    repeat: Option<Box<Repeat>>,
}

#[derive(Debug)]
struct Parked<R> {
    flight: Box<Flight<R>>,
    since: Mono,
    not_before: Mono,
}

/// The requests of one session to one shard.
type Stream = (ShardId, SessionId);

impl<R> Flight<R> {
    fn stream(&self) -> Stream {
        (self.task.request.shard, self.task.request.session)
    }

    /// Whether later requests of its connection may be on their way, and must not overtake it. An untracked request could fail at
    /// its worker, or return from there, after they have gone to the next leader.
    fn may_have_successors(&self, table: &RouteTable) -> bool {
        let Task { request, place, blocking, .. } = &self.task;
        // Requests of a `sharded` namespace have no place, and keep their order only within a slot.
        let is_ordered_by_slot = || matches!(request.work.scope(), Scope::Slot(_)) && table.is_sharded(request.shard);
        place.is_some() || (self.was_bounced && blocking.is_none() && is_ordered_by_slot())
    }

    /// Whether it arrived before `later` and belongs to `stream`.
    fn precedes(&self, later: &Flight<R>, stream: Stream) -> bool {
        self.order < later.order && self.stream() == stream
    }
}

/// Whether two requests are for keys of different slots.
fn differ_in_slot<R>(one: &Flight<R>, other: &Flight<R>) -> bool {
    let scopes = (one.task.request.work.scope(), other.task.request.work.scope());
    matches!(scopes, (Scope::Slot(one), Scope::Slot(other)) if one != other)
}

/// The pending requests of this node's clients, except those at a local worker.
#[derive(Debug)]
pub struct Dispatcher<R> {
    shared: Arc<Shared>,
    /// The route table, and the version at which it was taken.
    routes: (u64, Arc<RouteTable>),
    leader_wait: Duration,
    links: BTreeSet<NodeId>,
    parked: BTreeMap<ShardId, VecDeque<Parked<R>>>,
    parked_count: usize,
    forwarded: IdMap<Forwarded<R>>,
    replica_reads: BTreeMap<u64, ReplicaRead<R>>,
    streams: BTreeMap<Stream, StreamState>,
    held: BTreeMap<Stream, Held<R>>,
    dropped: DroppedWrites<SessionId>,
    has_slow_readers: bool,
    sequences: Sequences,
    /// Whether the cluster version allows resends.
    is_exactly_once: bool,
    resends: u64,
    /// The `Forward` ID of each session's forwarded blocking command.
    blocking: BTreeMap<SessionId, u64>,
    /// Unblock messages for waits that were abandoned at other nodes, to be sent when the link is up again.
    orphans: BTreeMap<NodeId, Vec<PeerMessage>>,
    next_id: u64,
    next_order: u64,
    /// The version of the cluster map by which the parked requests were routed; 0 when a request has yet to follow its slot.
    map_version: u64,
}

impl<R> Dispatcher<R> {
    /// A dispatcher that lets a request wait up to `leader_wait` for its shard to have a leader. `first_id` must differ between
    /// incarnations of the process, so that a late reply to an earlier incarnation matches no request.
    #[must_use]
    pub fn new(shared: Arc<Shared>, leader_wait: Duration, first_id: u64) -> Dispatcher<R> {
        Dispatcher {
            routes: (shared.version(), shared.table()),
            shared,
            leader_wait,
            links: BTreeSet::new(),
            parked: BTreeMap::new(),
            parked_count: 0,
            forwarded: IdMap::default(),
            replica_reads: BTreeMap::new(),
            streams: BTreeMap::new(),
            held: BTreeMap::new(),
            dropped: DroppedWrites::default(),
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

    /// Routes requests that one client has sent together, and leaves `tasks` empty.
    pub fn submit_pipeline(&mut self, tasks: &mut Vec<Task<R>>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let last_write = tasks.iter().rposition(|task| !task.request.work.is_read()).unwrap_or(0);
        tasks[..last_write].iter_mut().for_each(|task| task.precedes_write = true);
        out.reserve(tasks.len());
        tasks.drain(..).for_each(|task| self.submit(task, now, out));
    }

    /// Routes a request from a client of this node.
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

    /// Routes a request, or parks it behind the parked requests of its shard.
    fn send_in_order(&mut self, flight: Box<Flight<R>>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let parked = Parked { flight, since: now, not_before: now };
        if self.parked.contains_key(&parked.flight.task.request.shard) {
            self.park(parked, out);
        } else {
            self.route(parked, now, out);
        }
    }

    /// The local worker for a request that any replica can answer.
    fn served_here(&self, task: &Task<R>) -> Option<usize> {
        let table = task.request.work.awaited_events().map(|_| self.shared.table())?;
        let handle = table.shards.get(&task.request.shard)?;
        (handle.local.is_some() && !handle.is_quarantined()).then_some(handle.worker)
    }

    fn flight(&mut self, task: Task<R>) -> Box<Flight<R>> {
        self.next_order += 1;
        let order = self.next_order;
        Box::new(Flight {
            order,
            task,
            sequence: None,
            is_resend: false,
            may_have_run: false,
            may_have_run_since: None,
            was_dropped: false,
            has_parked_successors: false,
            was_bounced: false,
            repeat: None,
        })
    }

    /// Takes back a task from a local worker that does not lead its shard. Nothing was proposed.
    pub fn bounced(&mut self, task: Task<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let mut flight = self.flight(task);
        flight.was_bounced = true;
        if now >= flight.task.deadline {
            self.fail(flight, Fault::NoLeader, out);
        } else {
            self.park(Parked { flight, since: now, not_before: now + RETRY_DELAY }, out);
        }
    }

    /// A unique `Forward` ID. The reply is dropped unless the dispatcher sent the request itself.
    pub fn draw_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    /// The waiter of the request that is in flight under this `Forward` ID.
    pub fn waiter_mut(&mut self, id: u64) -> Option<&mut R> {
        let forwarded = self.forwarded.get_mut(id).map(|forwarded| &mut forwarded.flight.task);
        forwarded.or_else(|| self.replica_reads.get_mut(&id).map(|read| &mut read.task)).map(|task| &mut task.to)
    }

    /// Unblocks a blocking command that is parked or at a leader. The caller has already marked its task.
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
        let under_way = self.blocking.get(&session).and_then(|id| self.forwarded.get(*id));
        if let Some(f) = under_way.filter(|f| f.flight.task.is_wait(session, number)) {
            // It may have followed its slot to another shard.
            let shard = f.flight.task.request.shard;
            out.push(DispatchOutput::Send(f.to, PeerMessage::Unblock { shard, session, number, how }));
        }
    }

    fn take_parked(&mut self, shard: ShardId, which: impl Fn(&Flight<R>) -> bool) -> Vec<Box<Flight<R>>> {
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

    /// Fails the parked requests that precede `later` in its stream, because `later` has run or may have.
    fn overtaken(&mut self, later: &Flight<R>, out: &mut Vec<DispatchOutput<R>>) {
        let stream @ (shard, _) = later.stream();
        if !self.parked.contains_key(&shard) {
            return;
        }
        let is_sharded = self.shared.table().is_sharded(shard);
        // Order is not kept across slots, which a split may separate at any time.
        let is_earlier = |f: &Flight<R>| f.precedes(later, stream) && !(is_sharded && differ_in_slot(f, later));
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

    /// Handles timeouts and retries.
    pub fn tick(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        // An old table keeps the replicas that have left this node in memory.
        self.follow_routes();
        self.resend_from_deposed(now, out);
        self.unpark(now, out);
        self.expire_replica_reads(now, out);
        self.expire_forwarded(now, out);
        self.release_all(now, out);
        self.dropped.expire(now);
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

    /// Checks the invariants of the module. It walks all pending requests, so it is meant for the simulator and tests.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn check_invariants(&self) {
        let parked = || self.parked.values().flatten().map(|parked| &parked.flight);
        assert_eq!(parked().count(), self.parked_count, "every parked request is counted once");
        assert!(self.parked_count <= PARKED_MAX + FORWARDED_MAX, "parked requests are bounded");
        for (shard, queue) in &self.parked {
            assert!(!queue.is_empty(), "an empty queue is removed, because it would park new requests");
            let is_for_shard = |parked: &Parked<R>| parked.flight.task.request.shard == *shard;
            assert!(queue.iter().all(is_for_shard), "a request is parked in the queue of its shard");
        }
        assert!(self.replica_reads.len() <= FORWARDED_MAX, "replica reads are bounded");
        assert!(self.replica_reads.keys().all(|id| self.forwarded.get(*id).is_none()), "an ID names one request");
        assert!(self.orphans.keys().all(|node| !self.links.contains(node)), "unblock messages wait only for a link");
        self.check_forwarded();
        self.held.values().for_each(Held::check_invariants);

        let flights = || parked().chain(self.forwarded.values().map(|forwarded| &forwarded.flight));
        assert!(
            flights().all(|flight| !flight.may_have_run || flight.sequence.is_some()),
            "a write that may have run is resent only under its sequence number"
        );
        let non_blocking = flights().filter(|flight| flight.task.blocking.is_none());
        self.sequences.check_open(non_blocking.filter_map(|flight| flight.sequence).collect());
    }

    fn route(&mut self, parked: Parked<R>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let Parked { flight, since, .. } = parked;
        if let Some(how) = flight.task.ended() {
            return self.end_wait(flight, how, out);
        }
        if let Some(fault) = flight.task.place.and_then(|at| self.dropped.refusal(&flight.task.request.session, at)) {
            return self.fail(flight, fault, out);
        }
        // Its deadline may have passed while it waited for earlier requests.
        if now >= flight.task.deadline {
            return self.fail(flight, Fault::Deadline, out);
        }
        self.follow_routes();
        let (table, shard) = (&self.routes.1, flight.task.request.shard);
        self.is_exactly_once = table.map.cluster_version.allows(Feature::ExactlyOnce);
        if table.map.retired.contains_key(&shard.0) {
            return self.park(Parked { flight, since, not_before: now }, out);
        }
        let Some(handle) = table.shards.get(&shard) else { return self.fail(flight, Fault::NoLeader, out) };
        // Earlier requests of the stream may return from another node, and must not be overtaken.
        let pinned_to = self.streams.get(&flight.stream()).map(|state| state.node);
        let is_free = |leader| pinned_to.is_none_or(|node| node == leader);
        let gives_up = !flight.is_resend && now.since(since) >= RETRY_DELAY;
        let is_in_pipeline = self.is_exactly_once && flight.may_have_successors(table);
        let stays_tracked = pinned_to.is_some() || flight.is_resend || flight.has_parked_successors || is_in_pipeline;
        let worker = handle.worker;
        match handle.leader() {
            Some(leader) if leader == self.shared.node && !stays_tracked => {
                self.close(&flight);
                let task = Task { may_be_overtaken: true, ..flight.task };
                out.push(DispatchOutput::Local { worker, task })
            }
            Some(leader) if self.reaches(leader) && is_free(leader) => self.forward(leader, flight, now, out),
            None if gives_up && now.since(handle.leaderless_since()) > self.leader_wait => {
                self.fail(flight, Fault::NoLeader, out)
            }
            _ => self.park(Parked { flight, since, not_before: now }, out),
        }
    }

    fn follow_routes(&mut self) {
        let version = self.shared.version();
        if self.routes.0 != version {
            self.routes = (version, self.shared.table());
        }
    }

    fn reaches(&self, node: NodeId) -> bool {
        node == self.shared.node || self.links.contains(&node)
    }
}
