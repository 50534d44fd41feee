//! Commands for shards: read from the local replica, or sent to a leader.

use crate::context::Context;
use crate::redis::action::{Action, Finish};
use crate::redis::commands::user_change;
use crate::redis::connection::ConnectionState;
use crate::redis::in_flight::BlockedCommand;
use cluster::{Consistency, Freshness, Request, Work};
use command::{Command, Reply};
use node::{Read, ShardHandle};
use stdx::ShardId;

impl ConnectionState {
    /// Routes a command that reads or writes keys.
    pub(super) fn data(&mut self, command: Command, cx: Context<'_>) -> Action {
        let routed = match self.router().route(&command, cx) {
            Ok(routed) => routed,
            Err(reply) => {
                self.local_stats.refused = true;
                return Action::Reply(reply);
            }
        };
        self.tracking.track_reads(self.who.id.client, &command, cx);
        let level = self.router().level(&command);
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
        self.local_stats.sample_hot(shard.id, self.who.profile.db, || command.first_key(), cx.gateway);
        let is_first = self.in_flight.count(shard.id) == 0;
        // A read behind the connection's own requests follows them to the leader.
        let freshness = match level {
            _ if is_first => self.reads.position.freshness(level, shard),
            Consistency::Session => Freshness::Ordered,
            _ => Freshness::Latest,
        };
        let work = self.in_flight.work(command);
        let mut request = self.request(shard.id, work, cx);
        request.freshness = freshness;
        let (action, index) = match is_first.then(|| node::read(shard, &request, &cx.gateway.memory, cx.now, cx.wall)) {
            Some(Read::Done(reply, index)) => (Action::Reply(reply), index),
            Some(Read::Long(read)) => {
                self.local_stats.keep_args_for_slow_log(&request.work, cx);
                let index = read.index;
                (Action::Long(read), index)
            }
            Some(Read::Miss(_)) if request.is_replica_read() => {
                self.local_stats.keep_args_for_slow_log(&request.work, cx);
                return Action::Fetch(request);
            }
            Some(Read::Miss(_) | Read::Pass) | None => {
                self.local_stats.keep_args_for_slow_log(&request.work, cx);
                if let Work::Blocking { command, .. } = &request.work {
                    self.in_flight.blocked = Some(Box::new(BlockedCommand { command: command.clone(), denial: None }));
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
            session: self.who.id,
            db: self.who.profile.db,
            resp: self.who.profile.resp,
            timeout_ms: cx.gateway.request_timeout_ms.saturating_add(cx.gateway.settings.extra_script_ms()),
            freshness: Freshness::Latest,
            principal: self.who.principal(&work, &self.tenancy),
            forwarding: None,
            work,
        }
    }

    /// A hint that these commands, each given by its name and first argument, run next.
    pub fn prefetch<'a>(&self, commands: impl Iterator<Item = (&'a [u8], &'a [u8])>, cx: Context<'_>) {
        self.router().prefetch(commands, cx);
    }

    /// `ACL SETUSER` and `ACL DELUSER`.
    pub(super) fn change_users(&mut self, mut command: Command, cx: Context<'_>) -> Action {
        let shard = match user_change(&self.who, &mut command, cx) {
            Ok(shard) => shard,
            Err(reply) => return Action::Reply(reply),
        };
        // The deferred step installs the new user list, so that later commands see the change.
        self.deferred.push(None, command.clone(), self.who.namespace.id);
        Action::Dispatch(self.request(shard, Work::Single(command), cx), Finish::Plain)
    }

    /// Sends a change of the namespace's parameters to all its shards.
    pub(super) fn configure_shards(&mut self, command: Command, cx: Context<'_>) -> Action {
        if self.who.namespace.is_grown {
            return self.data(command, cx);
        }
        let request = |shard| self.request(shard, cx.table.on_all_keys(shard, command.clone()), cx);
        let shards = cx.table.shards_of(self.who.namespace.id).map(|shard| shard.id);
        Action::FanOut(shards.map(request).collect(), Finish::Succeeded(Reply::OK))
    }
}
