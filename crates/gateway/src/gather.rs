//! Commands whose reply waits for other nodes.
//!
//! ```text
//!   deferred command ─▶ Gather ─ Query ─▶ every reachable node ─ answers ─▶ complete_gather ─▶ reply
//! ```
//!
//! The connection runs no other command meanwhile. The server bounds the wait: a node that is suspected to be down, or
//! does not answer in time, is left out.

use crate::commands::{ReplicaWait, redirect_target};
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::info::{self, DataReport, Report, Sections};
use cluster::{Layout, Query, Unblock};
use command::{Command, Reply};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// `INFO` must answer even while a transaction is stuck.
const INSTALL_WAIT: Duration = Duration::from_millis(500);

/// A query, and what becomes of its answers.
#[derive(Debug)]
pub struct Gather {
    /// The question.
    pub query: Query,
    /// Whether to ask the other nodes.
    pub asks_peers: bool,
    /// The position of the command's reply in the array of `EXEC`; `None` outside a transaction.
    pub(crate) at: Option<usize>,
    then: Then,
    /// For `INFO`: the transactions that were prepared at its first answers, and until when it waits for them.
    awaited: Option<(Vec<u64>, Mono)>,
}

#[derive(Debug)]
enum Then {
    /// The command has run. Its reply only waits until all nodes know of its effect.
    Confirm,
    /// The command runs here, and its reply includes the answers.
    Run(Command),
    /// `WAIT` or `WAITAOF`: the query is repeated until enough replicas have the writes.
    Wait(ReplicaWait),
}

impl Gather {
    fn new(query: Query, then: Then) -> Gather {
        Gather { query, asks_peers: true, at: None, then, awaited: None }
    }

    /// Whether the figures of `INFO` may lack a transaction that was acknowledged before it.
    fn lags(&mut self, answers: &[(NodeId, Reply)], now: Mono) -> bool {
        let prepared =
            DataReport::newest(&Report::decode_all(answers.to_vec())).map_or(Vec::new(), |data| data.prepared);
        let (first, until) = self.awaited.get_or_insert_with(|| (prepared.clone(), now + INSTALL_WAIT));
        now < *until && prepared.iter().any(|transaction| first.contains(transaction))
    }

    /// Whether this node answers the query too.
    #[must_use]
    pub fn asks_own_node(&self) -> bool {
        matches!(self.query, Query::Progress(_) | Query::Info { .. })
    }

    /// Whether it may wait indefinitely, like a blocking command.
    #[must_use]
    pub fn is_blocking(&self) -> bool {
        matches!(self.then, Then::Wait(_))
    }

    /// When the client's own timeout ends.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        if let Then::Wait(wait) = &self.then { wait.deadline } else { None }
    }

    /// Makes a blocking gather end at its next completion.
    pub fn unblock(&mut self, how: Unblock) {
        if let Then::Wait(wait) = &mut self.then {
            wait.unblocked = Some(how);
        }
    }
}

impl ConnectionState {
    /// Whether the connection sees the clients, subscribers and settings of all nodes. Clients of a sharded namespace
    /// expect Redis Cluster, where each node answers for itself.
    pub(crate) fn spans_nodes(&self, cx: Context<'_>) -> bool {
        self.layout == Layout::Colocated && cx.gateway.peers.is_enabled()
    }

    /// Whether a command of the gateway may have to gather answers before it runs, and so is deferred.
    pub(crate) fn may_gather(&self, command: &Command, cx: Context<'_>) -> bool {
        match command.spec.name {
            "client|list" | "client|kill" | "client|unblock" | "role" => self.spans_nodes(cx),
            "wait" | "waitaof" | "polder|waitsites" => cx.gateway.peers.is_enabled(),
            "info" => cx.gateway.peers.is_connected() && Sections::parse(&command.args[1..]).needs_reports(),
            _ => false,
        }
    }

    /// What a deferred command must gather before it runs.
    pub(crate) fn gather_before(&self, command: &Command, in_transaction: bool, cx: Context<'_>) -> Option<Gather> {
        let (namespace, spans_nodes) = (self.namespace, self.spans_nodes(cx));
        let query = match command.spec.name {
            "client|tracking" if spans_nodes => {
                let is_remote = |id: &u64| cx.gateway.clients.get_in(namespace, *id).is_none();
                Query::Redirect { namespace, client: redirect_target(command).filter(is_remote)? }
            }
            _ if !self.may_gather(command, cx) => return None,
            // As in Redis, nothing blocks in a transaction.
            "wait" | "waitaof" if in_transaction => return None,
            "wait" | "waitaof" | "polder|waitsites" => {
                let wait = self.replica_wait(command, cx)?;
                return Some(Gather::new(Query::Progress(wait.shards()), Then::Wait(wait)));
            }
            "info" => Query::Info { namespace, keyspace: Sections::parse(&command.args[1..]).has("keyspace") },
            "role" => Query::Info { namespace, keyspace: false },
            _ => Query::Command { namespace, args: command.args.to_vec() },
        };
        Some(Gather { asks_peers: spans_nodes, ..Gather::new(query, Then::Run(command.clone())) })
    }

    /// What the reply to a command that has run must wait for.
    pub(crate) fn gather_after(&self, command: &Command, cx: Context<'_>) -> Option<Gather> {
        let query = match command.spec.name {
            _ if !self.spans_nodes(cx) => return None,
            "config|resetstat" => Query::Command { namespace: self.namespace, args: command.args.to_vec() },
            "config|set" => Query::Barrier,
            _ => return None,
        };
        Some(Gather::new(query, Then::Confirm))
    }

    /// Puts the result of a gather into `replies`, which came with it from `run_deferred`. Returns false if the query
    /// has to be asked again.
    #[must_use]
    pub fn complete_gather(
        &mut self,
        gather: &mut Gather,
        answers: Vec<(NodeId, Reply)>,
        replies: &mut [Reply],
        cx: Context<'_>,
    ) -> bool {
        if self.is_grown && matches!(gather.query, Query::Info { .. }) && gather.lags(&answers, cx.now) {
            return false;
        }
        let reply = match &mut gather.then {
            Then::Confirm => return true,
            Then::Run(command) => {
                let reply = self.run_with_answers(command, answers, cx);
                self.count_deferred_replies(command, std::slice::from_ref(&reply), cx);
                if gather.at.is_some() { self.limit_local_reply(reply) } else { reply }
            }
            Then::Wait(wait) => match wait.observe(&answers, cx) {
                Some(reply) => reply,
                None => return false,
            },
        };
        let place = match (gather.at, replies.first_mut()) {
            (Some(at), Some(Reply::Array(items))) => items.get_mut(at),
            (_, only) => only,
        };
        if let Some(place) = place {
            *place = reply;
        }
        true
    }

    fn run_with_answers(&mut self, command: &Command, answers: Vec<(NodeId, Reply)>, cx: Context<'_>) -> Reply {
        match command.spec.name {
            "info" => self.info(command, &Report::decode_all(answers), cx),
            "role" => info::role(self, &Report::decode_all(answers), cx),
            "client|tracking" => {
                let node = answers.iter().find(|(_, answer)| *answer == Reply::Boolean(true)).map(|(node, _)| *node);
                let reply = self.track(command, node, cx);
                cx.gateway.peers.start_tracking();
                reply
            }
            _ => {
                let own = self.run_local_deferred(command, cx);
                merge_client_replies(own, answers.into_iter().map(|(_, answer)| answer))
            }
        }
    }
}

/// Merges the nodes' replies to `CLIENT LIST`, `KILL` or `UNBLOCK`: lists are joined, and counts added.
fn merge_client_replies(own: Reply, others: impl Iterator<Item = Reply>) -> Reply {
    if let Reply::Verbatim(format, lines) = &own {
        let mut lines = lines.to_vec();
        for other in others {
            if let Reply::Verbatim(_, more) = other {
                lines.extend_from_slice(&more);
            }
        }
        return Reply::Verbatim(*format, lines.into());
    }
    others.fold(own, |merged, other| match (merged, other) {
        (Reply::Integer(a), Reply::Integer(b)) => Reply::Integer(a.saturating_add(b)),
        // `CLIENT KILL address` fails on all nodes but the client's.
        (Reply::Error(_), found @ Reply::Simple(_)) => found,
        (merged, _) => merged,
    })
}
