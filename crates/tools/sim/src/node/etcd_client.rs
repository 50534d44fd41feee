//! The etcd calls of a connection, one at a time, with its session kept as crates/ports/etcd/src/consistency.rs keeps it.

use super::Waiter;
use super::clients::Sent;
use bytes::Bytes;
use cluster::{Freshness, Layout};
use command::{Coordinate, Reply};
use gateway::consistency::{Ticket, check_level, read_fault};
use gateway::etcd::{self, Route};
use gateway::{Answer, Context};
use node::{RouteTable, ShardHandle, Task};
use std::sync::Arc;
use stdx::ShardId;
use workload::EtcdCall;

/// Signs consistency tokens.
pub const TOKEN_KEY: &[u8] = b"sim";

/// A session and its call in flight.
#[derive(Default)]
pub struct EtcdClient {
    session: etcd::Positions,
    /// The ticket of the latest call, if that is part of the session.
    ticket: Option<Ticket>,
    is_waiting: bool,
}

/// How a call began.
pub enum Begun {
    /// The call has its reply.
    Answered(Reply),
    /// The call waits for the answer to this task.
    Sent(Box<Sent>),
}

impl EtcdClient {
    /// Begins the call that `words` stand for. `None` if they are no etcd call, or the cluster has no etcd namespace.
    pub fn call(&mut self, connection: u64, words: &[Bytes], cx: Context<'_>) -> Option<Begun> {
        if let Some(work) = workload::coordination::request(words) {
            return Some(self.route(connection, etcd_shard(cx.table)?.id, work, None, cx));
        }
        let (call, shard) = (EtcdCall::parse(words)?, etcd_shard(cx.table)?.id);
        Some(match self.begin(shard, &call, cx) {
            Ok(ticket) => self.route(connection, shard, call.work(), Some(ticket), cx),
            Err(refusal) => Begun::Answered(refusal),
        })
    }

    /// Whether a call is in flight.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    fn route(
        &mut self,
        connection: u64,
        shard: ShardId,
        work: Coordinate,
        ticket: Option<Ticket>,
        cx: Context<'_>,
    ) -> Begun {
        (self.ticket, self.is_waiting) = (ticket, true);
        let freshness = ticket.map_or(Freshness::Latest, |ticket| ticket.freshness);
        let (answer, index) = match etcd::route(shard, work, freshness, cx) {
            Ok(Route::Send(path, request)) => {
                let to = Waiter::Client { connection, slot: 0, part: 0, shard: request.shard };
                return Begun::Sent(Box::new((path, Task::new(request, cx.now, to))));
            }
            Ok(Route::Done(reply, index)) => (Ok(reply), index),
            Ok(Route::Long(read)) => (read.run(&|| true), read.index),
            Err(fault) => (Err(fault), 0),
        };
        Begun::Answered(self.end(answer, index, cx.table))
    }

    /// Takes over a call's level and token.
    ///
    /// # Errors
    /// The reply that refuses either.
    fn begin(&mut self, shard: ShardId, call: &EtcdCall, cx: Context<'_>) -> Result<Ticket, Reply> {
        check_level(call.level, &cx.table.map).map_err(refusal)?;
        if let Some(token) = &call.token {
            self.session.resume(cx.table, shard, token, TOKEN_KEY).map_err(refusal)?;
        }
        Ok(self.session.begin(cx.table, shard, call.level))
    }

    /// Records an answer that is no newer than `index`, and returns the client's reply.
    pub fn end(&mut self, answer: Answer, index: u64, table: &RouteTable) -> Reply {
        self.is_waiting = false;
        let Some(ticket) = self.ticket else { return answer.unwrap_or_else(Reply::from) };
        let response = match answer {
            Ok(response) => response,
            Err(fault) => return read_fault(ticket.freshness, fault).into(),
        };
        match self.session.end(table, ticket, index) {
            Ok(_) => EtcdCall::reply(response, &self.session.token(table, ticket.shard, TOKEN_KEY)),
            Err(future) => refusal(future),
        }
    }
}

/// The shard of the built-in etcd namespace, which clients use.
pub fn etcd_shard(table: &RouteTable) -> Option<&Arc<ShardHandle>> {
    table.shards.values().find(|shard| shard.layout == Layout::Coordination)
}

fn refusal(why: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("ERR {why}").into())
}
