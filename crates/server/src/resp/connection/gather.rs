//! Replies that wait for other nodes' answers. The connection runs no command and writes no later reply meanwhile.

use super::{Connection, ReplyOptions};
use crate::clock;
use cluster::Unblock;
use command::Reply;
use gateway::{Context, Gather};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;
use stdx::NodeId;

/// The number under which a `WAIT` is listed as blocked. No blocking command has it.
pub(super) const WAIT_NUMBER: u64 = u64::MAX;

/// The pause before `WAIT` asks again. It doubles up to the maximum.
const FIRST_RETRY: Duration = Duration::from_millis(1);
const RETRY_MAX: Duration = Duration::from_millis(32);

pub(super) type Answers = Vec<(NodeId, Reply)>;

/// The replies to one command, and the queries that they wait for.
pub(super) struct Gathering {
    replies: Vec<Reply>,
    options: ReplyOptions,
    current: Gather,
    answers: Pin<Box<dyn Future<Output = Answers> + Send>>,
    retry: Duration,
    later: VecDeque<Gather>,
}

impl Gathering {
    pub(super) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Answers> {
        self.answers.as_mut().poll(cx)
    }
}

impl Connection {
    /// Writes `replies` once all `gathers` are complete.
    pub(super) fn gather(&mut self, replies: Vec<Reply>, mut gathers: VecDeque<Gather>, options: ReplyOptions) {
        let Some(current) = gathers.pop_front() else { return self.write_deferred_replies(&replies, &options) };
        let answers = self.ask(&current, Duration::ZERO);
        self.gathering =
            Some(Box::new(Gathering { replies, options, current, answers, retry: FIRST_RETRY, later: gathers }));
    }

    fn ask(&self, gather: &Gather, pause: Duration) -> Pin<Box<dyn Future<Output = Answers> + Send>> {
        let (node, query, deadline) = (self.node.clone(), gather.query.clone(), gather.deadline());
        let (own, peers) = (gather.asks_own_node(), gather.asks_peers);
        let left = move || deadline.map(|deadline| deadline.since(clock::now()));
        Box::pin(async move {
            if !pause.is_zero() {
                tokio::time::sleep(left().map_or(pause, |left| left.min(pause))).await;
            }
            node.ask(query, own, peers, left()).await
        })
    }

    /// Takes the answers to the current query.
    pub(super) fn gathered(&mut self, answers: Answers) {
        let Some(mut gathering) = self.gathering.take() else { return };
        let (now, wall) = self.refresh();
        let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
        if self.state.complete_gather(&mut gathering.current, answers, &mut gathering.replies, cx) {
            return self.gather(gathering.replies, gathering.later, gathering.options);
        }
        gathering.answers = self.ask(&gathering.current, gathering.retry);
        gathering.retry = RETRY_MAX.min(2 * gathering.retry);
        self.gathering = Some(gathering);
    }

    /// Whether the connection is in `WAIT`.
    pub(super) fn waits_for_replicas(&self) -> bool {
        self.gathering.as_ref().is_some_and(|gathering| gathering.current.is_blocking())
    }

    /// Ends a `WAIT`, if there is one.
    pub(super) fn end_replica_wait(&mut self, how: Unblock) {
        if let Some(gathering) = self.gathering.as_mut().filter(|gathering| gathering.current.is_blocking()) {
            gathering.current.unblock(how);
            self.gathered(Vec::new());
        }
    }
}
