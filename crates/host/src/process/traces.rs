//! Looks up the stages of sampled and slow requests in the journals of the nodes that served them.
//!
//! Each batch takes two rounds of queries. The first asks the nodes that answered, which also name the log entry of each write. The
//! second asks the other replicas about those entries, and is repeated for followers that have not applied them yet.

use super::queries::Calls;
use crate::trace::{ClockReading, Draft, Exporter, Part, Query, Report, Request, Timeline, Trace, Tracer};
use crate::{Call, Node, clock, tasks};
use cluster::Feature;
use command::Reply;
use futures_util::future::join_all;
use node::Shared;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Asks a node's journal. The request and the answer are protobuf.
pub(super) struct Timelines;

const TIMELINES_TOPIC: &str = "timelines";

impl Call for Timelines {
    type Request = Query;
    type Answer = Report;

    fn encode(&self, query: &Query) -> cluster::Query {
        cluster::Query::Report { topic: TIMELINES_TOPIC.to_owned(), request: query.encode_to_vec().into() }
    }

    fn decode(&self, query: &cluster::Query) -> Option<Query> {
        match query {
            cluster::Query::Report { topic, request } if topic == TIMELINES_TOPIC => {
                Query::decode(request.clone()).ok()
            }
            _ => None,
        }
    }

    fn encode_answer(&self, report: Report) -> Reply {
        Reply::Bulk(report.encode_to_vec().into())
    }

    fn decode_answer(&self, reply: Reply) -> Option<Report> {
        if let Reply::Bulk(report) = reply { Report::decode(report).ok() } else { None }
    }
}

/// How long a node may take to answer. Then its stages are left out.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses before followers are asked again. An idle follower learns of a commit with the next heartbeat.
const FOLLOWER_DELAYS: [Duration; 2] = [Duration::from_millis(150), Duration::from_secs(1)];

/// Turns this node's sampled and slow requests into traces, for as long as it runs.
pub async fn assemble_traces(node: Arc<Node>) {
    let exporter = node.config.telemetry.collector.as_ref().and_then(|collector| {
        let started = Exporter::start(collector, &node.config.cluster, &node.tracer);
        started.inspect_err(|error| tracing::error!(error, "the trace exporter could not start")).ok().map(Arc::new)
    });
    loop {
        let requests = node.tracer.next_batch().await;
        if !requests.is_empty() {
            // The timeouts bound the number of these tasks.
            let (node, exporter) = (node.clone(), exporter.clone());
            tasks::spawn("trace-batch", async move {
                let assembler = Assembler { tracer: &node.tracer, calls: &node.calls, shared: &node.shared };
                assembler.assemble(requests, exporter).await;
            });
        }
    }
}

/// Completes one batch of requests with the timelines of the nodes that served them.
struct Assembler<'a> {
    tracer: &'a Tracer,
    calls: &'a Calls,
    shared: &'a Shared,
}

impl Assembler<'_> {
    async fn assemble(&self, requests: Vec<Request>, exporter: Option<Arc<Exporter>>) {
        let mut drafts: Vec<Draft> =
            requests.into_iter().map(|request| Draft::new(request, self.shared.node)).collect();
        let since = oldest_start(&drafts);
        self.complete(drafts.iter_mut().flat_map(|draft| &mut draft.legs).map(|leg| &mut leg.server).collect(), since)
            .await;
        let map = self.shared.table().map.clone();
        for leg in drafts.iter_mut().flat_map(|draft| &mut draft.legs) {
            let replicas = map.shards.get(&leg.server.timeline.shard).into_iter().flat_map(|shard| &shard.replicas);
            leg.add_followers(replicas.map(|node| NodeId(*node)));
        }
        let mut delays = FOLLOWER_DELAYS.into_iter();
        loop {
            let since = oldest_start(&drafts);
            let followers = drafts.iter_mut().flat_map(|draft| &mut draft.legs).flat_map(|leg| &mut leg.followers);
            self.complete(followers.filter(|follower| follower.is_open).collect(), since).await;
            let (delay, clock) = (delays.next(), ClockReading::now());
            let done = drafts.extract_if(.., |draft| delay.is_none() || draft.is_complete());
            self.publish_traces(done.map(|draft| draft.finish(self.shared.node, clock)).collect(), exporter.as_deref());
            let Some(delay) = delay.filter(|_| !drafts.is_empty()) else { return };
            tokio::time::sleep(delay).await;
        }
    }

    fn publish_traces(&self, traces: Vec<Trace>, exporter: Option<&Exporter>) {
        self.tracer.release(traces.len());
        self.tracer.slow_list.add(&traces, clock::now());
        if let Some(exporter) = exporter {
            exporter.send(traces);
        }
    }

    /// Asks each node once for the timelines of its parts. A part stays open if its node has answered but not applied the entry.
    async fn complete(&self, parts: Vec<&mut Part>, since: Mono) {
        let mut by_node: BTreeMap<NodeId, Vec<&mut Part>> = BTreeMap::new();
        parts.into_iter().for_each(|part| by_node.entry(part.node).or_default().push(part));
        join_all(by_node.into_iter().map(|(node, parts)| self.complete_from(node, parts, since))).await;
    }

    async fn complete_from(&self, node: NodeId, parts: Vec<&mut Part>, since: Mono) {
        let keys = |part: &&mut Part| {
            let Timeline { shard, forward_id, index, .. } = part.timeline;
            // Times from an earlier round are on this node's clock, and mean nothing to a peer.
            if node == self.shared.node {
                part.timeline
            } else {
                Timeline { shard, forward_id, index, ..Timeline::default() }
            }
        };
        let (sent, timelines) = (ClockReading::now(), parts.iter().map(keys).collect());
        let query = Query { node: self.shared.node.0, sent, age_nanos: sent.mono.saturating_sub(since.0), timelines };
        let report = if node == self.shared.node {
            Some(self.tracer.journal.answer(query, sent))
        } else {
            self.ask_journal(node, query).await
        };
        let mut answers = report.into_iter().flat_map(|report| report.timelines);
        for part in parts {
            let answer = answers.next();
            part.is_open = answer.is_some_and(|answer| answer.apply_end == 0);
            // The journal may have overwritten what an earlier round found.
            if let Some(answer) = answer.filter(|answer| answer.sync_end != 0 || part.timeline.sync_end == 0) {
                part.timeline = answer;
            }
        }
    }

    /// A peer's report, on this node's clock.
    async fn ask_journal(&self, peer: NodeId, query: Query) -> Option<Report> {
        if !self.calls.reaches(peer) || !self.shared.table().map.cluster_version.allows(Feature::Observability) {
            return None;
        }
        let mut report = self.calls.call_node(peer, &Timelines, &query, QUERY_TIMEOUT).await?;
        report.align(query.sent, clock::now());
        Some(report)
    }
}

fn oldest_start(drafts: &[Draft]) -> Mono {
    drafts.iter().map(|draft| draft.request.start).min().unwrap_or_default()
}
