//! A connection's requests to shards: sending them, receiving their answers, and cleaning up when it closes.

use super::unavailable::unavailability;
use super::{Connection, Phase, ReplyOptions, tenant, trace};
use cluster::{PeerMessage, Request, Unblock};
use command::{Fault, SessionId};
use gateway::{Context, Finish, RequestPath};
use host::mailbox::{Delivery, Waiter, Wakes};
use host::trace::{Hop, Leg};
use node::{SnapshotRead, StateInput, Task};
use stdx::{Mono, ShardId, WallMs};

/// A connection's requests on their way to shards.
pub(super) struct Outbox {
    /// This batch's requests for each local worker, and for the dispatcher.
    local: Vec<Vec<Task<Waiter>>>,
    dispatched: Vec<Task<Waiter>>,
    pub(super) in_flight_bytes: usize,
    /// Whether the latest reply was large. The next one may well be, so reads are sent one at a time.
    pub(super) had_large_reply: bool,
}

impl Outbox {
    pub(super) fn new(workers: usize) -> Outbox {
        let local = (0..workers).map(|_| Vec::new()).collect();
        Outbox { local, dispatched: Vec::new(), in_flight_bytes: 0, had_large_reply: false }
    }
}

impl Connection {
    /// Without `finish`, the request is a read for the local replica.
    pub(super) fn dispatch(
        &mut self,
        request: Request,
        finish: Option<Finish>,
        mut options: ReplyOptions,
        now: Mono,
        wall: WallMs,
    ) {
        options.request_bytes = request.work.size_bytes();
        self.outbox.in_flight_bytes += options.request_bytes;
        let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
        let is_small = tenant::count_request(&mut self.state, &request, options.request_bytes, cx);
        // A request behind others of its connection would measure the client's own pipeline.
        options.is_sampled = is_small && self.pipeline.is_empty();
        let (path, slot) = match finish {
            Some(finish) => self.pipeline.send_one(&request, finish, options, &mut self.state, &self.table),
            None => self.pipeline.send_to_replica(&request, options, &mut self.state, &self.table),
        };
        if self.client.is_subscribed() && request.work.has_script() {
            self.script_order.script_sent(self.pipeline.len());
        }
        let task = self.task(request, slot, 0, now);
        self.pipeline.may_block(slot, &task);
        self.send(task, path);
    }

    pub(super) fn read_long(&mut self, read: Box<SnapshotRead>, options: ReplyOptions) {
        let (slot, mut wakes) = (self.pipeline.read_long(options), Wakes::default());
        self.node.read_long(self.waiter(read.shard, slot, 0), read, &mut wakes);
        wakes.finish(&self.node.peers);
    }

    fn send(&mut self, task: Task<Waiter>, path: RequestPath) {
        match path {
            RequestPath::Local(worker) => self.outbox.local[worker].push(task),
            RequestPath::Dispatched => self.outbox.dispatched.push(task),
        }
    }

    pub(super) fn fan_out(
        &mut self,
        requests: Vec<Request>,
        finish: Finish,
        options: ReplyOptions,
        now: Mono,
        wall: WallMs,
    ) {
        let (paths, slot) = self.pipeline.fan_out(&requests, finish, options, &mut self.state, &self.table);
        for ((part, request), path) in (0..).zip(requests).zip(paths) {
            let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
            self.state.charge_request(&request, request.work.size_bytes(), cx);
            let task = self.task(request, slot, part, now);
            self.send(task, path);
        }
    }

    fn task(&self, request: Request, slot: u64, part: u32, now: Mono) -> Task<Waiter> {
        let to = self.waiter(request.shard, slot, part);
        Task::new(request, now, to)
    }

    fn waiter(&self, shard: ShardId, slot: u64, part: u32) -> Waiter {
        Waiter::Client { mailbox: self.mailbox.clone(), slot, part, shard, is_admitted: false, hop: Hop::None }
    }

    /// Submits the batch's requests to the workers and the dispatcher.
    pub(super) fn submit(&mut self) {
        let mut wakes = Wakes::default();
        for worker in 0..self.outbox.local.len() {
            if !self.outbox.local[worker].is_empty() {
                let tasks = std::mem::take(&mut self.outbox.local[worker]);
                self.node.submit_local(worker, tasks, &mut wakes);
            }
        }
        if !self.outbox.dispatched.is_empty() {
            self.node.submit_elsewhere(&mut self.outbox.dispatched, &mut wakes);
        }
        wakes.finish(&self.node.peers);
    }

    pub(super) fn take_answers(&mut self) {
        let (now, wall) = self.refresh();
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for delivery in deliveries.drain(..) {
            let is_refused = self.cannot_hold(&delivery);
            let Delivery { slot, part, answer, index, memory, hop, .. } = delivery;
            let answer = if is_refused { Err(Fault::Overloaded) } else { answer };
            self.outbox.had_large_reply = memory.is_some();
            let is_cancelled = self.is_abandoned && answer == Unblock::Forced.answer();
            let may_hang_up = answer.is_err() && !is_cancelled && self.closes_when_unavailable();
            if let Some(done) = self.pipeline.deliver((slot, part), answer, index, &mut self.state, &self.table) {
                self.outbox.in_flight_bytes -= done.options.request_bytes;
                done.options.hangs_up = may_hang_up && unavailability(done.reply).is_some();
                done.options.mute |= is_cancelled;
                if done.options.hangs_up || is_cancelled {
                    self.phase = self.phase.max(Phase::Closing);
                }
                if let Some(call) = done.options.call.take() {
                    let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
                    let sampled_since = done.options.is_sampled.then(|| call.began());
                    tenant::count_reply(&mut self.state, done.reply, hop, sampled_since, cx);
                    if done.options.mark.is_some() || self.node.tracer.is_slow(call.began(), now) {
                        let (mark, leg) = (done.options.mark.take(), Leg { hop, end: now });
                        trace::finish(&self.node, &self.state, &call, mark, done.reply, leg);
                    }
                    self.state.finish_call(call, done.reply, done.refused, now, wall, &self.node.gateway);
                }
            }
            if memory.is_some() {
                self.account();
            }
        }
        self.deliveries = deliveries;
        self.is_abandoned = self.is_abandoned && self.is_blocked();
    }

    /// Cancels the long reads of a closed connection, here and on other nodes.
    pub(super) fn abandon_reads(&self) {
        self.mailbox.close();
        if self.pipeline.reads() > 0 && !self.state.has_nothing_in_flight() {
            let session = SessionId { node: self.node.id, client: self.client.id };
            self.node.peers.send_to_all(&PeerMessage::SessionClosed { session });
        }
    }

    /// Ends the connection's blocking command, if it has one and `number` is `None` or matches.
    pub(super) fn end_blocking(&mut self, number: Option<u64>, how: Unblock) {
        if number.is_none_or(|number| number == super::WAIT_NUMBER) {
            self.end_replica_wait(how);
        }
        self.cancel_blocking(number, how);
    }

    /// The same for a command that waits on a shard.
    pub(super) fn cancel_blocking(&self, number: Option<u64>, how: Unblock) {
        if let Some(blocked) = self.pipeline.blocked().filter(|b| number.is_none_or(|n| n == b.number)) {
            let mut wakes = Wakes::default();
            self.node.unblock(blocked, how, &mut wakes);
            wakes.finish(&self.node.peers);
        }
    }

    pub(super) fn unwatch_all(&self) {
        let session = SessionId { node: self.node.id, client: self.client.id };
        let table = self.node.shared.table();
        for shard in self.state.watched_shards(&table) {
            let leader = table.shards.get(&shard).and_then(|h| h.leader());
            match leader {
                Some(leader) if leader != self.node.id => {
                    self.node.peers.send(leader, PeerMessage::SessionClosed { session })
                }
                _ => self.node.send_to_state(shard, StateInput::SessionClosed(session)),
            }
        }
    }
}
