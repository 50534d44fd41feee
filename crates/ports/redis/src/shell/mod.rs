//! The node as a [`Connection`] sees it.

mod trace;

use cluster::PeerMessage;
use command::{Parsed, Reply, SessionId};
use gateway::{Call, Client, ConnectionState, Context, Gateway, Outcome, Port, RequestPath};
use host::mailbox::{self, Mailbox, Waiter, Wakes};
use host::trace::{Hop, Leg};
use host::{Node, clock, cpu_time};
use node::{Shared, SnapshotRead, StateInput, Task};
use redis_connection::{Delivery, Demand, Notice, Options, Shell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Mono, ShardId, WallMs};
use trace::{Mark, Tracing};

/// A node logs that it has closed a connection to an unavailable shard at most once in this many nanoseconds.
const LOG_INTERVAL_NS: u64 = 5_000_000_000;

/// A connection of the server.
pub type Connection = redis_connection::Connection<NodeShell>;

/// One connection's access to the node.
pub struct NodeShell {
    pub node: Arc<Node>,
    pub mailbox: Arc<Mailbox>,
    /// This batch's requests for each local worker, and for the dispatcher.
    local: Vec<Vec<Task<Waiter>>>,
    dispatched: Vec<Task<Waiter>>,
    tracing: Tracing,
}

/// The connection of a client that has just been registered with this mailbox.
pub fn open(node: Arc<Node>, client: Arc<Client>, mailbox: Arc<Mailbox>, port: Port) -> Connection {
    let state = ConnectionState::new(SessionId { node: node.id, client: client.id }, port);
    let options = Options {
        pending_commands_max: node.config.limits.connection_queue,
        closes_when_unavailable: node.config.closes_when_unavailable,
    };
    let (memory, local) = (node.memory.budget.reserve(0), (0..node.workers.len()).map(|_| Vec::new()).collect());
    let shell = NodeShell { tracing: Tracing::new(&node), node, mailbox, local, dispatched: Vec::new() };
    Connection::new(shell, client, state, memory, options)
}

/// An answer from the mailbox, as the connection takes it.
#[inline]
pub fn delivery(delivery: mailbox::Delivery) -> Delivery<Hop> {
    let mailbox::Delivery { slot, part, answer, index, memory, is_admitted, hop } = delivery;
    let forwarded_to = if let Hop::Forwarded { node, .. } = hop { Some(node) } else { None };
    Delivery { slot, part, answer, index, memory, is_admitted, forwarded_to, hop }
}

impl Shell for NodeShell {
    type Waiter = Waiter;
    type Hop = Hop;
    type Mark = Mark;

    #[inline]
    fn gateway(&self) -> &Gateway {
        &self.node.gateway
    }

    #[inline]
    fn shared(&self) -> &Shared {
        &self.node.shared
    }

    fn lacks_memory(&self, demand: Demand, own: usize) -> bool {
        match demand {
            Demand::NewRequest => !self.node.memory.admits_request(own),
            Demand::GrownRequest => self.node.memory.must_refuse(own),
            Demand::Reply => self.node.memory.must_refuse_reply(own),
        }
    }

    #[inline]
    fn now(&self) -> Mono {
        clock::now()
    }

    #[inline]
    fn wall(&self, now: Mono) -> WallMs {
        clock::wall_at(now)
    }

    #[inline]
    fn cpu_ns(&self, began: Mono, now: Mono) -> u64 {
        cpu_time::spent_ns(began, now)
    }

    #[inline]
    fn waiter(&self, shard: ShardId, slot: u64, part: u32) -> Waiter {
        Waiter::Client { mailbox: self.mailbox.clone(), slot, part, shard, is_admitted: false, hop: Hop::None }
    }

    #[inline(always)]
    fn send(&mut self, task: Task<Waiter>, path: RequestPath, run_left: usize) {
        let tasks = match path {
            RequestPath::Local(worker) => &mut self.local[worker],
            RequestPath::Dispatched => &mut self.dispatched,
        };
        if tasks.capacity() == 0 {
            *tasks = Vec::with_capacity(1 + run_left);
        }
        tasks.push(task);
    }

    fn submit(&mut self) {
        if self.dispatched.is_empty() && self.local.iter().all(Vec::is_empty) {
            return;
        }
        let mut wakes = Wakes::default();
        for worker in 0..self.local.len() {
            if !self.local[worker].is_empty() {
                let tasks = std::mem::take(&mut self.local[worker]);
                self.node.submit_local(worker, tasks, &mut wakes);
            }
        }
        if !self.dispatched.is_empty() {
            self.node.submit_elsewhere(&mut self.dispatched, &mut wakes);
        }
        wakes.finish(&self.node.peers);
    }

    fn read_long(&mut self, read: Box<SnapshotRead>, to: Waiter) {
        let mut wakes = Wakes::default();
        self.node.read_long(to, read, &mut wakes);
        wakes.finish(&self.node.peers);
    }

    fn notify(&mut self, notice: Notice<'_>) {
        let node = &self.node;
        match notice {
            Notice::Unblock(blocked, how) => {
                let mut wakes = Wakes::default();
                node.unblock(blocked, how, &mut wakes);
                wakes.finish(&node.peers);
            }
            Notice::Unwatch(session, _, Some(leader)) if leader != node.id => {
                node.peers.send(leader, PeerMessage::SessionClosed { session })
            }
            Notice::Unwatch(session, shard, _) => node.send_to_state(shard, StateInput::SessionClosed(session)),
            Notice::AbandonReads(session) => node.peers.send_to_all(&PeerMessage::SessionClosed { session }),
            Notice::UsersChanged => node.users_changed(),
            Notice::TrackingStarted => node.peers.send_to_all(&PeerMessage::TrackingOn),
            Notice::Pause(pause) => node.relay.broadcast_pause(pause),
            Notice::Publish(publications) => node.relay.publish_to_peers(publications),
            Notice::ProtocolError(client, error) => tracing::debug!(client, %error, "protocol error"),
            Notice::OutputLimitExceeded(client, unread) => {
                tracing::info!(client, unread, "closed: the client's unread replies exceed its output buffer limit")
            }
            Notice::InputLimitExceeded(client) => {
                tracing::info!(client, "closed: unprocessed input exceeds client-query-buffer-limit")
            }
            Notice::HungUp { client, reply, is_draining } => self.count_hang_up(client, reply, is_draining),
        }
    }

    #[inline]
    fn is_draining(&self) -> bool {
        self.mailbox.is_draining()
    }

    #[inline]
    fn closes_after_replies(&self) -> bool {
        self.mailbox.closes_after_replies()
    }

    fn pushes(&self) -> usize {
        self.mailbox.pushes()
    }

    fn next_push(&self, is_behind_answers: bool) -> Option<Arc<Reply>> {
        if is_behind_answers { self.mailbox.next_push_behind_answers() } else { self.mailbox.next_push() }
    }

    fn set_sending(&self, bytes: usize) {
        self.mailbox.set_sending(bytes);
    }

    #[inline]
    fn intercepts(&mut self, state: &ConnectionState) -> bool {
        self.tracing.wants_trace(state)
    }

    fn intercept(&self, state: &mut ConnectionState, parsed: Parsed, cx: Context<'_>) -> (Outcome, Option<Box<Mark>>) {
        self.tracing.traced_command(&self.node.tracer, state, parsed, cx)
    }

    #[inline]
    fn trace_batch(&self, state: &ConnectionState, now: Mono) {
        trace::trace_batch(&self.node.tracer, state, now);
    }

    #[inline]
    fn trace_call(
        &self,
        state: &ConnectionState,
        call: &Call,
        mark: Option<Box<Mark>>,
        reply: &Reply,
        hop: Hop,
        now: Mono,
    ) {
        if mark.is_some() || self.node.tracer.is_slow(call.began(), now) {
            trace::finish(&self.node.tracer, state, call, mark, reply, Leg { hop, end: now });
        }
    }
}

impl NodeShell {
    fn count_hang_up(&self, client: u64, reply: &Reply, is_draining: bool) {
        let (closes, now) = (&self.node.meters.unavailable_closes, clock::now().0);
        let total = closes.count.fetch_add(1, Relaxed) + 1;
        let is_due = |at| (at <= now).then_some(now + LOG_INTERVAL_NS);
        if let Reply::Error(error) = reply
            && !is_draining
            && closes.log_at.try_update(Relaxed, Relaxed, is_due).is_ok()
        {
            tracing::warn!(client, %error, total, "closed a Redis connection because a shard that it needs is unavailable");
        }
    }
}
