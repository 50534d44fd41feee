//! Runs the comparison of sites for `polder cluster check`. The node that was asked coordinates it, and keeps the results in memory.

use super::digests;
use api::SiteComparison::{self, Running, Unknown};
use cluster::NamespaceId;
use host::{Json, Node, tasks};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Announces a run to all nodes, which drop the results of earlier ones.
static BEGIN: Json<RunId, ()> = Json::new("site-check-begin");
/// Asks a node for the latest run that it knows.
static LATEST: Json<(), Run> = Json::new("site-check");

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RunId {
    number: u64,
    coordinator: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Run {
    id: RunId,
    /// Empty except on the coordinator.
    results: BTreeMap<NamespaceId, SiteComparison>,
}

/// A node's part in the runs.
pub struct Comparer {
    pub node: Arc<Node>,
    run: Mutex<Run>,
}

/// The node takes part for as long as the result exists.
pub fn start(node: &Arc<Node>) -> Arc<Comparer> {
    digests::start(node);
    let comparer = Arc::new(Comparer { node: node.clone(), run: Mutex::default() });
    node.calls.serve_call(&comparer, &LATEST, async |comparer, _, ()| comparer.run.lock().await.clone());
    node.calls.serve_call(&comparer, &BEGIN, |comparer, _, id| comparer.adopt(id));
    comparer
}

/// Starts a run, which replaces any other.
pub async fn begin(node: &Arc<Node>) {
    if !namespaces(node).is_empty() {
        let id = RunId { number: latest(node).await.id.number + 1, coordinator: node.id.0 };
        node.calls.gather(&BEGIN, &id).await;
    }
}

/// The state of the latest run, by namespace.
pub async fn progress(node: &Arc<Node>) -> BTreeMap<String, SiteComparison> {
    let namespaces = namespaces(node);
    let run = if namespaces.is_empty() { Run::default() } else { latest(node).await };
    namespaces.into_iter().map(|(id, name)| (name, run.results.get(&id).copied().unwrap_or(Unknown))).collect()
}

async fn latest(node: &Arc<Node>) -> Run {
    let runs = node.calls.gather(&LATEST, &()).await.reports.into_values();
    runs.max_by_key(|run| (run.id, run.results.len())).unwrap_or_default()
}

/// The namespaces that have several sites.
fn namespaces(node: &Node) -> BTreeMap<NamespaceId, String> {
    let map = node.shared.table().map.clone();
    let listed = map.namespaces.iter().filter(|(_, record)| record.is_listed());
    let spread = listed.filter(|(_, record)| record.sites.as_ref().is_some_and(|sites| sites.attached().count() > 1));
    spread.map(|(id, record)| (*id, record.name.clone())).collect()
}

impl Comparer {
    async fn adopt(self: Arc<Self>, id: RunId) {
        let mut run = self.run.lock().await;
        if id > run.id {
            let own = if id.coordinator == self.node.id.0 { namespaces(&self.node) } else { BTreeMap::new() };
            *run = Run { id, results: own.keys().map(|namespace| (*namespace, Running)).collect() };
            tasks::spawn("site-check", self.clone().coordinate(id, own));
        }
    }

    async fn coordinate(self: Arc<Self>, id: RunId, namespaces: BTreeMap<NamespaceId, String>) {
        for (namespace, name) in namespaces {
            let result = digests::compare(&self.node, namespace, &name).await;
            let mut run = self.run.lock().await;
            if run.id != id {
                return;
            }
            run.results.insert(namespace, result);
        }
    }
}
