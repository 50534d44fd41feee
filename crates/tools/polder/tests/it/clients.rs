//! Clients as applications use them: the crate `redis`, gRPC through tonic, and HTTP through ureq.

use crate::nodes::Node;
use etcd::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use redis::cluster::{ClusterClient, ClusterConnection};
use serde_json::Value;
use std::time::Duration;
use tonic::Status;

/// Ends a hang. A node answers within its own request timeout, which is far shorter.
const TIMEOUT: Duration = Duration::from_secs(60);

pub fn redis(node: &Node) -> redis::Connection {
    let client = redis::Client::open(format!("redis://{}", node.address("redis"))).unwrap();
    let connection = client.get_connection().unwrap();
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    connection
}

/// A client that learns the slots from `node`, and sends each command to its shard's leader.
pub fn redis_cluster(node: &Node) -> ClusterConnection {
    let builder = ClusterClient::builder([format!("redis://{}", node.address("redis_cluster"))]);
    builder.connection_timeout(TIMEOUT).response_timeout(TIMEOUT).build().unwrap().get_connection().unwrap()
}

/// Returns the revision of the write.
pub fn etcd_put(node: &Node, key: &str, value: &str) -> Result<i64, Status> {
    let request = PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() };
    grpc(node, "/etcdserverpb.KV/Put", request).map(|response: PutResponse| response.header.unwrap().revision)
}

pub fn etcd_get(node: &Node, key: &str) -> Option<String> {
    let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    let response: RangeResponse = grpc(node, "/etcdserverpb.KV/Range", request).unwrap();
    response.kvs.first().map(|pair| String::from_utf8(pair.value.to_vec()).unwrap())
}

fn grpc<Request, Response>(node: &Node, method: &str, request: Request) -> Result<Response, Status>
where
    Request: prost::Message + 'static,
    Response: prost::Message + Default + 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let http = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let origin = format!("http://{}", node.address("etcd")).parse().unwrap();
        let mut client = tonic::client::Grpc::with_origin(http, origin);
        client.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::default();
        let call = client.unary(tonic::Request::new(request), method.parse().unwrap(), codec);
        tokio::time::timeout(TIMEOUT, call).await.unwrap().map(tonic::Response::into_inner)
    })
}

pub fn consul_put(node: &Node, path: &str, body: &Value) {
    agent().put(format!("http://{}/v1/{path}", node.consul_address())).send(body.to_string()).unwrap();
}

pub fn consul_get(node: &Node, path: &str) -> Value {
    let response = agent().get(format!("http://{}/v1/{path}", node.consul_address())).call().unwrap();
    serde_json::from_reader(response.into_body().into_reader()).unwrap()
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().proxy(None).timeout_global(Some(TIMEOUT)).build().into()
}
