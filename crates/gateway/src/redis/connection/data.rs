//! Commands for shards: read from the local replica, or sent to a leader.

use crate::context::Context;
use crate::redis::action::{Action, Finish};
use crate::redis::commands::user_change;
use crate::redis::confirmation::Confirmation;
use crate::redis::connection::ConnectionState;
use crate::redis::in_flight::BlockedCommand;
use crate::redis::scan;
use cluster::{Consistency, Freshness, Request, Work};
use command::{Command, Parsed, Reply};
use node::{Attempt, Read, ReadTerms, RunReader, ShardHandle};
use stdx::ShardId;

impl ConnectionState {
    /// Routes a command that reads or writes keys.
    pub(super) fn data(&mut self, command: Command, cx: Context<'_>) -> Action {
        self.data_in_run(command, &mut RunReader::new(cx.table), cx)
    }

    /// The same for a command that shares `reader` with others.
    pub(super) fn data_in_run(&mut self, command: Command, reader: &mut RunReader<'_>, cx: Context<'_>) -> Action {
        if self.in_flight.read_set.is_some() {
            reader.release();
            return self.read_validated(command, cx);
        }
        let preferred =
            self.who.namespace.is_grown.then(|| self.router().preferred_shard(&command, cx.table)).flatten();
        let shard = match preferred.map_or_else(|| self.router().route(&command, cx).map(|routed| routed.shard), Ok) {
            Ok(shard) => shard,
            Err(reply) => {
                self.local_stats.refused = true;
                return Action::Reply(reply);
            }
        };
        if self.tracking.is_on() {
            self.tracking.track_reads(self.who.id.client, &command, cx);
        }
        let level = self.router().level(&command);
        self.run_on(shard, command, level, reader, cx)
    }

    /// Reads from the local replica where that meets `level`, and otherwise sends the command to the shard.
    #[inline(always)]
    pub(super) fn run_on(
        &mut self,
        shard: &ShardHandle,
        command: Command,
        level: Consistency,
        reader: &mut RunReader<'_>,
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
        if is_first && command.spec.is_readonly() {
            return self.read(shard, command, freshness, reader, cx);
        }
        let work = self.in_flight.work(command);
        self.forward(Box::new(Request { freshness, ..self.request(shard.id, work, cx) }), cx)
    }

    /// Reads from the local replica, if it is fresh enough.
    #[inline(always)]
    fn read(
        &mut self,
        shard: &ShardHandle,
        command: Command,
        freshness: Freshness,
        reader: &mut RunReader<'_>,
        cx: Context<'_>,
    ) -> Action {
        let confirmed = self.router().confirmed_index(shard, &command).filter(|_| freshness == Freshness::Latest);
        let (db, resp) = (self.who.profile.db, self.who.profile.resp);
        let terms = ReadTerms { db, resp, freshness: confirmed.map_or(freshness, Freshness::Index) };
        let work = self.in_flight.work(command);
        match reader.read(shard.id, &work, terms, cx.now, cx.wall) {
            Ok((reply, index)) => self.served_locally(Action::Reply(reply), shard.id, freshness, index),
            Err(attempt) => {
                let request = Request { freshness: terms.freshness, ..self.request(shard.id, work, cx) };
                self.finish_read(attempt, shard, request, freshness, cx)
            }
        }
    }

    /// Continues a read that was not answered under the lock. It is forwarded with `freshness`, whatever was confirmed.
    #[inline(never)]
    fn finish_read(
        &mut self,
        attempt: Attempt,
        shard: &ShardHandle,
        mut request: Request,
        freshness: Freshness,
        cx: Context<'_>,
    ) -> Action {
        let is_latest = freshness == Freshness::Latest;
        let (action, index) = match attempt.finish(shard, &request, &cx.gateway.memory, cx.now, cx.wall) {
            Read::Done(reply, index) => (Action::Reply(reply), index),
            Read::Long(read) => {
                self.local_stats.keep_args_for_slow_log(&request.work, cx);
                let index = read.index;
                (Action::Long(read), index)
            }
            Read::Miss(_) if !is_latest && request.is_replica_read() => {
                self.local_stats.keep_args_for_slow_log(&request.work, cx);
                return Action::Fetch(Box::new(request));
            }
            Read::Miss(_) | Read::Pass => {
                if is_latest && self.router().should_confirm(shard, &request, cx) {
                    self.in_flight.confirmation = Confirmation::Asked(shard.id);
                }
                request.freshness = freshness;
                return self.forward(Box::new(request), cx);
            }
        };
        self.served_locally(action, shard.id, freshness, index)
    }

    #[inline(always)]
    fn served_locally(&mut self, action: Action, shard: ShardId, freshness: Freshness, index: u64) -> Action {
        self.local_stats.local_read();
        let ticket = self.reads.position.ticket(shard, freshness);
        match self.reads.observe(ticket, index, true) {
            Ok(()) => action,
            Err(refusal) => Action::Reply(refusal),
        }
    }

    #[inline(always)]
    fn forward(&mut self, request: Box<Request>, cx: Context<'_>) -> Action {
        self.local_stats.keep_args_for_slow_log(&request.work, cx);
        if let Work::Blocking { command, .. } = &request.work {
            self.in_flight.blocked = Some(Box::new(BlockedCommand { command: command.clone(), denial: None }));
        }
        Action::Dispatch(request, Finish::Plain)
    }

    /// Builds a request from this connection to the leader of a shard.
    #[inline(always)]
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

    /// Announces that these commands have arrived, and are submitted next.
    #[inline]
    pub fn begin_run(&mut self, run: &[Parsed], cx: Context<'_>) {
        self.in_flight.confirmation = Confirmation::None;
        (self.in_flight.read_set, self.in_flight.coordinator) = (None, None);
        if run.len() < 2 {
            return;
        }
        if self.who.namespace.is_grown {
            self.in_flight.read_set = self.router().read_set(run, cx);
            self.in_flight.coordinator = self.router().local_coordinator(run, cx);
        } else {
            self.in_flight.confirmation = Confirmation::of_run(run);
            self.router().prefetch(run, cx);
        }
    }

    /// `SCAN` in a grown namespace. It has waited for the connection's requests in flight.
    pub(super) fn scan(&mut self, command: Command, cx: Context<'_>) -> Action {
        let (plan, level) = (scan::plan(&command, self.who.namespace.id, cx.table), self.router().level(&command));
        // Without a leader, a weak read must be free to try every replica.
        let plan = plan.filter(|(commands, _)| level == Consistency::Linearizable || commands[0].0.leader().is_some());
        let Some((commands, pages)) = plan else { return self.data(command, cx) };
        let requests = commands.into_iter().map(|(shard, command)| Request {
            freshness: self.reads.position.freshness(level, shard),
            ..self.request(shard.id, Work::Single(command), cx)
        });
        Action::FanOut(requests.collect(), Box::new(Finish::Pages(Box::new(pages))))
    }

    /// `ACL SETUSER` and `ACL DELUSER`.
    pub(super) fn change_users(&mut self, mut command: Command, cx: Context<'_>) -> Action {
        let shard = match user_change(&self.who, &mut command, cx) {
            Ok(shard) => shard,
            Err(reply) => return Action::Reply(reply),
        };
        // The deferred step installs the new user list, so that later commands see the change.
        self.deferred.push(None, command.clone(), self.who.namespace.id);
        Action::dispatch(self.request(shard, Work::Single(command), cx), Finish::Plain)
    }

    /// Sends a change of the namespace's parameters to all its shards.
    pub(super) fn configure_shards(&mut self, command: Command, cx: Context<'_>) -> Action {
        if self.who.namespace.is_grown {
            return self.data(command, cx);
        }
        let request = |shard| self.request(shard, cx.table.on_all_keys(shard, command.clone()), cx);
        let shards = cx.table.shards_of(self.who.namespace.id).map(|shard| shard.id);
        Action::FanOut(shards.map(request).collect(), Box::new(Finish::Succeeded(Box::new(Reply::OK))))
    }
}
