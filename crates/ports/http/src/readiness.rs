//! `/readyz`, for all shards, for the node, or for one namespace.
//!
//! The scope is a query parameter. Earlier releases ignore it, so a probe keeps working through an upgrade or a rollback.

use super::{lines, visible};
use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cluster::{ClusterMap, Eligibility};
use config::spelling::resembles;
use host::Node;
use host::admin::access::Caller;
use host::admin::{has_majority, obstacle, process_reasons, reaches, unready_reasons};
use node::{RouteTable, ShardHandle};
use std::sync::Arc;
use stdx::NodeId;

pub(super) async fn probe(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>, uri: Uri) -> Response {
    let parameters: Vec<_> = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
    let parameters = parameters.iter().map(|(name, value)| (&**name, &**value));
    let scopes: Vec<_> = parameters.filter(|(name, value)| is_meant_as_scope(name, value)).collect();
    let reasons = match scopes[..] {
        [] => unready_reasons(&node),
        [("scope", "node")] => of_node(&node),
        [("namespace", name)] if !name.is_empty() => of_namespace(&node, name),
        _ => return (StatusCode::BAD_REQUEST, "give either scope=node or one namespace=NAME\n").into_response(),
    };
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    (StatusCode::SERVICE_UNAVAILABLE, lines(&visible(reasons, &caller))).into_response()
}

/// A misspelt scope is refused, because the probe would silently cover all shards. Other parameters, such as cache busters, are ignored.
fn is_meant_as_scope(name: &str, value: &str) -> bool {
    matches!((name, value), ("scope" | "ns", _) | ("node", ""))
        || resembles(name, "namespace")
        || (resembles(name, "scope") && resembles(value, "node"))
}

/// One available shard is enough, so that no tenant's outage takes the node away from the others.
fn of_node(node: &Node) -> Vec<String> {
    let (table, mut reasons) = (node.shared.table(), process_reasons(node));
    if table.serving().all(|shard| obstacle(node, &table, shard).is_some()) {
        reasons.push("no shard is available from this node".to_owned());
    }
    reasons
}

fn of_namespace(node: &Node, name: &str) -> Vec<String> {
    let (table, mut reasons) = (node.shared.table(), process_reasons(node));
    let namespace = table.map.namespace(name).map(|(id, _)| node.gateway.copy_for(id, &table, host::clock::now()));
    let shards: Vec<_> = namespace.into_iter().flat_map(|id| table.shards_of(id)).collect();
    if is_followed(&table.map, name) {
        reasons.push(format!("the cluster is a standby, and serves namespace '{name}' only after its promotion"));
    } else if shards.is_empty() {
        reasons.push(format!("there is no namespace '{name}'"));
    }
    for shard in shards {
        let why = obstacle(node, &table, shard).or_else(|| full_site(node, &table, shard));
        reasons.extend(why.map(|why| format!("{} {why}", shard.id)));
    }
    reasons
}

/// A site without disk space neither takes writes nor merges those of other sites, so its clients should use another.
/// A strong namespace stays ready: its reads are current, and clients must reach it to delete keys.
fn full_site(node: &Node, table: &RouteTable, shard: &ShardHandle) -> Option<&'static str> {
    let record = table.map.shards.get(&shard.id.0).filter(|record| table.map.sites(record.namespace).is_some())?;
    let is_full = |id: u64| node.membership.health(NodeId(id), host::clock::now()).eligibility.0 == Eligibility::Full;
    let has_space = |id: u64| reaches(node, NodeId(id)) && !is_full(id);
    (!has_majority(record, has_space)).then_some("has no majority with free disk space")
}

/// Whether a standby follows the namespace. The wider scopes ignore this: the follower and rolling restarts need ready nodes.
fn is_followed(map: &ClusterMap, name: &str) -> bool {
    let standbys = map.restores.values().filter(|restore| restore.standby().is_some());
    let mut followed = standbys.flat_map(|restore| restore.namespaces.keys());
    followed.any(|id| map.namespaces.get(id).is_some_and(|namespace| namespace.name == name))
}
