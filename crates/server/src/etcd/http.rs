//! What is asked of an etcd member over plain HTTP: its version and its health.

use super::call::Api;
use super::consistency::Client;
use super::port::Port;
use super::status::is_refusal;
use super::{CLUSTER_VERSION, VERSION};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use std::sync::Arc;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// The keyspace that is asked about: `?keyspace=NAME`, or the default one.
pub struct About(pub Arc<Api>);

impl FromRequestParts<Arc<Port>> for About {
    type Rejection = (StatusCode, String);

    async fn from_request_parts(parts: &mut Parts, port: &Arc<Port>) -> Result<About, Self::Rejection> {
        let found = port.keyspace_for(&Client::of(&parts.extensions), parameter(&parts.uri, "keyspace"));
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
async fn reads(api: &Api, level: Consistency) -> Result<(), tonic::Status> {
    let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
    match api.ask::<RangeResponse>(Coordinate::Range { request, page_bytes: 0 }, level).await {
        Err(status) if !is_refusal(&status) => Err(status),
        _ => Ok(()),
    }
}

/// Whose health is asked for: the cluster's, or this node's alone. Whoever starts nodes again that are not well asks for the latter,
/// because nothing is won by that while a majority is missing.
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

/// `GET /readyz`: the cluster's health in words.
pub async fn ready(About(api): About) -> Response {
    match reads(&api, Consistency::Linearizable).await {
        Ok(()) => "ok\n".into_response(),
        Err(status) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", status.message())).into_response(),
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
