//! Commands whose reply waits for other nodes.
//!
//! ```text
//!   deferred command ─▶ Gather ─ Query ─▶ every reachable node ─ answers ─▶ complete_gather ─▶ reply
//! ```
//!
//! The connection runs no other command meanwhile. The server bounds the wait: a node that is suspected to be down, or
//! does not answer in time, is left out.

use crate::consistency::Position;
use crate::context::Context;
use crate::redis::commands::{ReplicaWait, redirect_target, replica_wait};
use crate::redis::info::{DataReport, Report, Sections};
use crate::redis::namespaces::NamespaceView;
use cluster::{Query, Unblock};
use command::{Asks, Command, Reply};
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
    pub(super) then: Then,
    /// For `INFO`: the transactions that were prepared at its first answers, and until when it waits for them.
    awaited: Option<(Vec<u64>, Mono)>,
}

#[derive(Debug)]
pub(super) enum Then {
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
    pub(super) fn lags(&mut self, answers: &[(NodeId, Reply)], now: Mono) -> bool {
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

    /// Puts the command's reply in its place among `replies`.
    pub(super) fn place(&self, reply: Reply, replies: &mut [Reply]) {
        let place = match (self.at, replies.first_mut()) {
            (Some(at), Some(Reply::Array(items))) => items.get_mut(at),
            (_, only) => only,
        };
        if let Some(place) = place {
            *place = reply;
        }
    }
}

/// Whether a command of the gateway may have to gather answers before it runs, and so is deferred.
pub(crate) fn may_gather(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> bool {
    match command.spec.asks {
        Asks::Clients | Asks::Role => namespace.spans_nodes(cx),
        Asks::Progress => cx.gateway.peers.is_enabled(),
        Asks::Info => cx.gateway.peers.is_connected() && Sections::parse(&command.args[1..]).needs_reports(),
        Asks::Nothing | Asks::Redirect | Asks::Repetition | Asks::Barrier => false,
    }
}

/// What a deferred command must gather before it runs.
pub(crate) fn gather_before(
    view: &NamespaceView,
    position: &Position,
    command: &Command,
    in_transaction: bool,
    cx: Context<'_>,
) -> Option<Gather> {
    let (namespace, spans_nodes) = (view.id, view.spans_nodes(cx));
    let query = match command.spec.asks {
        Asks::Redirect if spans_nodes => {
            let is_remote = |id: &u64| cx.gateway.clients.get_in(namespace, *id).is_none();
            Query::Redirect { namespace, client: redirect_target(command).filter(is_remote)? }
        }
        _ if !may_gather(view, command, cx) => return None,
        // As in Redis, nothing blocks in a transaction.
        Asks::Progress if in_transaction => return None,
        Asks::Progress => {
            let wait = replica_wait(view, position, command, cx)?;
            return Some(Gather::new(Query::Progress(wait.shards()), Then::Wait(wait)));
        }
        Asks::Info => Query::Info { namespace, keyspace: Sections::parse(&command.args[1..]).has("keyspace") },
        Asks::Role => Query::Info { namespace, keyspace: false },
        _ => Query::Command { namespace, args: command.args.to_vec() },
    };
    Some(Gather { asks_peers: spans_nodes, ..Gather::new(query, Then::Run(command.clone())) })
}

/// What the reply to a command that has run must wait for.
pub(crate) fn gather_after(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Option<Gather> {
    let query = match command.spec.asks {
        _ if !namespace.spans_nodes(cx) => return None,
        Asks::Repetition => Query::Command { namespace: namespace.id, args: command.args.to_vec() },
        Asks::Barrier => Query::Barrier,
        _ => return None,
    };
    Some(Gather::new(query, Then::Confirm))
}

/// Merges the nodes' replies to `CLIENT LIST`, `KILL` or `UNBLOCK`: lists are joined, and counts added.
pub(super) fn merge_client_replies(own: Reply, others: impl Iterator<Item = Reply>) -> Reply {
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
