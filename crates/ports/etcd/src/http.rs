//! etcd's plain HTTP endpoints: version and health.

use super::call::Api;
use super::consistency::Client;
use super::port::Port;
use super::status::{is_refusal, of};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cluster::Consistency;
use command::Coordinate;
use etcd::Error;
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use std::sync::Arc;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// The namespace that a request addresses: `?keyspace=NAME`, or the default one.
pub struct About(pub Arc<Api>);

impl FromRequestParts<Arc<Port>> for About {
    type Rejection = (StatusCode, String);

    async fn from_request_parts(parts: &mut Parts, port: &Arc<Port>) -> Result<About, Self::Rejection> {
        let found = port.keyspace_for(&Client::of(&parts.extensions), parameter(&parts.uri, "keyspace"));
        found.map(About).map_err(|status| (StatusCode::NOT_FOUND, format!("{}\n", status.message())))
    }
}

fn parameters(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    uri.query().unwrap_or_default().split('&').map(|part| part.split_once('=').unwrap_or((part, "")))
}

fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    parameters(uri).find_map(|(found, value)| (found == name).then_some(value))
}

/// `GET /version`.
pub async fn version(State(port): State<Arc<Port>>) -> impl IntoResponse {
    let versions = &port.node.config.versions;
    (JSON, format!("{{\"etcdserver\":\"{}\",\"etcdcluster\":\"{}.0\"}}", versions.etcd, versions.etcd_cluster()))
}

/// Whether a read succeeds, or fails only for lack of credentials.
async fn reads(api: &Api, level: Consistency) -> Result<(), tonic::Status> {
    let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
    match api.ask::<RangeResponse>(Coordinate::Range { request, page_bytes: 0 }, level).await {
        Err(status) if !is_refusal(&status) => Err(status),
        _ => Ok(()),
    }
}

/// The level of the health check: linearizable for the cluster's health, eventual for this node's alone. Liveness probes ask for
/// the latter, because restarting a node does not help while a majority is missing.
fn asked(uri: &Uri) -> Consistency {
    if parameter(uri, "serializable") == Some("true") { Consistency::Eventual } else { Consistency::Linearizable }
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

/// One of the checks behind `/livez` and `/readyz`.
#[derive(Clone, Copy)]
enum Check {
    DataCorruption,
    SerializableRead,
    /// A serializable read, if this node has a replica. Restarting a node without one would not help it.
    LocalRead,
    LinearizableRead,
    NonLearner,
}

const LIVE_CHECKS: &[(&str, Check)] = &[("serializable_read", Check::LocalRead)];
const READY_CHECKS: &[(&str, Check)] = &[
    ("data_corruption", Check::DataCorruption),
    ("serializable_read", Check::SerializableRead),
    ("linearizable_read", Check::LinearizableRead),
    ("non_learner", Check::NonLearner),
];

impl Check {
    async fn run(self, api: &Api) -> Result<(), tonic::Status> {
        match self {
            Check::DataCorruption
                if api.shard(&api.node.shared.table()).is_some_and(|shard| shard.is_quarantined()) =>
            {
                Err(of(Error::Corrupt))
            }
            Check::LocalRead if api.replica().is_none() || api.node.lifecycle.is_refusing() => Ok(()),
            Check::SerializableRead | Check::LocalRead => reads(api, Consistency::Eventual).await,
            Check::LinearizableRead => reads(api, Consistency::Linearizable).await,
            // etcd's learners refuse most requests. A node without a replica serves them all.
            Check::DataCorruption | Check::NonLearner => Ok(()),
        }
    }
}

/// `GET /livez` and `/livez/CHECK`. A node that knows no etcd namespace yet is alive.
pub async fn live(about: Result<About, (StatusCode, String)>, uri: Uri) -> Response {
    run_checks(about.ok().map(|about| about.0), LIVE_CHECKS, &uri).await
}

/// `GET /readyz` and `/readyz/CHECK`.
pub async fn ready(About(api): About, uri: Uri) -> Response {
    run_checks(Some(api), READY_CHECKS, &uri).await
}

/// Runs the check in the path, or else all that `?exclude=` does not name. They are listed on failure, and with `?verbose`.
async fn run_checks(api: Option<Arc<Api>>, checks: &[(&str, Check)], uri: &Uri) -> Response {
    let only = uri.path().split('/').nth(2);
    if only.is_some_and(|only| checks.iter().all(|(name, _)| *name != only)) {
        return (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    }
    let is_excluded = |name| parameters(uri).any(|pair| pair == ("exclude", name));
    let (mut report, mut is_ok) = (String::new(), true);
    for &(name, check) in checks {
        if only.map_or_else(|| is_excluded(name), |only| only != name) {
            continue;
        }
        let outcome = match &api {
            Some(api) => check.run(api).await,
            None => Ok(()),
        };
        is_ok &= outcome.is_ok();
        report += &match outcome {
            Ok(()) => format!("[+]{name} ok\n"),
            Err(status) => format!("[-]{name} failed: {}\n", status.message()),
        };
    }
    match (is_ok, parameter(uri, "verbose")) {
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, report + "\n").into_response(),
        (true, Some(_)) => (report + "ok\n").into_response(),
        (true, None) => "ok\n".into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_well_without_the_others() {
        let asked = |uri| asked(&Uri::from_static(uri));
        assert_eq!(asked("/health?exclude=NOSPACE&serializable=true"), Consistency::Eventual);
        assert_eq!([asked("/health"), asked("/health?serializable=false")], [Consistency::Linearizable; 2]);
    }
}
