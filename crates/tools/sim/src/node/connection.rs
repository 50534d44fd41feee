//! One client's connection, served as crates/ports/redis/src/connection serves it, with words in place of bytes.

use super::Waiter;
use super::etcd_session::EtcdSession;
use bytes::Bytes;
use cluster::{CLUSTER_NAMESPACE, Freshness, Layout, Principal, Request, Unblock, Work};
use command::{Args, Command, Coordinate, Reply, Scope, SessionId};
use gateway::consistency::Ticket;
use gateway::etcd::{self, Route};
use gateway::pubsub::PushLimits;
use gateway::{
    Action, Answer, Blocked, ConnectionHandle, ConnectionState, Context, Finish, Gateway, Outcome, Pipeline, Port,
    RequestPath,
};
use node::{RouteTable, ShardHandle, Task};
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId, WallMs};
use workload::{EtcdCall, Isolation};

/// The handle of a simulated client, which is never killed with `CLIENT KILL` and whose pushes are not checked.
pub struct NoHandle;

impl ConnectionHandle for NoHandle {
    fn close(&self) {}

    fn resume(&self) {}

    fn drain(&self) {}

    fn close_after_replies(&self) {}

    fn unblock(&self, _number: u64, _how: Unblock) {}

    fn push(&self, _message: &Arc<Reply>, _limits: PushLimits, _now: Mono) {}
}

/// A task and its path.
pub type Sent = (RequestPath, Task<Waiter>);

/// A connection being served.
pub struct Connection {
    number: u64,
    node: NodeId,
    id: SessionId,
    state: ConnectionState,
    etcd: EtcdSession,
    /// Whether CLIENT REPLY throws the reply away.
    pipeline: Pipeline<bool>,
    /// Commands that were read and have not run.
    input: VecDeque<Args>,
    /// A command that waits until no request is in flight.
    awaiting_in_flight: Option<Args>,
    /// The route table when the latest command ran.
    table: Arc<RouteTable>,
    /// See `Shape::proxies`.
    pub proxies: bool,
    is_in_transaction: bool,
}

impl Connection {
    /// A connection with nothing read; `None` when there are too many.
    pub fn open(
        node: NodeId,
        gateway: &Gateway,
        table: Arc<RouteTable>,
        number: u64,
        port: Port,
        now: Mono,
    ) -> Option<Connection> {
        let (here, there) = (format!("sim{}:1", node.0), format!("client:{number}"));
        let client = gateway.clients.connect(there, here, now, Box::new(NoHandle)).ok()?;
        let id = SessionId { node, client: client.id };
        let (state, pipeline) = (ConnectionState::new(id, port), Pipeline::default());
        Some(Connection {
            number,
            node,
            id,
            state,
            etcd: EtcdSession::default(),
            pipeline,
            input: VecDeque::new(),
            awaiting_in_flight: None,
            table,
            proxies: false,
            is_in_transaction: false,
        })
    }

    /// The connection's ID in requests to shards.
    pub fn session_id(&self) -> SessionId {
        self.id
    }

    /// Shards that may hold watches of this connection.
    pub fn watched(&self, table: &RouteTable) -> Vec<ShardId> {
        self.state.watched_shards(table)
    }

    /// The blocking command in flight, if any.
    pub fn blocked(&self) -> Option<&Blocked> {
        self.pipeline.blocked()
    }

    /// Whether another command can run.
    pub fn has_more(&self) -> bool {
        let has_next =
            if self.awaiting_in_flight.is_some() { self.state.has_nothing_in_flight() } else { !self.input.is_empty() };
        has_next && self.blocked().is_none()
    }

    /// Reads commands.
    pub fn take(&mut self, commands: Vec<Vec<Bytes>>) {
        self.input.extend(commands.into_iter().map(|words| words.into_iter().collect::<Args>()));
    }

    /// Runs the commands that were read, up to one that waits.
    pub fn run(&mut self, gateway: &Gateway, table: &Arc<RouteTable>, now: Mono, wall: WallMs, out: &mut Vec<Sent>) {
        self.follow(table);
        while self.has_more()
            && !self.pipeline.has_stale_path(table, self.node)
            && let Some(args) = self.awaiting_in_flight.take().or_else(|| self.input.pop_front())
        {
            self.command(args, Context { gateway, table, now, wall }, out);
        }
    }

    fn follow(&mut self, table: &Arc<RouteTable>) {
        if !Arc::ptr_eq(&self.table, table) {
            self.pipeline.table_changed(&self.table, table);
            self.table = table.clone();
        }
    }

    /// Runs one command through the gateway.
    fn command(&mut self, args: Args, cx: Context<'_>, out: &mut Vec<Sent>) {
        // In the server, clients of an etcd namespace have a port of their own.
        if let Some(work) = workload::coordination::request(&args)
            && let Some(shard) = etcd_shard(cx.table)
        {
            return self.call(shard.id, work, None, cx, out);
        }
        if let Some(call) = EtcdCall::parse(&args)
            && let Some(shard) = etcd_shard(cx.table)
        {
            return match self.etcd.begin(shard.id, &call, cx) {
                Ok(ticket) => self.call(shard.id, call.work(), Some(ticket), cx, out),
                Err(refusal) => self.pipeline.ready(refusal, Vec::new(), false),
            };
        }
        if let Some(namespace) = Isolation::login(&args) {
            return self.log_in(namespace, cx);
        }
        let command = self.proxies.then(|| Command::parse(args.clone()).ok()).flatten();
        let Outcome { action, deferred, mute, .. } = self.state.command_with_plain_login(args, cx);
        let action = command.and_then(|command| self.proxied(command, &action, cx)).unwrap_or(action);
        assert!(deferred.is_empty(), "simulated clients neither subscribe nor publish");
        self.state.end_batch(cx.now, cx.wall, cx.gateway);
        self.state.local_stats.flush(&cx.gateway.stats, false);
        match action {
            Action::Reply(reply) => self.pipeline.ready(reply, deferred, mute),
            Action::Long(read) => self.pipeline.ready(read.run(&|| true).unwrap_or_else(Reply::from), deferred, mute),
            Action::AwaitInFlight(args) | Action::AwaitAudit(args, _) => self.awaiting_in_flight = Some(args),
            Action::Authenticate(_) => unreachable!("logins are checked at once"),
            Action::Export(_) => unreachable!("simulated clients export nothing"),
            Action::Delayed(..) => unreachable!("simulated tenants have only storage quotas"),
            Action::Paused(_) => unreachable!("simulated clients pause nobody"),
            Action::Dispatch(mut request, finish) => {
                request.shard = self.wrong_shard(&request, cx.table).unwrap_or(request.shard);
                let (path, slot) = self.pipeline.send_one(&request, finish, mute, &mut self.state, cx.table);
                let task = self.task(request, slot, 0, cx.now);
                self.pipeline.may_block(slot, &task);
                out.push((path, task));
            }
            Action::Fetch(request) => {
                let (path, slot) = self.pipeline.send_to_replica(&request, mute, &mut self.state, cx.table);
                out.push((path, self.task(request, slot, 0, cx.now)));
            }
            Action::FanOut(requests, finish) => {
                let (paths, slot) = self.pipeline.fan_out(&requests, finish, mute, &mut self.state, cx.table);
                for ((part, request), path) in (0..).zip(requests).zip(paths) {
                    out.push((path, self.task(request, slot, part, cx.now)));
                }
            }
        }
    }

    /// Another shard of a grown namespace, as an outdated cluster map would name. So commands on one key become transactions too.
    fn wrong_shard(&self, request: &Request, table: &RouteTable) -> Option<ShardId> {
        let is_plain = matches!(&request.work, Work::Single(command) if command.spec.has_keys())
            && request.freshness == Freshness::Latest;
        let strays = self.proxies && self.number.is_multiple_of(2) && is_plain && self.state.has_nothing_in_flight();
        let own = table.shards.get(&request.shard).filter(|shard| strays && shard.has_transactions())?;
        table.shards_of(own.namespace).nth(self.number as usize / 2 % 3).map(|shard| shard.id)
    }

    /// A request to the leader in place of a redirect.
    fn proxied(&mut self, command: Command, action: &Action, cx: Context<'_>) -> Option<Action> {
        match command.spec.name {
            "watch" | "multi" => self.is_in_transaction = true,
            "exec" | "discard" | "unwatch" => self.is_in_transaction = false,
            _ => {}
        }
        let is_redirect = matches!(action, Action::Reply(Reply::Error(line)) if line.starts_with("MOVED"));
        let Scope::Slot(slot) = command.scope() else { return None };
        let shard = cx.table.shard(CLUSTER_NAMESPACE, slot).filter(|_| is_redirect && !self.is_in_transaction)?;
        // Earlier requests about the slot may be at the shard that is taking it over.
        let is_ordered = cx.table.holder(CLUSTER_NAMESPACE, slot).is_some_and(|holder| holder.id == shard.id);
        (is_ordered && !command.may_wait()).then(|| {
            let work = Work::Single(command);
            let request = Request::new(shard.id, self.id, Principal::Client, work, cx.gateway.request_timeout_ms);
            Action::Dispatch(Request { resp: self.state.resp(), ..request }, Finish::Plain)
        })
    }

    /// Logs in to a namespace. The reply to a successful login is the number that its name has on this node's map.
    fn log_in(&mut self, namespace: &str, cx: Context<'_>) {
        // `proxied` knows only the namespace `cluster`.
        self.proxies = false;
        let words = ["AUTH".to_owned(), format!("{namespace}/default"), "any".to_owned()];
        let Action::Reply(reply) =
            self.state.command_with_plain_login(words.into_iter().map(Bytes::from).collect(), cx).action
        else {
            unreachable!("a login is the first command of its request, so nothing is under way")
        };
        let found = cx.table.map.namespace(namespace).filter(|_| !reply.is_error());
        self.pipeline.ready(found.map_or(reply, |(id, _)| Reply::Integer(id.into())), Vec::new(), false);
    }

    /// An etcd call, which is part of the connection's session if it has a ticket. The pipeline only keeps its reply in order.
    fn call(&mut self, shard: ShardId, work: Coordinate, ticket: Option<Ticket>, cx: Context<'_>, out: &mut Vec<Sent>) {
        let freshness = ticket.map_or(Freshness::Latest, |ticket| ticket.freshness);
        let (answer, index) = match etcd::route(shard, work, freshness, cx) {
            Ok(Route::Send(path, request)) => {
                let slot = self.pipeline.read_long(false);
                self.etcd.pending.extend(ticket.map(|ticket| (slot, ticket)));
                return out.push((path, self.task(request, slot, 0, cx.now)));
            }
            Ok(Route::Done(reply, index)) => (Ok(reply), index),
            Ok(Route::Long(read)) => (read.run(&|| true), read.index),
            Err(fault) => (Err(fault), 0),
        };
        let reply = match ticket {
            Some(ticket) => self.etcd.end(ticket, answer, index, cx.table),
            None => answer.unwrap_or_else(Reply::from),
        };
        self.pipeline.ready(reply, Vec::new(), false);
    }

    fn task(&self, request: Request, slot: u64, part: u32, now: Mono) -> Task<Waiter> {
        let to = Waiter::Client { connection: self.number, slot, part, shard: request.shard };
        Task::new(request, now, to)
    }

    /// An answer arrived.
    pub fn deliver(&mut self, slot: u64, part: u32, answer: Answer, index: u64, table: &Arc<RouteTable>) {
        self.follow(table);
        let answer = match self.etcd.pending.remove(&slot) {
            Some(ticket) => Ok(self.etcd.end(ticket, answer, index, table)),
            None => answer,
        };
        self.pipeline.deliver((slot, part), answer, index, &mut self.state, table);
    }

    /// The replies that are ready to be sent.
    pub fn ready(&mut self) -> Vec<Reply> {
        std::iter::from_fn(|| self.pipeline.pop()).filter(|(.., mute)| !mute).map(|(reply, ..)| reply).collect()
    }
}

/// The shard of the built-in etcd namespace, which clients use.
pub fn etcd_shard(table: &RouteTable) -> Option<&Arc<ShardHandle>> {
    table.shards.values().find(|shard| shard.layout == Layout::Coordination)
}
