//! The protocol state of one Redis connection, and the dispatch of its commands.

use super::action::{Action, DeferredCommand, Finish, Outcome};
use super::audit::{Clearance, ConnectionAudit};
use super::auth::{BlockedCommand, Login, Verdict};
use super::clients::Profile;
use super::commands::{SyncHandshake, Tracking};
use super::consistency::Reads;
use super::context::{Context, Gateway};
use super::namespaces::NamespaceState;
use super::observe::{Call, LocalStats, TimingBatch};
use super::pause::PausedCommand;
use super::tenant::Tenancy;
use super::transaction::Queue;
use crate::pubsub::Subscriber;
use cluster::{
    CLUSTER_NAMESPACE, Consistency, DEFAULT_NAMESPACE, Freshness, Layout, NamespaceId, Request, Slot, SlotRange, Work,
};
use command::{Args, Command, Flag, Group, Reply, SessionId};
use node::{Read, RouteTable, ShardHandle};
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::ShardId;

/// The port that a client connected to. It chooses the namespace of a login that names none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// `listen.redis`.
    Plain,
    /// `listen.redis_cluster`.
    Cluster,
    /// A namespace's own port, which serves no other one.
    Namespace(NamespaceId),
}

impl Port {
    /// The namespace that a connection begins in.
    #[must_use]
    pub fn namespace(self) -> NamespaceId {
        match self {
            Port::Plain => DEFAULT_NAMESPACE,
            Port::Cluster => CLUSTER_NAMESPACE,
            Port::Namespace(namespace) => namespace,
        }
    }
}

/// CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplyMode {
    On,
    Off,
    /// After `SKIP`: the next command gets no reply.
    SkipNext,
}

/// Keys watched since the last EXEC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Watching {
    pub(super) shard: ShardId,
    pub(super) slot: Option<Slot>,
    /// The shard's term at the first `WATCH`. A later leader does not know the watches.
    pub(super) term: u64,
}

/// The state of one connection.
#[derive(Debug)]
pub struct ConnectionState {
    pub(super) id: SessionId,
    pub(super) port: Port,
    /// The commands are those of an HTTP request.
    pub(super) is_over_http: bool,
    pub(super) namespace: NamespaceId,
    pub(super) layout: Layout,
    /// Whether its namespace is a `single` one of several shards.
    pub(super) is_grown: bool,
    /// Set in an available namespace. `namespace` is then the site's ID.
    pub(super) site: Option<crate::sites::SiteView>,
    /// Whether its login chose the site.
    pub(super) is_site_named: bool,
    pub(super) namespace_state: Arc<NamespaceState>,
    /// The version of the cluster map that `layout`, `is_deleted` and `reads` follow.
    pub(super) seen_map: Option<u64>,
    pub(super) is_deleted: bool,
    pub(super) reads: Reads,
    pub(super) profile: Profile,
    pub(super) profile_changed: bool,
    /// `None` before the first command.
    pub(super) login: Option<Login>,
    /// The verdict on the credentials in the current command.
    pub(super) verdict: Option<Box<Verdict>>,
    pub(super) blocked: Option<Box<BlockedCommand>>,
    pub(super) reply_mode: ReplyMode,
    pub(super) queue: Option<Queue>,
    pub(super) watching: Option<Watching>,
    /// The slot ranges of every shard that was ever sent a `WATCH`. Their owners are notified when the connection
    /// closes.
    pub(super) watched_slots: SmallVec<[(NamespaceId, SlotRange); 2]>,
    pub(super) close: bool,
    pub(super) mute: bool,
    /// `None` until the first subscription.
    pub(super) subscriber: Option<Arc<Subscriber>>,
    /// CLIENT TRACKING, while it is on.
    pub(super) tracking: Option<Tracking>,
    pub(super) sync_handshake: SyncHandshake,
    /// The commands that the current command has deferred.
    pub(super) deferred: Vec<DeferredCommand>,
    /// A deferred command that has not run yet may change the meaning of later commands.
    pub(super) state_change_pending: bool,
    /// The size of the gateway's own replies within the latest transaction.
    pub(super) local_reply_bytes: usize,
    /// The number of blocking commands so far.
    blocking_count: u64,
    /// The number of requests in flight to each shard.
    in_flight_by_shard: SmallVec<[(ShardId, u32); 2]>,
    /// Calls counted since the last `LocalStats::flush`.
    pub local_stats: LocalStats,
    /// The current command, until it is counted or handed out in an `Outcome`.
    pub(super) call: Option<Call>,
    /// The current command was rejected before it ran.
    pub(super) refused: bool,
    pub(super) batch: TimingBatch,
    /// The random state that chooses the samples for hot spots.
    pub(super) hot_random: u64,
    pub(super) audit: ConnectionAudit,
    pub(super) tenancy: Tenancy,
    /// The argument of `POLDER TRACE`, until the command that it is for has run.
    pub(super) trace_parent: Option<Box<[u8]>>,
}

impl ConnectionState {
    /// A fresh connection: RESP2, database 0.
    #[must_use]
    pub fn new(id: SessionId, port: Port) -> ConnectionState {
        ConnectionState {
            id,
            port,
            is_over_http: false,
            namespace: port.namespace(),
            layout: if port == Port::Cluster { Layout::Sharded } else { Layout::Colocated },
            namespace_state: Arc::default(),
            seen_map: None,
            is_deleted: false,
            is_grown: false,
            site: None,
            is_site_named: false,
            reads: Reads::default(),
            profile: Profile { resp: 2, ..Profile::default() },
            profile_changed: true,
            login: None,
            verdict: None,
            blocked: None,
            reply_mode: ReplyMode::On,
            queue: None,
            watching: None,
            watched_slots: SmallVec::new(),
            close: false,
            mute: false,
            subscriber: None,
            tracking: None,
            sync_handshake: SyncHandshake::default(),
            deferred: Vec::new(),
            state_change_pending: false,
            local_reply_bytes: 0,
            blocking_count: 0,
            in_flight_by_shard: SmallVec::new(),
            local_stats: LocalStats::default(),
            call: None,
            refused: false,
            batch: TimingBatch::default(),
            hot_random: id.client,
            audit: ConnectionAudit::default(),
            tenancy: Tenancy::default(),
            trace_parent: None,
        }
    }

    /// The RESP version for the reply to the latest command.
    #[must_use]
    pub fn resp(&self) -> u8 {
        self.profile.resp
    }

    /// The profile to publish to the registry, if it changed since the last call.
    pub fn changed_profile(&mut self) -> Option<&Profile> {
        if !std::mem::take(&mut self.profile_changed) {
            return None;
        }
        self.profile.multi = self.queue.as_ref().map(Queue::len);
        Some(&self.profile)
    }

    /// Counts a request to `shard` as in flight.
    pub(crate) fn sent(&mut self, shard: ShardId) {
        match self.in_flight_by_shard.iter_mut().find(|(s, _)| *s == shard) {
            Some((_, n)) => *n += 1,
            None => self.in_flight_by_shard.push((shard, 1)),
        }
    }

    /// Counts a request to `shard` as answered.
    pub(crate) fn answered(&mut self, shard: ShardId) {
        if let Some(at) = self.in_flight_by_shard.iter().position(|(s, _)| *s == shard) {
            self.in_flight_by_shard[at].1 -= 1;
            if self.in_flight_by_shard[at].1 == 0 {
                self.in_flight_by_shard.swap_remove(at);
            }
        }
    }

    /// The number of this connection's requests in flight to `shard`.
    #[must_use]
    pub(crate) fn in_flight(&self, shard: ShardId) -> u32 {
        self.in_flight_by_shard.iter().find(|(s, _)| *s == shard).map_or(0, |(_, n)| *n)
    }

    pub(super) fn shards_in_flight(&self) -> impl Iterator<Item = ShardId> {
        self.in_flight_by_shard.iter().map(|(shard, _)| *shard)
    }

    /// The shards to notify when the connection closes: those that were sent a `WATCH`, and those that took over their
    /// slots.
    #[must_use]
    pub fn watched_shards(&self, table: &RouteTable) -> Vec<ShardId> {
        if self.watched_slots.is_empty() {
            return Vec::new();
        }
        let is_touched = |shard: &ShardHandle| {
            let overlaps =
                |watched: &SlotRange, slots: SlotRange| watched.start <= slots.end && slots.start <= watched.end;
            self.watched_slots
                .iter()
                .any(|(namespace, watched)| *namespace == shard.namespace && overlaps(watched, shard.extent().slots))
        };
        table.shards.values().filter(|shard| is_touched(shard)).map(|shard| shard.id).collect()
    }

    /// Parses, authorises and routes one command.
    pub fn command(&mut self, args: Args, cx: Context<'_>) -> Outcome {
        self.follow_map(cx.table);
        self.reads.begin_command();
        let reply_mode = self.reply_mode;
        self.mute = match reply_mode {
            ReplyMode::On => false,
            ReplyMode::Off => true,
            ReplyMode::SkipNext => {
                self.reply_mode = ReplyMode::On;
                true
            }
        };
        let action = match Command::checked(args) {
            Ok(command) => self.run(command, cx),
            Err(refused) => {
                self.fail_transaction();
                self.reject_call(refused.spec, cx);
                match refused.spec {
                    Some(spec) if spec.name == "exec" => self.abort_exec(refused.reply, cx),
                    _ => Action::Reply(refused.reply),
                }
            }
        };
        let clock = match &action {
            Action::Reply(reply) => self.record_local_reply(reply, cx),
            _ if action.is_postponed() || matches!(action, Action::Authenticate(_)) => {
                // The command will be submitted again, so undo its effects on the state.
                self.reply_mode = reply_mode;
                self.reads.undo_command();
                return Outcome { action, call: None, clock: false, deferred: Vec::new(), mute: false, close: false };
            }
            _ => false,
        };
        self.tally().usage.requests += 1;
        self.expire_caching();
        let (call, deferred) = (self.call.take(), std::mem::take(&mut self.deferred));
        Outcome { action, call, clock, deferred, mute: self.mute, close: self.close }
    }

    /// Whether the next command must wait until the pending deferred commands have run.
    #[must_use]
    pub fn is_state_change_pending(&self) -> bool {
        self.state_change_pending
    }

    fn run(&mut self, command: Command, cx: Context<'_>) -> Action {
        let spec = command.spec;
        if self.must_wait(&command) || (self.is_grown && self.needs_other_shard(&command, cx.table)) {
            return Action::AwaitInFlight(command.args);
        }
        let admitted = self.admit(&command, cx).and_then(|()| self.check_mode(spec));
        let admitted = admitted.and_then(|()| self.check_min_replicas(spec, cx));
        let admitted = admitted.and_then(|()| crate::versions::check_keys(&command, cx.table.map.cluster_version));
        if let Err(reply) = admitted.and_then(|()| crate::versions::check(spec, cx.table.map.cluster_version)) {
            self.audit_rejection(&command, &reply, cx);
            self.reject_call(Some(spec), cx);
            self.fail_transaction();
            let ends_transaction = spec.name == "exec" && self.queue.is_some();
            return if ends_transaction { self.abort_exec(reply, cx) } else { Action::Reply(reply) };
        }
        if let Some(pause) = self.namespace_state.pauses.active(cx.now)
            && self.is_paused_by(pause, &command, cx)
        {
            let pauses = self.namespace_state.pauses.clone();
            return Action::Paused(PausedCommand::new(command.args, pause, pauses, cx.now));
        }
        if !self.admit_tenant_at_once(spec)
            && let Some(action) = self.admit_tenant(&command, cx)
        {
            return action;
        }
        if spec.flags.has(Flag::NoAuth)
            && let Some(attempt) = self.login_attempt(&command, cx)
        {
            return Action::Authenticate(attempt);
        }
        // Without rules, only commands without keys and admin commands can be audited.
        let is_plain_data = || cx.table.map.audit.rules.is_empty() && spec.has_keys() && !spec.flags.has(Flag::Admin);
        if cx.gateway.audit.is_enabled() && !is_plain_data() {
            return self.run_audited(command, cx);
        }
        self.audit.awaited = None;
        self.serve(command, cx)
    }

    fn run_audited(&mut self, command: Command, cx: Context<'_>) -> Action {
        match self.audit_command(&command, cx) {
            Clearance::Run(None) => self.serve(command, cx),
            Clearance::Run(Some(audit)) => {
                let mut action = self.serve(command, cx);
                self.follow_audited(audit, &mut action, cx);
                action
            }
            Clearance::Wait(ticket) => Action::AwaitAudit(command.args, ticket),
            Clearance::Refuse(reply) => {
                self.reject_call(Some(command.spec), cx);
                // A refused `EXEC` ends its transaction.
                if self.queue.take().is_none() {
                    return Action::Reply(reply);
                }
                self.profile_changed = true;
                self.unwatch_all(reply, cx)
            }
        }
    }

    /// Runs a command that has passed all checks.
    fn serve(&mut self, command: Command, cx: Context<'_>) -> Action {
        let spec = command.spec;
        self.begin_call(&command, cx);
        if self.queue.is_some() && !runs_inside_multi(spec.name) {
            return self.enqueue(command, cx);
        }
        match served_by(spec) {
            ServedBy::Shard => self.data(command, cx),
            ServedBy::AllShards => self.on_all_shards(command, cx),
            ServedBy::Transactions => self.transaction(command, cx),
            ServedBy::Deferred => self.defer(None, command),
            ServedBy::System => self.change_users(command, cx),
            ServedBy::Gateway => self.serve_locally(command, cx),
        }
    }

    /// Runs a command of the gateway, and defers what involves other nodes.
    fn serve_locally(&mut self, command: Command, cx: Context<'_>) -> Action {
        if self.may_gather(&command, cx) {
            return self.defer(None, command);
        }
        let action = self.local(&command, cx);
        if self.deferred.is_empty() && self.gather_after(&command, cx).is_some() {
            self.defer(None, command);
        }
        action
    }

    /// Routes a command that reads or writes keys.
    pub(super) fn data(&mut self, command: Command, cx: Context<'_>) -> Action {
        let routed = match self.route(&command, cx) {
            Ok(routed) => routed,
            Err(reply) => {
                self.refused = true;
                return Action::Reply(reply);
            }
        };
        self.track_reads(&command, cx);
        let level = self.level(&command);
        self.run_on(routed.shard, command, level, cx)
    }

    /// Reads from the local replica where that meets `level`, and otherwise sends the command to the shard.
    pub(super) fn run_on(
        &mut self,
        shard: &ShardHandle,
        command: Command,
        level: Consistency,
        cx: Context<'_>,
    ) -> Action {
        self.sample_hot(shard.id, || command.first_key(), cx.gateway);
        let is_first = self.in_flight(shard.id) == 0;
        // A read behind the connection's own requests follows them to the leader.
        let freshness = match level {
            _ if is_first => self.reads.position.freshness(level, shard),
            Consistency::Session => Freshness::Ordered,
            _ => Freshness::Latest,
        };
        let work = if command.may_wait() {
            self.blocking_count += 1;
            Work::Blocking { command, number: self.blocking_count, waited_ms: 0 }
        } else {
            Work::Single(command)
        };
        let mut request = self.request(shard.id, work, cx);
        request.freshness = freshness;
        let (action, index) = match is_first.then(|| node::read(shard, &request, &cx.gateway.memory, cx.now, cx.wall)) {
            Some(Read::Done(reply, index)) => (Action::Reply(reply), index),
            Some(Read::Long(read)) => {
                self.keep_args_for_slow_log(&request.work, cx);
                let index = read.index;
                (Action::Long(read), index)
            }
            Some(Read::Miss(_)) if request.is_replica_read() => {
                self.keep_args_for_slow_log(&request.work, cx);
                return Action::Fetch(request);
            }
            Some(Read::Miss(_) | Read::Pass) | None => {
                self.keep_args_for_slow_log(&request.work, cx);
                if let Work::Blocking { command, .. } = &request.work {
                    self.blocked = Some(Box::new(BlockedCommand { command: command.clone(), denial: None }));
                }
                return Action::Dispatch(request, Finish::Plain);
            }
        };
        self.local_stats.local_read();
        let ticket = self.reads.position.ticket(shard.id, freshness);
        self.reads.observe(ticket, index, true).map_or_else(Action::Reply, |()| action)
    }

    /// Builds a request from this connection to the leader of a shard.
    pub(super) fn request(&self, shard: ShardId, work: Work, cx: Context<'_>) -> Request {
        Request {
            shard,
            session: self.id,
            db: self.profile.db,
            resp: self.profile.resp,
            timeout_ms: cx.gateway.request_timeout_ms.saturating_add(cx.gateway.settings.extra_script_ms()),
            freshness: Freshness::Latest,
            principal: self.principal(&work),
            forwarding: None,
            work,
        }
    }

    /// Whether all of this connection's requests to shards have been answered.
    #[must_use]
    pub fn has_nothing_in_flight(&self) -> bool {
        self.in_flight_by_shard.is_empty() && self.reads.at_replicas == 0
    }

    /// Whether a command must wait until no request is in flight.
    fn must_wait(&self, command: &Command) -> bool {
        // Reads at other replicas are unordered, so only reads that guarantee no order may run alongside them.
        if self.reads.at_replicas > 0 {
            return self.queue.is_some()
                || self.login.is_none()
                || !matches!(self.level(command), Consistency::Eventual | Consistency::Bounded(_));
        }
        // These may change the namespace, or report on earlier replies.
        let spec = command.spec;
        !self.in_flight_by_shard.is_empty()
            && (self.login.is_none()
                || (spec.group == Group::Connection
                    && matches!(spec.name, "auth" | "hello" | "polder|token" | "polder|lastread")))
    }

    /// The bytes of the commands that `MULTI` has queued.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::bytes)
    }

    /// Records a request that was refused before it was fully read. An open transaction will abort.
    pub fn refuse_request(&mut self, gateway: &Gateway, reply: &Reply) {
        self.queue.iter_mut().for_each(Queue::abandon);
        gateway.stats.reply(reply);
    }

    /// Makes the open transaction, if any, abort at `EXEC`.
    pub(super) fn fail_transaction(&mut self) {
        self.queue.iter_mut().for_each(Queue::fail_transaction);
    }
}

/// The component that serves a command.
pub(super) enum ServedBy {
    /// The shard of its keys.
    Shard,
    /// In a sharded namespace, every shard led here.
    AllShards,
    /// The connection's transaction state: `MULTI` and related commands.
    Transactions,
    /// The gateway, as a deferred command.
    Deferred,
    /// The system shard. Later commands wait for its answer.
    System,
    /// The gateway.
    Gateway,
}

impl ServedBy {
    /// Whether a data shard serves the command.
    pub(super) fn is_data(&self) -> bool {
        matches!(self, ServedBy::Shard | ServedBy::AllShards)
    }
}

pub(super) fn served_by(spec: &command::Spec) -> ServedBy {
    if spec.name.ends_with("|help") {
        return ServedBy::Gateway;
    }
    if matches!(spec.name, "client|tracking" | "client|pause" | "client|unpause") {
        return ServedBy::Deferred;
    }
    match spec.group {
        Group::Connection | Group::Cluster => ServedBy::Gateway,
        Group::Scripting => match spec.name {
            "script|load" | "script|exists" | "script|flush" => ServedBy::AllShards,
            "function|kill" => ServedBy::Gateway,
            name if name.starts_with("function|") => ServedBy::AllShards,
            _ if spec.has_keys() => ServedBy::Shard,
            _ => ServedBy::Gateway,
        },
        Group::Transactions => ServedBy::Transactions,
        Group::PubSub if spec.container.is_none() => ServedBy::Deferred,
        Group::PubSub => ServedBy::Gateway,
        Group::Server => match spec.name {
            "dbsize" | "flushall" | "flushdb" => ServedBy::AllShards,
            "memory|usage" | "swapdb" => ServedBy::Shard,
            "monitor" => ServedBy::Deferred,
            "acl|setuser" | "acl|deluser" => ServedBy::System,
            _ => ServedBy::Gateway,
        },
        Group::Generic if spec.flags.has(Flag::TouchesArbitraryKeys) || !spec.has_keys() => match spec.name {
            "wait" | "waitaof" => ServedBy::Gateway,
            "scan" | "keys" | "randomkey" => ServedBy::AllShards,
            _ => ServedBy::Shard,
        },
        _ => ServedBy::Shard,
    }
}

/// Commands that run at once after `MULTI` instead of being queued.
fn runs_inside_multi(name: &str) -> bool {
    matches!(name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}
