//! gRPC's standard health service, `grpc.health.v1.Health`, which probes and client-side load balancers call.
//!
//! As in etcd, only the server as a whole (the empty service name) has a status, and it says nothing about the leader.

use super::call::Call;
use super::header::Headed;
use super::rpc::{Answers, Requests};
use super::status::of;
use etcd::Error;
use futures_util::stream;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tonic::Status;

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;
/// How often a watch looks for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Message, Deserialize)]
pub struct CheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(PartialEq, Message, Serialize)]
pub struct CheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

#[derive(Message, Serialize)]
pub struct ListResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, CheckResponse>,
}

impl Headed for CheckResponse {}
impl Headed for ListResponse {}

/// A node that is shutting down reports that early, so that clients move before it refuses them.
fn status(call: &Call, service: &str) -> i32 {
    match service {
        "" if call.api.node.lifecycle.draining() => NOT_SERVING,
        "" => SERVING,
        _ => SERVICE_UNKNOWN,
    }
}

pub async fn check(call: Call, request: CheckRequest) -> Result<CheckResponse, Status> {
    match status(&call, &request.service) {
        SERVICE_UNKNOWN => Err(Status::not_found("unknown service")),
        status => Ok(CheckResponse { status }),
    }
}

pub async fn list(call: Call, (): ()) -> Result<ListResponse, Status> {
    Ok(ListResponse { statuses: BTreeMap::from([(String::new(), CheckResponse { status: status(&call, "") })]) })
}

/// The status, and then each change until the node stops.
pub async fn watch(call: Call, mut requests: Requests<CheckRequest>) -> Result<Answers<CheckResponse>, Status> {
    let service = requests.next().await.unwrap_or_else(|| Ok(CheckRequest::default()))?.service;
    Ok(Box::pin(stream::try_unfold((call, service, None), |(call, service, sent)| async move {
        loop {
            let status = status(&call, &service);
            if sent != Some(status) {
                return Ok(Some((CheckResponse { status }, (call, service, Some(status)))));
            }
            if call.api.node.lifecycle.is_refusing() {
                return Err(of(Error::Stopped));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })))
}
