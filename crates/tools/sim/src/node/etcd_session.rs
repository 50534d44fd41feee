//! The etcd session of a connection, kept as crates/ports/etcd/src/consistency.rs keeps it.

use command::Reply;
use gateway::consistency::{Ticket, check_level, read_fault};
use gateway::{Answer, Context, etcd};
use node::RouteTable;
use std::collections::BTreeMap;
use stdx::ShardId;
use workload::EtcdCall;

/// Signs consistency tokens.
pub const TOKEN_KEY: &[u8] = b"sim";

/// A session and its calls in flight.
#[derive(Default)]
pub struct EtcdSession {
    session: etcd::Positions,
    /// The tickets of the calls in flight, by their slots in the pipeline.
    pub pending: BTreeMap<u64, Ticket>,
}

impl EtcdSession {
    /// Takes over a call's level and token.
    ///
    /// # Errors
    /// The reply that refuses either.
    pub fn begin(&mut self, shard: ShardId, call: &EtcdCall, cx: Context<'_>) -> Result<Ticket, Reply> {
        check_level(call.level, &cx.table.map).map_err(refusal)?;
        if let Some(token) = &call.token {
            self.session.resume(cx.table, shard, token, TOKEN_KEY).map_err(refusal)?;
        }
        Ok(self.session.begin(cx.table, shard, call.level))
    }

    /// Records an answer that is no newer than `index`, and returns the client's reply.
    pub fn end(&mut self, ticket: Ticket, answer: Answer, index: u64, table: &RouteTable) -> Reply {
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

fn refusal(why: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("ERR {why}").into())
}
