//! One connection: its protocol state, and what each of its commands leads to.

use super::action::{Action, Finish, Outcome, Turn};
use super::auth::Login;
use super::clients::Profile;
use super::commands::Tracking;
use super::consistency::Reads;
use super::context::{Context, Gateway};
use super::namespaces::NamespaceState;
use super::observe::{Call, Lap, Tally};
use super::pause::Held;
use super::queue::Queue;
use crate::pubsub::Subscriber;
use cluster::Work;
use cluster::{
    CLUSTER_NAMESPACE, Consistency, DEFAULT_NAMESPACE, Freshness, Layout, NamespaceId, Request, Slot, SlotRange,
};
use command::{Args, Command, Flag, Group, Reply, SessionId};
use node::{Read, RouteTable, ShardHandle};
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::ShardId;

/// The port that a client came by. It chooses the namespace of a login that names none.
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
    /// Said `SKIP`: nothing is said to the next command.
    SkipNext,
}

/// Keys watched since the last EXEC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Watching {
    pub(super) shard: ShardId,
    pub(super) slot: Option<Slot>,
    /// The shard's term when the first WATCH was sent: another leader knows nothing of it.
    pub(super) term: u64,
}

/// The state of one connection.
#[derive(Debug)]
pub struct Session {
    pub(super) id: SessionId,
    pub(super) port: Port,
    pub(super) namespace: NamespaceId,
    pub(super) layout: Layout,
    pub(super) state: Arc<NamespaceState>,
    /// The version of the cluster map that `layout`, `is_deleted` and `reads` follow.
    pub(super) seen_map: Option<u64>,
    pub(super) is_deleted: bool,
    pub(super) reads: Reads,
    pub(super) profile: Profile,
    pub(super) profile_changed: bool,
    /// Who the client is; `None` before its first command.
    pub(super) login: Option<Login>,
    pub(super) reply_mode: ReplyMode,
    pub(super) queue: Option<Queue>,
    pub(super) watching: Option<Watching>,
    /// The slots of each shard on which a watch was ever asked for: who has them is told when the connection ends.
    pub(super) touched: SmallVec<[(NamespaceId, SlotRange); 2]>,
    pub(super) close: bool,
    pub(super) mute: bool,
    /// What it subscribes to, once it has subscribed to anything.
    pub(super) subscriber: Option<Arc<Subscriber>>,
    /// CLIENT TRACKING, while it is on.
    pub(super) tracking: Option<Tracking>,
    /// Commands of the one that is being run that wait for their turn.
    pub(super) turns: Vec<Turn>,
    /// What the next commands mean depends on turns that are to be taken.
    pub(super) unsettled: bool,
    /// Bytes of what the gateway itself has answered to commands of the latest transaction.
    pub(super) answered_bytes: usize,
    /// Commands so far that may have waited.
    waits: u64,
    /// Requests under way.
    outstanding: SmallVec<[(ShardId, u32); 2]>,
    /// Calls counted since the last `Tally::flush`.
    pub tally: Tally,
    /// The command that is being carried out, until it is counted or given to whoever waits for its answer.
    pub(super) call: Option<Call>,
    /// It was refused before it ran.
    pub(super) refused: bool,
    pub(super) lap: Lap,
}

impl Session {
    /// A fresh connection: RESP2, database 0.
    #[must_use]
    pub fn new(id: SessionId, port: Port) -> Session {
        Session {
            id,
            port,
            namespace: port.namespace(),
            layout: if port == Port::Cluster { Layout::Sharded } else { Layout::Colocated },
            state: Arc::default(),
            seen_map: None,
            is_deleted: false,
            reads: Reads::default(),
            profile: Profile { resp: 2, ..Profile::default() },
            profile_changed: true,
            login: None,
            reply_mode: ReplyMode::On,
            queue: None,
            watching: None,
            touched: SmallVec::new(),
            close: false,
            mute: false,
            subscriber: None,
            tracking: None,
            turns: Vec::new(),
            unsettled: false,
            answered_bytes: 0,
            waits: 0,
            outstanding: SmallVec::new(),
            tally: Tally::default(),
            call: None,
            refused: false,
            lap: Lap::default(),
        }
    }

    /// RESP version in which the reply to the latest command is to be encoded.
    #[must_use]
    pub fn resp(&self) -> u8 {
        self.profile.resp
    }

    /// What CLIENT LIST should say, if it changed since the last call.
    pub fn changed_profile(&mut self) -> Option<&Profile> {
        if !std::mem::take(&mut self.profile_changed) {
            return None;
        }
        self.profile.multi = self.queue.as_ref().map(Queue::len);
        Some(&self.profile)
    }

    /// A request of this connection is under way to `shard`.
    pub(crate) fn sent(&mut self, shard: ShardId) {
        match self.outstanding.iter_mut().find(|(s, _)| *s == shard) {
            Some((_, n)) => *n += 1,
            None => self.outstanding.push((shard, 1)),
        }
    }

    /// A request of this connection to `shard` was answered.
    pub(crate) fn answered(&mut self, shard: ShardId) {
        if let Some(at) = self.outstanding.iter().position(|(s, _)| *s == shard) {
            self.outstanding[at].1 -= 1;
            if self.outstanding[at].1 == 0 {
                self.outstanding.swap_remove(at);
            }
        }
    }

    /// Requests of this connection under way to `shard`.
    #[must_use]
    pub(crate) fn under_way(&self, shard: ShardId) -> u32 {
        self.outstanding.iter().find(|(s, _)| *s == shard).map_or(0, |(_, n)| *n)
    }

    /// Shards that may hold watches of this connection, to be told when it ends: those that were asked for one, and those that took
    /// slots over from them.
    #[must_use]
    pub fn watched_shards(&self, table: &RouteTable) -> Vec<ShardId> {
        if self.touched.is_empty() {
            return Vec::new();
        }
        let is_touched = |shard: &ShardHandle| {
            let overlaps =
                |watched: &SlotRange, slots: SlotRange| watched.start <= slots.end && slots.start <= watched.end;
            self.touched
                .iter()
                .any(|(namespace, watched)| *namespace == shard.namespace && overlaps(watched, shard.extent().slots))
        };
        table.shards.values().filter(|shard| is_touched(shard)).map(|shard| shard.id).collect()
    }

    /// What the words of one command lead to.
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
                self.spoil();
                self.turned_away(refused.spec, cx);
                Action::Reply(refused.reply)
            }
        };
        let clock = match &action {
            Action::Reply(reply) => self.answered_here(reply, cx),
            Action::Hold(_) | Action::Defer(_) => {
                // As if it had not been said yet.
                self.reply_mode = reply_mode;
                self.reads.undo_command();
                return Outcome { action, call: None, clock: false, turns: Vec::new(), mute: false, close: false };
            }
            _ => false,
        };
        self.forget_choice();
        let (call, turns) = (self.call.take(), std::mem::take(&mut self.turns));
        Outcome { action, call, clock, turns, mute: self.mute, close: self.close }
    }

    /// Whether no further command may be taken up before the turns that earlier ones wait for were taken.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.unsettled
    }

    fn run(&mut self, command: Command, cx: Context<'_>) -> Action {
        let spec = command.spec;
        if self.must_wait(&command) {
            return Action::Defer(command.args);
        }
        if let Err(reply) = self.admit(&command, cx).and_then(|()| self.check_mode(spec)) {
            self.turned_away(Some(spec), cx);
            self.spoil();
            return Action::Reply(reply);
        }
        if let Some(pause) = self.state.pauses.in_force(cx.now)
            && self.waits_for(pause, &command, cx)
        {
            return Action::Hold(Held::new(command.args, pause, self.state.pauses.clone(), cx.now));
        }
        self.taken_up(&command, cx);
        if self.queue.is_some() && !runs_inside_multi(spec.name) {
            return self.enqueue(command, cx);
        }
        match served_by(spec) {
            By::Shard => self.data(command, cx),
            By::AllShards => self.everywhere(command, cx),
            By::Transactions => self.transaction(command, cx),
            By::Turn => self.in_turn(None, command),
            By::System => self.change_users(command, cx),
            By::Gateway => self.local(&command, cx),
        }
    }

    /// A command on data.
    pub(super) fn data(&mut self, command: Command, cx: Context<'_>) -> Action {
        let routed = match self.route(&command, cx) {
            Ok(routed) => routed,
            Err(reply) => {
                self.refused = true;
                return Action::Reply(reply);
            }
        };
        self.note_reads(&command, cx);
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
        let is_first = self.under_way(shard.id) == 0;
        // Behind the connection's own requests a read goes their way, to the leader.
        let freshness = match level {
            _ if is_first => self.reads.position.freshness(level, shard),
            Consistency::Session => Freshness::Ordered,
            _ => Freshness::Latest,
        };
        let work = if command.may_wait() {
            self.waits += 1;
            Work::Blocking { command, number: self.waits, waited_ms: 0 }
        } else {
            Work::Single(command)
        };
        let mut request = self.request(shard.id, work, cx);
        request.freshness = freshness;
        let (action, index) = match is_first.then(|| node::read(shard, &request, &cx.gateway.memory, cx.now, cx.wall)) {
            Some(Read::Done(reply, index)) => (Action::Reply(reply), index),
            Some(Read::Long(read)) => {
                self.leaves(&request.work, cx);
                let index = read.index;
                (Action::Long(read), index)
            }
            Some(Read::Pass) | None => {
                self.leaves(&request.work, cx);
                return Action::Dispatch(request, Finish::Plain);
            }
        };
        self.tally.local_read();
        let ticket = self.reads.position.ticket(shard.id, freshness);
        self.reads.observe(ticket, index, true).map_or_else(Action::Reply, |()| action)
    }

    /// A request of this connection to the leader of a shard.
    pub(super) fn request(&self, shard: ShardId, work: Work, cx: Context<'_>) -> Request {
        Request {
            shard,
            session: self.id,
            db: self.profile.db,
            resp: self.profile.resp,
            timeout_ms: cx.gateway.request_timeout_ms,
            freshness: Freshness::Latest,
            principal: self.principal(&work),
            work,
        }
    }

    /// Whether no request of this connection is under way.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.outstanding.is_empty() && self.reads.at_replicas == 0
    }

    /// Whether a command has to wait until the connection is quiet.
    fn must_wait(&self, command: &Command) -> bool {
        // Reads at other replicas are in no order with anything, which only reads that promise no order can bear.
        if self.reads.at_replicas > 0 {
            return self.queue.is_some()
                || self.login.is_none()
                || !matches!(self.level(command), Consistency::Eventual | Consistency::Bounded(_));
        }
        // These may change the namespace, or report on the replies before them.
        let spec = command.spec;
        !self.outstanding.is_empty()
            && (self.login.is_none()
                || (spec.group == Group::Connection
                    && matches!(spec.name, "auth" | "hello" | "polder|token" | "polder|lastread")))
    }

    /// The bytes of the commands that `MULTI` has queued.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::bytes)
    }

    /// A request was refused before it was read whole. An open transaction aborts.
    pub fn refuse_request(&mut self, gateway: &Gateway, reply: &Reply) {
        self.spoil();
        gateway.stats.reply(reply);
    }

    /// Marks the transaction being queued, if any, as one that EXEC must abort.
    pub(super) fn spoil(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.spoil();
        }
    }
}

/// Who answers a command.
pub(super) enum By {
    /// The shard of its keys.
    Shard,
    /// In a sharded namespace, every shard led here.
    AllShards,
    /// MULTI and what belongs to it.
    Transactions,
    /// The gateway, when the replies before it are on their way.
    Turn,
    /// The system shard, on whose answer the commands behind it depend.
    System,
    /// The gateway.
    Gateway,
}

impl By {
    /// Whether a shard does.
    pub(super) fn is_data(&self) -> bool {
        matches!(self, By::Shard | By::AllShards)
    }
}

pub(super) fn served_by(spec: &command::Spec) -> By {
    if spec.name.ends_with("|help") {
        return By::Gateway;
    }
    if matches!(spec.name, "client|tracking" | "client|pause" | "client|unpause") {
        return By::Turn;
    }
    match spec.group {
        Group::Connection | Group::Cluster => By::Gateway,
        Group::Scripting => match spec.name {
            "script|load" | "script|exists" | "script|flush" => By::AllShards,
            "function|kill" => By::Gateway,
            name if name.starts_with("function|") => By::AllShards,
            _ if spec.has_keys() => By::Shard,
            _ => By::Gateway,
        },
        Group::Transactions => By::Transactions,
        Group::PubSub if spec.container.is_none() => By::Turn,
        Group::PubSub => By::Gateway,
        Group::Server => match spec.name {
            "dbsize" | "flushall" | "flushdb" => By::AllShards,
            "memory|usage" | "swapdb" => By::Shard,
            "monitor" => By::Turn,
            "acl|setuser" | "acl|deluser" => By::System,
            _ => By::Gateway,
        },
        Group::Generic if spec.flags.has(Flag::TouchesArbitraryKeys) || !spec.has_keys() => match spec.name {
            "wait" => By::Gateway,
            "scan" | "keys" | "randomkey" => By::AllShards,
            _ => By::Shard,
        },
        _ => By::Shard,
    }
}

/// Commands that take effect at once between MULTI and EXEC.
fn runs_inside_multi(name: &str) -> bool {
    matches!(name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}
