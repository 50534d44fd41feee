//! A simulated node as the Redis connection sees it.

use super::misrouting::Misrouting;
use crate::invariants::Prefixes;
use crate::node::Waiter;
use crate::node::clients::Sent;
use cluster::{Publication, Unblock};
use command::{Parsed, Reply, SessionId};
use gateway::{Answer, Blocked, Call, ConnectionState, Context, Gateway, Outcome, RequestPath};
use node::{Shared, SnapshotRead, Task};
use redis_connection::{Delivery, Demand, Notice, Shell};
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId, WallMs};

/// Collects what a connection sends, for the node to carry out.
pub struct SimShell {
    pub(super) connection: u64,
    pub(super) session: SessionId,
    gateway: Arc<Gateway>,
    shared: Arc<Shared>,
    /// The node's clocks when commands last ran. Answers are timed by them too, which only metrics would show.
    pub(super) clocks: (Mono, WallMs),
    /// See `Shape::proxies`.
    pub(super) misrouting: Option<Misrouting>,
    pub(super) tasks: Vec<Sent>,
    /// The answer to a long read, which runs at once.
    pub(super) long_read: Option<Delivery<()>>,
    pub(super) released: Released,
    /// Messages that the connection has published itself.
    pub(super) published: Vec<Publication>,
    pub(super) prefixes: Prefixes,
}

/// What a closed connection has held on shards.
#[derive(Default)]
pub struct Released {
    /// Its blocking command, and how that ends.
    pub blocked: Option<(Blocked, Unblock)>,
    /// The shards that may hold its watches, with their leaders.
    pub watches: Vec<(SessionId, ShardId, Option<NodeId>)>,
}

impl SimShell {
    /// The shell of the connection with this number.
    pub fn new(
        connection: u64,
        session: SessionId,
        gateway: Arc<Gateway>,
        shared: Arc<Shared>,
        proxies: bool,
    ) -> SimShell {
        SimShell {
            connection,
            session,
            gateway,
            shared,
            clocks: (Mono(0), WallMs(0)),
            misrouting: proxies.then(|| Misrouting::new(connection, session)),
            tasks: Vec::new(),
            long_read: None,
            released: Released::default(),
            published: Vec::new(),
            prefixes: Prefixes::default(),
        }
    }
}

/// An answer that holds no memory of the budget.
pub(super) fn delivery((slot, part): (u64, u32), answer: Answer, index: u64) -> Delivery<()> {
    Delivery { slot, part, answer, index, memory: None, is_admitted: false, forwarded_to: None, hop: () }
}

impl Shell for SimShell {
    type Waiter = Waiter;
    type Hop = ();
    type Mark = ();

    fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    fn shared(&self) -> &Shared {
        &self.shared
    }

    fn lacks_memory(&self, _demand: Demand, _own: usize) -> bool {
        false
    }

    fn now(&self) -> Mono {
        self.clocks.0
    }

    fn wall(&self, _now: Mono) -> WallMs {
        self.clocks.1
    }

    fn cpu_ns(&self, _began: Mono, _now: Mono) -> u64 {
        0
    }

    fn waiter(&self, shard: ShardId, slot: u64, part: u32) -> Waiter {
        Waiter::Client { connection: self.connection, slot, part, shard }
    }

    fn send(&mut self, task: Task<Waiter>, path: RequestPath, _run_left: usize) {
        if let Waiter::Client { slot, .. } = task.to {
            self.prefixes.sent(slot, &task.request.work);
        }
        self.tasks.push((path, task));
    }

    /// The node takes the tasks of one instant together, however the input was cut.
    fn submit(&mut self) {}

    fn read_long(&mut self, read: Box<SnapshotRead>, to: Waiter) {
        let Waiter::Client { slot, part, .. } = to else { unreachable!("the waiter is the connection's own") };
        self.long_read = Some(delivery((slot, part), read.run(&|| true), read.index));
    }

    fn notify(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Unblock(blocked, how) => self.released.blocked = Some((blocked.clone(), how)),
            Notice::Unwatch(session, shard, leader) => self.released.watches.push((session, shard, leader)),
            // Long reads run at once on every node, so none is left to cancel.
            Notice::AbandonReads(_) => {}
            Notice::ProtocolError(_, error) => panic!("a connection refuses a well-formed request: {error}"),
            Notice::OutputLimitExceeded(..) | Notice::InputLimitExceeded(_) => {
                unreachable!("simulated clients stay within the limits on buffers")
            }
            Notice::HungUp { .. } => unreachable!("simulated clients get errors as replies"),
            Notice::Publish(messages) => self.published.extend(messages),
            Notice::UsersChanged | Notice::TrackingStarted | Notice::Pause(_) => {
                unreachable!("simulated clients defer only messages")
            }
        }
    }

    fn is_draining(&self) -> bool {
        false
    }

    fn closes_after_replies(&self) -> bool {
        false
    }

    fn pushes(&self) -> usize {
        0
    }

    fn next_push(&self, _is_behind_answers: bool) -> Option<Arc<Reply>> {
        None
    }

    fn set_sending(&self, _bytes: usize) {}

    /// Only where it changes something: an intercepted read shares no lock with the rest of its run.
    fn intercepts(&mut self, _state: &ConnectionState) -> bool {
        self.misrouting.is_some() || self.gateway.audit.is_enabled()
    }

    fn intercept(&self, state: &mut ConnectionState, parsed: Parsed, cx: Context<'_>) -> (Outcome, Option<Box<()>>) {
        let mut outcome = match &self.misrouting {
            Some(misrouting) => misrouting.command(state, parsed, cx),
            None => state.submit(parsed, cx),
        };
        // An audited command is recorded as it is sent, with an unknown outcome. The recorded seeds depend on that time.
        if cx.gateway.audit.is_enabled() {
            outcome.call = None;
        }
        (outcome, None)
    }

    fn trace_batch(&self, _state: &ConnectionState, _now: Mono) {}

    fn trace_call(&self, _: &ConnectionState, _: &Call, _: Option<Box<()>>, _: &Reply, (): (), _: Mono) {}
}
