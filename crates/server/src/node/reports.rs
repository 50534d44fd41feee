//! Collects one report from every node, for admin operations that cover the cluster.
//!
//! Reports travel on the peer links and bypass Raft, so they work without a majority. The asking node has authorised the caller.

use super::Node;
use bytes::Bytes;
use cluster::{Feature, Query};
use command::Reply;
use futures_util::future::{BoxFuture, join};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::NodeId;

/// A report in JSON, or `None` for an unknown topic or a malformed request.
pub type Reporting = BoxFuture<'static, Option<Bytes>>;

/// Builds this node's report on a topic, from the topic's parameters in JSON.
pub type Reporter = fn(Arc<Node>, &str, Bytes) -> Reporting;

/// The reports of all nodes on one topic.
#[derive(Debug)]
pub struct Gathered<T> {
    /// The reports that arrived, including this node's.
    pub reports: BTreeMap<NodeId, T>,
    /// The nodes that are unreachable, too slow, or on an earlier release.
    pub missing: Vec<u64>,
}

impl Node {
    /// Asks this node and all reachable others for a report. It takes at most two election timeouts.
    pub async fn gather<T: DeserializeOwned>(self: &Arc<Self>, topic: &str, request: &impl Serialize) -> Gathered<T> {
        let request = Bytes::from(serde_json::to_vec(request).expect("numbers, strings and lists have a JSON form"));
        let asks_peers = self.shared.table().map.level.allows(Feature::Observability);
        let query = Query::Report { topic: topic.to_owned(), request: request.clone() };
        let (own, others) = join(self.report(topic, request), self.clone().ask(query, false, asks_peers, None)).await;
        let others = others.into_iter().filter_map(|(node, reply)| match reply {
            Reply::Bulk(report) => Some((node, report)),
            _ => None,
        });
        let reports: BTreeMap<NodeId, T> = others
            .chain(own.map(|report| (self.id, report)))
            .filter_map(|(node, report)| Some((node, serde_json::from_slice(&report).ok()?)))
            .collect();
        let mut missing = self.others();
        missing.insert(self.id);
        missing.retain(|node| !reports.contains_key(node));
        Gathered { reports, missing: missing.into_iter().map(|node| node.0).collect() }
    }

    /// This node's own report.
    pub(super) async fn report(self: &Arc<Self>, topic: &str, request: Bytes) -> Option<Bytes> {
        self.reporter.get()?(self.clone(), topic, request).await
    }
}
