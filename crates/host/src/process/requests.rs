//! The path of a request through the node: to a worker or the dispatcher, and its answer back to a connection or a
//! peer.

use super::commands_in_flight::CommandsInFlight;
use super::first_request;
use super::reads::LongReads;
use super::return_paths::ReturnPaths;
use crate::mailbox::{Answer, Delivery, Mailbox, Waiter, Wakes};
use crate::trace::Hop;
use crate::{Node, clock};
use cluster::{ForwardedReply, PeerMessage, Request, Unblock};
use command::{Command, Fault, Reply};
use config::Config;
use gateway::etcd::Route;
use gateway::{Blocked, RequestPath};
use node::{DispatchOutput, Dispatcher, LARGE_BYTES, Shared, StateInput, Task, WRITE_COPIES};
use parking_lot::Mutex;
use platform::AbortOnPanic;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use stdx::NodeId;

/// Essential requests that may wait for a worker beyond `limits.worker_queue`.
const ESSENTIAL_RESERVE: usize = 16_384;

/// The requests that one connection of a peer has in flight here.
#[derive(Debug, Default)]
pub(super) struct Forwards {
    count: u32,
    /// The connection has closed, or the link to its node broke.
    is_abandoned: bool,
}

/// The requests that are under way between threads and nodes.
pub struct Routing {
    pub(super) dispatcher: Mutex<Dispatcher<Waiter>>,
    pub(super) return_paths: ReturnPaths,
    pub(super) commands_in_flight: Mutex<CommandsInFlight>,
    /// The forwarded requests in flight here, by peer and client ID.
    pub(super) forwarded: Mutex<BTreeMap<(NodeId, u64), Forwards>>,
    /// Reads that run from snapshots.
    pub long_reads: LongReads,
}

impl Routing {
    pub(super) fn new(config: &Config, shared: &Arc<Shared>) -> Routing {
        Routing {
            dispatcher: Mutex::new(Dispatcher::new(shared.clone(), config.timeouts.leader_wait, first_request())),
            return_paths: ReturnPaths::default(),
            commands_in_flight: Mutex::default(),
            forwarded: Mutex::default(),
            long_reads: LongReads::new(config.limits.memory.total_bytes),
        }
    }

    /// How many requests were resent because an answer was lost.
    #[must_use]
    pub fn resends(&self) -> u64 {
        self.dispatcher.lock().resends()
    }

    fn forward_ended(&self, from: NodeId, client: u64) {
        let mut forwarded = self.forwarded.lock();
        if let Some(forwards) = forwarded.get_mut(&(from, client)) {
            forwards.count -= 1;
            if forwards.count == 0 {
                forwarded.remove(&(from, client));
            }
        }
    }

    /// Whether a connection of a peer has requests in flight here.
    #[must_use]
    pub(crate) fn forwards_under_way(&self, from: NodeId, client: u64) -> bool {
        self.forwarded.lock().contains_key(&(from, client))
    }

    /// Marks the requests of these connections of a peer as abandoned.
    pub(crate) fn forwards_abandoned(&self, from: NodeId, clients: RangeInclusive<u64>) {
        let keys = (from, *clients.start())..=(from, *clients.end());
        self.forwarded.lock().range_mut(keys).for_each(|(_, forwards)| forwards.is_abandoned = true);
    }

    /// Whether the client behind a waiter is still there.
    pub(super) fn is_waiting(&self, waiter: &Waiter) -> bool {
        match waiter {
            // A call holds its mailbox for as long as it waits.
            Waiter::Client { mailbox, .. } => !mailbox.is_closed() && Arc::strong_count(mailbox) > 1,
            Waiter::Peer { node, client, .. } => {
                self.forwarded.lock().get(&(*node, *client)).is_some_and(|f| !f.is_abandoned)
            }
        }
    }
}

impl Node {
    /// Sends one request, and waits for its answer, which comes by the request's deadline or with the end of a long read.
    pub async fn call(&self, request: Request, path: RequestPath) -> Delivery {
        let (mailbox, mut wakes) = (Arc::new(Mailbox::default()), Wakes::default());
        let to = Waiter::only(mailbox.clone(), request.shard);
        let task = Task::new(request, clock::now(), to);
        match path {
            RequestPath::Local(worker) => self.submit_local(worker, vec![task], &mut wakes),
            RequestPath::Dispatched => self.submit_elsewhere(&mut vec![task], &mut wakes),
        }
        wakes.finish(&self.peers);
        mailbox.answer().await
    }

    /// Carries a routed request to its end. Returns its reply, and a log index that the reply is no newer than.
    pub async fn follow(&self, route: Route) -> Result<(Reply, u64), Fault> {
        let Delivery { answer, index, .. } = match route {
            Route::Done(reply, index) => return Ok((reply, index)),
            Route::Send(path, request) => self.call(request, path).await,
            Route::Long(read) => {
                let (mailbox, mut wakes) = (Arc::new(Mailbox::default()), Wakes::default());
                self.read_long(Waiter::only(mailbox.clone(), read.shard), read, &mut wakes);
                wakes.finish(&self.peers);
                mailbox.answer().await
            }
        };
        answer.map(|reply| (reply, index))
    }

    /// Hands tasks to a worker with one send. If its queue is full, all but the essential ones are refused.
    pub fn submit_local(&self, worker: usize, mut tasks: Vec<Task<Waiter>>, wakes: &mut Wakes) {
        let inbox = &self.workers[worker];
        if !inbox.tasks.admit(tasks.len()) {
            let is_admitted =
                |request: &Request| request.is_essential() && inbox.tasks.admit_with_reserve(1, ESSENTIAL_RESERVE);
            for task in tasks.extract_if(.., |task| !is_admitted(&task.request)) {
                self.refuse(task.to, Fault::Overloaded, wakes);
            }
            if tasks.is_empty() {
                return;
            }
        }
        let now = clock::now();
        tasks.iter_mut().for_each(|task| task.to.stamp_queued(task.request.shard, now));
        inbox.state.send(StateInput::Tasks(tasks));
    }

    /// Hands one client's tasks to the dispatcher, which finds their leader or replica.
    pub fn submit_elsewhere(&self, tasks: &mut Vec<Task<Waiter>>, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| {
            let now = clock::now();
            dispatcher.set_slow_readers(self.memory.has_slow_readers());
            dispatcher.submit_pipeline(tasks, now, out);
        });
    }

    /// A worker gave tasks back because it does not lead their shard. Those of peers are refused, and the others dispatched again.
    pub(crate) fn bounced(&self, tasks: Vec<(Task<Waiter>, Option<NodeId>)>, wakes: &mut Wakes) {
        let mut own = Vec::new();
        for (mut task, leader) in tasks {
            if matches!(task.to, Waiter::Peer { .. }) {
                self.refuse(task.to, Fault::NotLeader { leader }, wakes);
            } else {
                *task.to.hop_mut() = Hop::None;
                own.push(task);
            }
        }
        self.dispatch(wakes, |dispatcher, out| {
            let now = clock::now();
            own.into_iter().for_each(|task| dispatcher.bounced(task, now, out));
        });
    }

    /// Lets the dispatcher retry and expire requests.
    pub fn tick_dispatcher(&self, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| {
            dispatcher.set_slow_readers(self.memory.has_slow_readers());
            dispatcher.tick(clock::now(), out);
        });
    }

    /// Runs the dispatcher and carries out its effects.
    pub(super) fn dispatch(
        &self,
        wakes: &mut Wakes,
        f: impl FnOnce(&mut Dispatcher<Waiter>, &mut Vec<DispatchOutput<Waiter>>),
    ) {
        let mut out = Vec::new();
        // Held to the end, so that no later request of a connection overtakes what another thread dispatched.
        let mut dispatcher = self.routing.dispatcher.lock();
        // The dispatcher must not be used after a panic in it.
        let _guard = AbortOnPanic;
        f(&mut dispatcher, &mut out);
        self.carry_out(&mut dispatcher, out, wakes);
    }

    fn carry_out(&self, dispatcher: &mut Dispatcher<Waiter>, out: Vec<DispatchOutput<Waiter>>, wakes: &mut Wakes) {
        let mut local: BTreeMap<usize, Vec<Task<Waiter>>> = BTreeMap::new();
        let mut forwards: Vec<(NodeId, Vec<PeerMessage>)> = Vec::new();
        let count = out.len();
        for output in out {
            match output {
                DispatchOutput::Local { worker, task } => local.entry(worker).or_default().push(task),
                DispatchOutput::Send(to, message) => {
                    let at = forwards.iter().position(|(node, _)| *node == to).unwrap_or_else(|| {
                        forwards.push((to, Vec::with_capacity(count)));
                        forwards.len() - 1
                    });
                    forwards[at].1.push(message);
                }
                DispatchOutput::Reply(to, answer, index) => self.answer(to, answer, index, wakes),
            }
        }
        for (worker, tasks) in local {
            self.submit_local(worker, tasks, wakes);
        }
        let mut refused = Vec::new();
        for (to, mut messages) in forwards {
            stamp_forwarded(dispatcher, to, &messages);
            for id in self.peers.send_all(to, &mut messages) {
                dispatcher.replied(id, ForwardedReply::Failed(Fault::Overloaded), clock::now(), &mut refused);
            }
        }
        if !refused.is_empty() {
            self.carry_out(dispatcher, refused, wakes);
        }
    }

    /// Gives an answer to its waiter, with a log index that it is no newer than.
    #[inline(always)]
    pub fn answer(&self, to: Waiter, answer: Answer, index: u64, wakes: &mut Wakes) {
        match to {
            Waiter::Client { mailbox, slot, part, is_admitted, hop, .. } => {
                let large = answer.as_ref().ok().filter(|reply| reply.size_bytes() >= LARGE_BYTES);
                let memory = large.map(|reply| self.memory.budget.reserve(reply.memory_bytes()));
                wakes.deliver(mailbox, Delivery { slot, part, answer, index, memory, is_admitted, hop });
            }
            Waiter::Peer { node, id, client, .. } => {
                let outcome = answer.map_or_else(ForwardedReply::Failed, |reply| ForwardedReply::Done(reply, index));
                self.answer_peer(node, client, PeerMessage::ForwardReply { id, outcome }, wakes);
            }
        }
    }

    fn answer_peer(&self, node: NodeId, client: u64, reply: PeerMessage, wakes: &mut Wakes) {
        self.routing.forward_ended(node, client);
        wakes.send(node, reply);
    }

    /// Answers a waiter with a fault.
    pub fn refuse(&self, to: Waiter, fault: Fault, wakes: &mut Wakes) {
        self.answer(to, Err(fault), 0, wakes);
    }

    /// The waiter of a peer's request. Later reads of the same connection must not overtake it.
    pub(crate) fn forward_began(&self, from: NodeId, id: u64, request: &Request) -> Waiter {
        let client = request.session.client;
        let mut forwarded = self.routing.forwarded.lock();
        let forwards = forwarded.entry((from, client)).or_default();
        (forwards.count, forwards.is_abandoned) = (forwards.count + 1, false);
        drop(forwarded);
        let bytes = Some(request.work.size_bytes()).filter(|bytes| *bytes >= LARGE_BYTES);
        let _memory = bytes.map(|bytes| Arc::new(self.memory.budget.reserve(bytes * WRITE_COPIES)));
        Waiter::Peer { node: from, id, client, shard: request.shard, _memory, hop: Hop::None }
    }

    /// Tells a peer that its request waits here, so that it does not give up at the deadline.
    pub fn waits(&self, to: &Waiter, again: Option<Command>, wakes: &mut Wakes) {
        if let Waiter::Peer { node, id, .. } = *to {
            wakes.send(node, PeerMessage::ForwardReply { id, outcome: ForwardedReply::Waits(again) });
        }
    }

    /// Ends a connection's blocking command, wherever it is.
    pub fn unblock(&self, blocked: &Blocked, how: Unblock, wakes: &mut Wakes) {
        let Blocked { session, number, .. } = *blocked;
        blocked.end(how);
        for shard in blocked.candidate_shards(&self.shared.table()) {
            self.send_to_state(shard, StateInput::Unblock { shard, session, number, how });
            self.dispatch(wakes, |dispatcher, out| dispatcher.unblock(shard, session, number, how, out));
        }
    }
}

/// Tells the waiters of forwarded requests where and when they are sent.
fn stamp_forwarded(dispatcher: &mut Dispatcher<Waiter>, node: NodeId, messages: &[PeerMessage]) {
    let sent = clock::now();
    for message in messages {
        if let PeerMessage::Forward { id, request } = message
            && let Some(waiter) = dispatcher.waiter_mut(*id)
        {
            *waiter.hop_mut() = Hop::Forwarded { node, shard: request.shard, id: *id, sent };
        }
    }
}
