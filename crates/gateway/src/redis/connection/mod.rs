//! One Redis connection. Each of its features is a type that owns its state; [`ConnectionState`] holds them, and has the
//! steps that involve several.
//!
//! | module | steps |
//! |---|---|
//! | `admission` | The checks before a command runs, in their order |
//! | `login` | Logging in, entering a namespace, and following changes of the user |
//! | `data` | Commands for shards |
//! | `validation` | Reads of a grown namespace from the local replicas |
//! | `exec` | `MULTI`, `EXEC` and `WATCH` |
//! | `local` | Commands that the gateway answers |
//! | `deferred` | Commands that wait for earlier replies or for other nodes |
//! | `accounting` | Statistics, usage and traces, for the port that reads the clock |

mod accounting;
mod admission;
mod data;
mod deferred;
mod exec;
mod local;
mod login;
mod validation;

use crate::context::{Context, Gateway};
use crate::redis::action::{Action, Outcome};
use crate::redis::audit::ConnectionAudit;
use crate::redis::auth::Verdict;
use crate::redis::clients::Profile;
use crate::redis::commands::{ClientTracking, SyncHandshake};
use crate::redis::confirmation::is_local_read;
use crate::redis::deferred::Deferrals;
use crate::redis::fan_out::on_all_shards;
use crate::redis::in_flight::RequestsInFlight;
use crate::redis::multi::Multi;
use crate::redis::namespaces::Port;
use crate::redis::observe::LocalStats;
use crate::redis::pubsub::Subscriptions;
use crate::redis::reads::Reads;
use crate::redis::reply_mode::ReplyControl;
use crate::redis::requester::Requester;
use crate::redis::route::Router;
use crate::redis::tenant::Tenancy;
use cluster::{Layout, NamespaceId};
use command::{Args, Command, Parsed, Reply, ServedBy, SessionId, Trait};
use node::{RouteTable, RunReader};
use stdx::ShardId;

/// The state of one connection.
#[derive(Debug)]
pub struct ConnectionState {
    pub(super) who: Requester,
    pub(super) reads: Reads,
    pub(super) in_flight: RequestsInFlight,
    multi: Multi,
    subscriptions: Subscriptions,
    tracking: ClientTracking,
    deferred: Deferrals,
    replies: ReplyControl,
    sync_handshake: SyncHandshake,
    audit: ConnectionAudit,
    tenancy: Tenancy,
    /// The current call, and the calls counted since the last `LocalStats::flush`.
    pub local_stats: LocalStats,
    /// The verdict on the credentials in the current command.
    verdict: Option<Box<Verdict>>,
    /// The argument of `POLDER TRACE`, until the command that it is for has run.
    trace_parent: Option<Box<[u8]>>,
    /// The connection closes after the reply to the current command.
    close: bool,
}

impl ConnectionState {
    /// A fresh connection: RESP2, database 0.
    #[must_use]
    pub fn new(id: SessionId, port: Port) -> ConnectionState {
        ConnectionState {
            who: Requester::new(id, port),
            reads: Reads::default(),
            in_flight: RequestsInFlight::default(),
            multi: Multi::default(),
            subscriptions: Subscriptions::default(),
            tracking: ClientTracking::default(),
            deferred: Deferrals::default(),
            replies: ReplyControl::default(),
            sync_handshake: SyncHandshake::default(),
            audit: ConnectionAudit::default(),
            tenancy: Tenancy::default(),
            local_stats: LocalStats::new(id.client),
            verdict: None,
            trace_parent: None,
            close: false,
        }
    }

    /// Parses, authorises and routes one command.
    pub fn command(&mut self, args: Args, cx: Context<'_>) -> Outcome {
        self.submit(Command::checked(args), cx)
    }

    /// Authorises and routes a parsed command, or answers words that are none.
    pub fn submit(&mut self, parsed: Parsed, cx: Context<'_>) -> Outcome {
        self.submit_in_run(parsed, &mut RunReader::new(cx.table), cx)
    }

    /// The same for a command of a run. Consecutive reads of keys share the lock of `reader`, and any other command releases it.
    pub fn submit_in_run(&mut self, parsed: Parsed, reader: &mut RunReader<'_>, cx: Context<'_>) -> Outcome {
        if reader.is_locked() && !parsed.as_ref().is_ok_and(is_local_read) {
            reader.release();
        }
        self.follow_map(cx.table);
        self.reads.begin_command();
        let reply_mode = self.replies.begin_command();
        let action = match parsed {
            Ok(command) => self.run(command, reader, cx),
            Err(refused) => {
                self.multi.fail();
                self.local_stats.reject_call(refused.spec, cx);
                match refused.spec {
                    Some(spec) if spec.has(Trait::RunsQueue) => self.abort_exec(refused.reply, cx),
                    _ => Action::Reply(refused.reply),
                }
            }
        };
        let clock = match &action {
            Action::Reply(reply) => self.local_stats.record_local_reply(&self.who, reply, cx),
            _ if action.is_postponed() || matches!(action, Action::Authenticate(_)) => {
                // The command will be submitted again, so undo its effects on the state.
                self.replies.undo_command(reply_mode);
                self.reads.undo_command();
                return Outcome { action, call: None, clock: false, deferred: None, mute: false, close: false };
            }
            _ => false,
        };
        self.tenancy.tally.usage.requests += 1;
        self.tracking.expire_caching(self.multi.is_open());
        let call = self.local_stats.call.take();
        let deferred = (!self.deferred.commands.is_empty()).then(|| std::mem::take(&mut self.deferred.commands));
        Outcome { action, call, clock, deferred, mute: self.replies.mute, close: self.close }
    }

    /// Runs a command that has passed all checks.
    #[inline(always)]
    fn serve(&mut self, command: Command, reader: &mut RunReader<'_>, cx: Context<'_>) -> Action {
        self.local_stats.begin_call(&command, cx);
        // Monitors see a transaction's commands when `EXEC` runs them.
        if !self.multi.is_open() && !command.spec.has(Trait::RunsQueue) {
            cx.gateway.monitors.feed(&self.who, &command, cx);
        }
        let is_data = command.spec.served_by == ServedBy::Shard && !self.multi.is_open();
        if is_data {
            return self.data_in_run(command, reader, cx);
        }
        reader.release();
        self.serve_other(command, cx)
    }

    /// Apart, so that the many handlers that are inlined here do not enlarge the stack frame of a data command.
    #[inline(never)]
    fn serve_other(&mut self, command: Command, cx: Context<'_>) -> Action {
        let spec = command.spec;
        if self.multi.is_open() && !spec.has(Trait::RunsInsideMulti) {
            return self.enqueue(command, cx);
        }
        match spec.served_by {
            ServedBy::AllShards if self.who.namespace.layout != Layout::Colocated => {
                on_all_shards(&self.who, command, |shard, work| self.request(shard, work, cx), cx)
            }
            ServedBy::AllShards if spec.has(Trait::SlotCursor) && self.who.namespace.is_grown => self.scan(command, cx),
            ServedBy::Shard | ServedBy::AllShards => self.data(command, cx),
            ServedBy::Multi => self.multi_command(command, cx),
            ServedBy::Deferred => self.deferred.push(None, command, self.who.namespace.id),
            ServedBy::System => self.change_users(command, cx),
            ServedBy::Gateway => self.serve_locally(command, cx),
        }
    }

    #[inline]
    fn router(&self) -> Router<'_> {
        let ConnectionState { who, reads, multi, in_flight, .. } = self;
        Router { who, reads, multi, in_flight, is_tracking: self.tracking.is_on() }
    }

    /// Refreshes what the connection caches of the cluster map, if the map has changed.
    #[inline]
    pub(super) fn follow_map(&mut self, table: &RouteTable) {
        self.who.namespace.follow_map(table, &mut self.reads);
    }

    /// Records a request that was refused before it was fully read. An open transaction will abort.
    pub fn refuse_request(&mut self, gateway: &Gateway, reply: &Reply) {
        self.multi.abandon();
        gateway.stats.reply(reply);
    }

    /// The RESP version for the reply to the latest command.
    #[inline]
    #[must_use]
    pub fn resp(&self) -> u8 {
        self.who.profile.resp
    }

    /// The profile to publish to the registry, if it changed since the last call.
    pub fn changed_profile(&mut self) -> Option<&Profile> {
        self.who.changed_profile(&self.multi)
    }

    /// The name of the connection's namespace, and the selected database.
    #[must_use]
    pub fn selected(&self) -> (&str, u16) {
        (&self.who.namespace.state.name, self.who.profile.db)
    }

    /// Whether the namespace is sharded, so that its client follows redirects.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.who.namespace.layout == Layout::Sharded
    }

    /// Whether the client came through the admin API. Such a client cannot follow redirects, so this node reaches
    /// every shard for it.
    #[must_use]
    pub fn is_over_http(&self) -> bool {
        self.who.is_over_http
    }

    /// The ID of the connection's site, in an available namespace.
    #[must_use]
    pub fn site(&self) -> Option<NamespaceId> {
        self.who.namespace.site.map(|_| self.who.namespace.id)
    }

    /// Whether commands are being queued for `EXEC`.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.multi.is_open()
    }

    /// The bytes of the commands that `MULTI` has queued.
    #[inline]
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.multi.queued_bytes()
    }

    /// The shards to notify when the connection closes: those that were sent a `WATCH`, and those that took over their
    /// slots.
    #[must_use]
    pub fn watched_shards(&self, table: &RouteTable) -> Vec<ShardId> {
        self.multi.watched_shards(table)
    }

    /// Whether the next command must wait until the pending deferred commands have run.
    #[inline]
    #[must_use]
    pub fn is_state_change_pending(&self) -> bool {
        self.deferred.state_change_pending
    }

    /// Whether all of this connection's requests to shards have been answered.
    #[inline]
    #[must_use]
    pub fn has_nothing_in_flight(&self) -> bool {
        self.in_flight.is_empty()
    }
}
