//! Keeps a connection's replies in command order, whatever the order in which the shards answer.
//!
//! Each command gets a sequence number, its *slot* in the pipeline, under which its answers are delivered.

mod blocked;
#[cfg(test)]
mod tests;

pub use blocked::Blocked;

use crate::consistency::{Ticket, read_fault};
use crate::redis::action::{DeferredCommand, Finish};
use crate::redis::connection::ConnectionState;
use crate::redis::namespaces::DELETED;
use crate::routing::{Answer, RequestPath};
use cluster::{Request, Unblock, Work};
use command::{Fault, Reply, Retry};
use node::{RouteTable, ShardHandle, Task};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::{NodeId, ShardId};

/// The most pushes that wait behind replies. Further ones stay in the connection's mailbox, which is bounded in bytes.
const PUSHES_MAX: usize = 1024;

/// A command whose reply has not been emitted.
#[derive(Debug)]
struct Entry<M> {
    options: M,
    state: State,
    /// Commands to run when the reply is emitted.
    #[expect(clippy::box_collection, reason = "an entry above 128 bytes is moved by calls of `memcpy`")]
    deferred: Option<Box<Vec<DeferredCommand>>>,
    /// Counts towards `Pipeline::reads` until the reply is emitted.
    read: bool,
}

#[derive(Debug)]
enum State {
    Ready(Reply),
    /// Waits for one shard.
    Single {
        sent: SentRequest,
        /// `None` for `Finish::Plain`.
        finish: Option<Box<Finish>>,
    },
    /// Waits for a long read.
    Long,
    /// Waits for several shards.
    FannedOut(Box<FannedOut>),
}

#[derive(Debug)]
struct FannedOut {
    parts: Vec<SentRequest>,
    answers: Vec<Option<Answer>>,
    missing: usize,
    finish: Finish,
}

/// One request to a shard.
#[derive(Clone, Copy, Debug)]
struct SentRequest {
    ticket: Ticket,
    is_read: bool,
    /// The request goes to any replica that qualifies, and is not ordered with other requests.
    at_replica: bool,
    /// A transaction may answer it, so its index says nothing about the other shards.
    may_span_shards: bool,
}

/// The reply for a fault. If requests time out in the queue of the local replica, it names what they wait for.
#[cold]
fn explain(fault: Fault, shard: Option<&Arc<ShardHandle>>) -> Reply {
    match (&fault, shard.and_then(|shard| shard.wait_reason())) {
        (Fault::Overloaded | Fault::Deadline, Some(reason)) => {
            Reply::Error(format!("{fault} (the shard waits for {reason})").into())
        }
        _ => fault.into(),
    }
}

/// A command whose last answer has arrived.
#[derive(Debug)]
pub struct Delivered<'a, M> {
    /// The reply to the client.
    pub reply: &'a Reply,
    /// The options that were queued with the command.
    pub options: &'a mut M,
    /// The cluster rejected the command before it ran.
    pub refused: bool,
}

/// The commands of one connection whose replies have not been emitted. `M` holds the caller's options for each reply.
#[derive(Debug)]
pub struct Pipeline<M> {
    first: u64,
    entries: VecDeque<Entry<M>>,
    paths: SmallVec<[InFlight; 2]>,
    /// Shards were split or merged since the oldest request in flight was sent.
    shards_changed: bool,
    /// One of `paths` may lead to a local replica that was chosen for a weak read, and not as the leader.
    has_replica_path: bool,
    reads: usize,
    /// Bytes of replies that wait for earlier ones.
    ready_bytes: usize,
    blocked: Option<Blocked>,
    /// Reads that run from a snapshot.
    long_reads: usize,
    /// Pushes that wait behind replies, each with the slot before whose reply it is emitted.
    pushes: VecDeque<(u64, Arc<Reply>)>,
}

/// The unanswered requests to one shard. All of them took the same path.
#[derive(Debug)]
struct InFlight {
    shard: ShardId,
    path: RequestPath,
    count: usize,
}

impl<M> Default for Pipeline<M> {
    fn default() -> Pipeline<M> {
        Pipeline {
            first: 0,
            entries: VecDeque::new(),
            paths: SmallVec::new(),
            shards_changed: false,
            has_replica_path: false,
            reads: 0,
            ready_bytes: 0,
            blocked: None,
            long_reads: 0,
            pushes: VecDeque::new(),
        }
    }
}

impl<M> Pipeline<M> {
    /// The number of commands whose replies have not been emitted.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether every reply has been emitted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// A request takes the same path as those in flight to its shard, so that it cannot overtake them. Otherwise it
    /// goes directly to the local worker if this node leads the shard. A worker that loses leadership returns its
    /// requests in order.
    #[inline(always)]
    fn path(&self, request: &Request, table: &RouteTable, node: NodeId) -> RequestPath {
        let in_flight = self.paths.iter().find(|w| w.shard == request.shard);
        if let Some(InFlight { path: RequestPath::Dispatched, .. }) = in_flight {
            return RequestPath::Dispatched;
        }
        let Some(handle) = table.shards.get(&request.shard).filter(|h| h.local.is_some()) else {
            return RequestPath::Dispatched;
        };
        let here =
            if handle.leader() == Some(node) { RequestPath::Local(handle.worker) } else { RequestPath::Dispatched };
        in_flight.map_or(here, |w| w.path)
    }

    /// Records that the connection has switched to a newer route table.
    pub fn table_changed(&mut self, old: &RouteTable, new: &RouteTable) {
        let same =
            || old.map.next_shard == new.map.next_shard && old.serving().map(|s| s.id).eq(new.serving().map(|s| s.id));
        self.shards_changed |= !self.paths.is_empty() && !same();
    }

    /// Whether requests in flight took a path that is outdated, because this node gained or lost leadership of their
    /// shard, or shards were split or merged. The connection must send nothing until they are answered.
    ///
    /// A worker that loses leadership returns the requests that it has not run. A later request could overtake them:
    /// directly to the worker if this node leads again, through the dispatcher, which does not know what the worker
    /// holds, or by going to a shard that has taken over the hash slot.
    #[must_use]
    pub fn has_stale_path(&self, table: &RouteTable, node: NodeId) -> bool {
        if self.shards_changed && !self.paths.is_empty() {
            return true;
        }
        let led_here = |shard: &ShardId| table.shards.get(shard).is_some_and(|handle| handle.leader() == Some(node));
        self.paths.iter().any(|w| matches!(w.path, RequestPath::Local(_)) != led_here(&w.shard))
    }

    /// Whether a path can be stale although no leader and no route table has changed since its request was registered.
    #[must_use]
    pub fn may_have_replica_path(&self) -> bool {
        self.has_replica_path
    }

    /// Reads whose reply has not been emitted. Each reply may be large, so the caller limits their number.
    #[must_use]
    pub fn reads(&self) -> usize {
        self.reads
    }

    /// The approximate size of the replies that are complete but not emitted.
    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Queues a complete reply behind earlier ones.
    pub fn ready(&mut self, reply: Reply, deferred: Option<Vec<DeferredCommand>>, options: M) {
        self.ready_bytes += reply.size_bytes();
        self.entries.push_back(Entry {
            options,
            state: State::Ready(reply),
            deferred: deferred.map(Box::new),
            read: false,
        });
    }

    /// Attaches deferred commands to the latest command. They run when its reply is emitted.
    pub fn attach_deferred(&mut self, deferred: Vec<DeferredCommand>) {
        if let Some(latest) = self.entries.back_mut() {
            latest.deferred = Some(Box::new(deferred));
        }
    }

    /// Whether the next reply is complete.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.entries.front().is_some_and(|entry| matches!(entry.state, State::Ready(_)))
    }

    /// Registers a request to one shard. Returns its path and its slot.
    #[inline(always)]
    pub fn send_one(
        &mut self,
        request: &Request,
        finish: Finish,
        options: M,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> (RequestPath, u64) {
        let path = self.path(request, table, request.session.node);
        (path, self.send_along(path, request, finish, options, connection, table))
    }

    /// Registers the read of an `Action::Fetch`. Returns its path and its slot.
    pub fn send_to_replica(
        &mut self,
        request: &Request,
        options: M,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> (RequestPath, u64) {
        let path = RequestPath::Local(table.shards[&request.shard].worker);
        (path, self.send_along(path, request, Finish::Plain, options, connection, table))
    }

    #[inline(always)]
    fn send_along(
        &mut self,
        path: RequestPath,
        request: &Request,
        finish: Finish,
        options: M,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> u64 {
        let sent = self.send(path, request, connection, table);
        self.reads += usize::from(sent.is_read);
        let finish = match finish {
            Finish::Plain => None,
            finish => Some(Box::new(finish)),
        };
        self.push(State::Single { sent, finish }, options, sent.is_read)
    }

    /// Registers a long read. Returns its slot.
    pub fn read_long(&mut self, options: M) -> u64 {
        self.reads += 1;
        self.long_reads += 1;
        self.push(State::Long, options, true)
    }

    /// Whether a long read is in flight. Its reply may be of any size, so the connection should run no further command.
    #[must_use]
    pub fn has_long_read(&self) -> bool {
        self.long_reads > 0
    }

    /// Whether the request in `slot` only reads, so that its answer may be replaced by a refusal.
    #[must_use]
    pub fn is_read(&self, slot: u64) -> bool {
        let entry = slot.checked_sub(self.first).and_then(|at| self.entries.get(usize::try_from(at).ok()?));
        entry.is_some_and(|entry| {
            matches!(entry.state, State::Long | State::Single { sent: SentRequest { is_read: true, .. }, .. })
        })
    }

    /// Records the request in `slot` as the blocking command, if its task is one.
    #[inline(always)]
    pub fn may_block<R>(&mut self, slot: u64, task: &Task<R>) {
        if let (Some(blocking), Work::Blocking { number, .. }) = (&task.blocking, &task.request.work) {
            let (session, shard, ended) = (task.request.session, task.request.shard, blocking.ended.clone());
            let scope = task.request.work.scope();
            self.blocked = Some(Blocked { slot, session, shard, number: *number, scope, ended });
        }
    }

    /// The blocking command in flight, if any.
    #[must_use]
    pub fn blocked(&self) -> Option<&Blocked> {
        self.blocked.as_ref()
    }

    /// Registers requests to several shards. Returns the path of each, and their common slot. A weak read tries the local replica.
    pub fn fan_out(
        &mut self,
        requests: &[Request],
        finish: Finish,
        options: M,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> (Vec<RequestPath>, u64) {
        let send = |request: &Request| {
            let replica = table.shards.get(&request.shard).filter(|it| it.local.is_some() && request.is_replica_read());
            let path = match replica {
                Some(handle) => RequestPath::Local(handle.worker),
                None => self.path(request, table, request.session.node),
            };
            (path, self.send(path, request, connection, table))
        };
        let (paths, parts): (Vec<RequestPath>, Vec<SentRequest>) = requests.iter().map(send).unzip();
        let (answers, missing) = (parts.iter().map(|_| None).collect(), parts.len());
        self.reads += 1;
        (paths, self.push(State::FannedOut(Box::new(FannedOut { parts, answers, missing, finish })), options, true))
    }

    #[inline(always)]
    fn send(
        &mut self,
        path: RequestPath,
        request: &Request,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> SentRequest {
        let at_replica = path == RequestPath::Dispatched && request.is_replica_read();
        if at_replica {
            assert_eq!(connection.in_flight.count(request.shard), 0, "a read at a replica overtakes no request");
            connection.in_flight.at_replicas += 1;
            connection.in_flight.confirmation.sent();
        } else {
            connection.in_flight.sent(request.shard);
            self.sent(request.shard, path, request.is_replica_read());
        }
        let ticket = connection.reads.position.ticket(request.shard, request.freshness);
        let may_span_shards = connection.who.namespace.may_span_shards(request, table);
        connection.in_flight.spans_shards |= may_span_shards && !at_replica;
        SentRequest { ticket, is_read: request.work.is_read(), at_replica, may_span_shards }
    }

    fn sent(&mut self, shard: ShardId, path: RequestPath, is_replica_read: bool) {
        if let Some(in_flight) = self.paths.iter_mut().find(|w| w.shard == shard) {
            return in_flight.count += 1;
        }
        if self.paths.is_empty() {
            (self.shards_changed, self.has_replica_path) = (false, false);
        }
        self.has_replica_path |= is_replica_read;
        self.paths.push(InFlight { shard, path, count: 1 });
    }

    #[inline(always)]
    fn push(&mut self, state: State, options: M, read: bool) -> u64 {
        self.entries.push_back(Entry { options, state, deferred: None, read });
        self.first + self.entries.len() as u64 - 1
    }

    /// Records the answer to one part of the command in `slot`. The answer is no newer than log index `index`. `table`
    /// must be the latest route table. Returns the command's reply if this was the last part.
    #[inline(always)]
    pub fn deliver(
        &mut self,
        (slot, part): (u64, u32),
        answer: Answer,
        index: u64,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> Option<Delivered<'_, M>> {
        let at = slot.checked_sub(self.first).and_then(|at| usize::try_from(at).ok())?;
        connection.follow_map(table);
        let (reply, refused) = match (&self.entries.get(at)?.state, answer) {
            (&State::Single { sent, finish: None }, Ok(reply)) if self.blocked.is_none() => {
                leave_flight(sent, index, &mut self.paths, connection);
                (observe(sent, index, connection).err().unwrap_or(reply), false)
            }
            (_, answer) => self.reply_of(at, part, answer, index, connection, table)?,
        };
        self.ready_bytes += reply.size_bytes();
        let entry = &mut self.entries[at];
        entry.state = State::Ready(reply);
        let Entry { options, state: State::Ready(reply), .. } = entry else { return None };
        Some(Delivered { reply, options, refused })
    }

    /// `deliver` for any entry and answer. Returns the reply, and whether the command was refused.
    #[inline(never)]
    fn reply_of(
        &mut self,
        at: usize,
        part: u32,
        answer: Answer,
        index: u64,
        connection: &mut ConnectionState,
        table: &RouteTable,
    ) -> Option<(Reply, bool)> {
        let mut refused = answer.as_ref().is_err_and(|fault| fault.retry() != Retry::Unknown);
        let reply = match &mut self.entries[at].state {
            State::Ready(_) => return None,
            State::Long => {
                self.long_reads -= 1;
                answer.unwrap_or_else(Reply::from)
            }
            State::Single { sent, finish } => {
                let ended = self
                    .blocked
                    .take_if(|blocked| blocked.slot == self.first + at as u64)
                    .and_then(|_| connection.in_flight.blocked.take());
                let denial = ended.and_then(|ended| ended.denial).filter(|_| answer == Unblock::Error.answer());
                refused |= denial.is_some();
                let answer = denial.map_or(answer, Ok);
                let answer = complete(*sent, answer, index, &mut self.paths, connection);
                match finish.take() {
                    None => answer.unwrap_or_else(|fault| explain(fault, table.shards.get(&sent.ticket.shard))),
                    Some(finish) => finish.apply(vec![answer]),
                }
            }
            State::FannedOut(fanned_out) => {
                let FannedOut { parts, answers, missing, finish } = &mut **fanned_out;
                let Some(cell @ None) = answers.get_mut(part as usize) else { return None };
                let (sent, is_validation) = (parts[part as usize], matches!(finish, Finish::Validation));
                *cell = Some(if is_validation {
                    // It shows the session no data.
                    leave_flight(sent, 0, &mut self.paths, connection);
                    answer
                } else {
                    complete(sent, answer, index, &mut self.paths, connection)
                });
                *missing -= 1;
                if *missing > 0 {
                    return None;
                }
                refused = false;
                let answers = std::mem::take(answers).into_iter().flatten().collect();
                let reply = std::mem::replace(finish, Finish::Plain).apply(answers);
                if is_validation {
                    connection.end_validation(&reply);
                }
                reply
            }
        };
        Some((reply, refused))
    }

    /// Queues a push behind the pending replies, except that of a blocked command. Returns the push if there is nothing
    /// to wait for.
    pub fn queue_push(&mut self, message: Arc<Reply>) -> Option<Arc<Reply>> {
        let behind = self.first + self.entries.len() as u64 - u64::from(self.blocked.is_some());
        if behind == self.first {
            return Some(message);
        }
        self.pushes.push_back((behind, message));
        None
    }

    /// Whether there is space for another push.
    #[must_use]
    pub fn can_queue_push(&self) -> bool {
        self.pushes.len() < PUSHES_MAX
    }

    /// The next queued push, once the replies before it have been emitted.
    pub fn next_push(&mut self) -> Option<Arc<Reply>> {
        let (behind, _) = self.pushes.front()?;
        if *behind <= self.first { self.pushes.pop_front().map(|(_, message)| message) } else { None }
    }

    /// Removes the next reply if it is complete, with the deferred commands to run before it is emitted.
    #[inline(always)]
    pub fn pop(&mut self) -> Option<(Reply, Option<Vec<DeferredCommand>>, M)> {
        if !self.is_ready() {
            return None;
        }
        let entry = self.entries.pop_front()?;
        self.first += 1;
        self.reads -= usize::from(entry.read);
        match entry.state {
            State::Ready(reply) => {
                self.ready_bytes -= reply.size_bytes();
                Some((reply, entry.deferred.map(|commands| *commands), entry.options))
            }
            State::Single { .. } | State::Long | State::FannedOut(_) => None,
        }
    }
}

/// Takes a request out of flight, and advances the session's position to its answer.
fn complete(
    sent: SentRequest,
    answer: Answer,
    index: u64,
    paths: &mut SmallVec<[InFlight; 2]>,
    connection: &mut ConnectionState,
) -> Answer {
    leave_flight(sent, if answer.is_ok() { index } else { 0 }, paths, connection);
    match answer {
        Ok(reply) => Ok(observe(sent, index, connection).err().unwrap_or(reply)),
        // A write of unknown outcome may have been read before the deletion.
        Err(fault) if connection.who.namespace.is_deleted && fault.retry() != Retry::Unknown => Ok(DELETED),
        Err(fault) => Err(read_fault(sent.ticket.freshness, fault)),
    }
}

/// Advances the session's position to a reply. The error replaces that reply.
#[inline]
fn observe(sent: SentRequest, index: u64, connection: &mut ConnectionState) -> Result<(), Reply> {
    // Changes to users are not part of a namespace's history.
    if sent.ticket.shard == ShardId::SYSTEM {
        return Ok(());
    }
    let observed = connection.reads.observe(sent.ticket, index, sent.is_read);
    if sent.may_span_shards {
        connection.reads.position.void();
    }
    observed
}

/// `index` is that of the reply, or 0 after a fault.
#[inline]
fn leave_flight(sent: SentRequest, index: u64, paths: &mut SmallVec<[InFlight; 2]>, connection: &mut ConnectionState) {
    let shard = sent.ticket.shard;
    if sent.at_replica {
        connection.in_flight.at_replicas -= 1;
        return;
    }
    connection.in_flight.answered(shard, index);
    answered(paths, shard);
}

#[inline]
fn answered(paths: &mut SmallVec<[InFlight; 2]>, shard: ShardId) {
    if let Some(at) = paths.iter().position(|w| w.shard == shard) {
        paths[at].count -= 1;
        if paths[at].count == 0 {
            paths.swap_remove(at);
        }
    }
}
