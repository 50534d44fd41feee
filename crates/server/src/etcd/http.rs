//! What is asked of an etcd member over plain HTTP: its version, its health, its metrics.

use super::call::{Api, By};
use super::port::Port;
use super::status::is_refusal;
use super::{CLUSTER_VERSION, VERSION};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cluster::DEFAULT_KEYSPACE;
use command::Coordinate;
use etcd::etcdserverpb::{RangeRequest, RangeResponse, StatusResponse};
use std::fmt::Write as _;
use std::sync::Arc;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// The keyspace that is asked about: `?keyspace=NAME`, or the default one.
pub struct About(Arc<Api>);

impl FromRequestParts<Arc<Port>> for About {
    type Rejection = (StatusCode, String);

    async fn from_request_parts(parts: &mut Parts, port: &Arc<Port>) -> Result<About, Self::Rejection> {
        let found = port.keyspace(parameter(&parts.uri, "keyspace").unwrap_or(DEFAULT_KEYSPACE));
        found.map(About).map_err(|status| (StatusCode::NOT_FOUND, format!("{}\n", status.message())))
    }
}

fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    uri.query()?.split('&').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// `GET /version`.
pub async fn version() -> impl IntoResponse {
    (JSON, format!("{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"{CLUSTER_VERSION}\"}}"))
}

/// Whether a read succeeds, or would if somebody with a password asked.
async fn reads(api: &Api, by: By) -> Result<(), tonic::Status> {
    let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
    match api.ask::<RangeResponse>(Coordinate::Range { request, page_bytes: 0 }, by).await {
        Err(status) if !is_refusal(&status) => Err(status),
        _ => Ok(()),
    }
}

/// Whose health is asked for: the cluster's, or this node's alone. Whoever starts nodes again that are not well asks for the latter,
/// because nothing is won by that while a majority is missing.
fn asked(uri: &Uri) -> By {
    if parameter(uri, "serializable") == Some("true") { By::Here } else { By::Leader }
}

/// `GET /health`: 200 when a linearizable read succeeds, with `?serializable=true` one of this node.
pub async fn health(About(api): About, uri: Uri) -> Response {
    match reads(&api, asked(&uri)).await {
        Ok(()) => (JSON, r#"{"health":"true","reason":""}"#).into_response(),
        Err(status) => {
            let body = serde_json::json!({ "health": "false", "reason": status.message() }).to_string();
            (StatusCode::SERVICE_UNAVAILABLE, JSON, body).into_response()
        }
    }
}

/// `GET /readyz`: the cluster's health in words.
pub async fn ready(About(api): About) -> Response {
    match reads(&api, By::Leader).await {
        Ok(()) => "ok\n".into_response(),
        Err(status) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", status.message())).into_response(),
    }
}

/// `GET /metrics`: under the names that etcd's own alerts use.
pub async fn metrics(About(api): About) -> Response {
    let size = api.ask::<StatusResponse>(Coordinate::Status, By::Here).await.unwrap_or_default();
    let (watchers, slow) = api.watching.count();
    let table = api.node.shared.table();
    let shard = api.shard(&table);
    let leader = shard.and_then(|s| s.leader());
    let mut out = String::new();
    let mut line = |name: &str, kind: &str, help: &str, value: u64| {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
    };
    let bytes = |n: i64| u64::try_from(n).unwrap_or(0);
    line("etcd_server_has_leader", "gauge", "Whether a leader is known.", u64::from(leader.is_some()));
    line("etcd_server_is_leader", "gauge", "Whether this node leads.", u64::from(leader == Some(api.node.id)));
    line("etcd_server_proposals_applied_total", "gauge", "Entries applied.", shard.map_or(0, |s| s.applied()));
    line("etcd_server_proposals_committed_total", "gauge", "Entries committed.", shard.map_or(0, |s| s.committed()));
    line("etcd_mvcc_db_total_size_in_bytes", "gauge", "Bytes of keys, values and history.", bytes(size.db_size));
    line("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "The same.", bytes(size.db_size_in_use));
    line("etcd_server_quota_backend_bytes", "gauge", "Bytes at which writes are refused.", api.quota_bytes());
    line("etcd_debugging_mvcc_watcher_total", "gauge", "Watchers.", watchers as u64);
    line("etcd_debugging_mvcc_slow_watcher_total", "gauge", "Watchers behind.", slow as u64);
    line("process_resident_memory_bytes", "gauge", "Resident memory.", api.node.gateway.usage().resident);
    api.port.meter.write(&mut out);
    ([("content-type", "text/plain; version=0.0.4")], out).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_well_without_the_others() {
        let asked = |uri| asked(&Uri::from_static(uri));
        assert_eq!(asked("/health?exclude=NOSPACE&serializable=true"), By::Here);
        assert_eq!([asked("/health"), asked("/health?serializable=false")], [By::Leader; 2]);
    }
}
