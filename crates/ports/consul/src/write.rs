//! Requests with a body, or that change something.

use super::admission::ERRORS;
use super::call::Call;
use ::cluster::Feature;
use ::consul::{Endpoint, Error, Response, WriteRequest};
use bytes::Bytes;
use feature_discovery::Hosted;
use host::Node;
use host::backlog::counted;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use node::LARGE_BYTES;
use std::time::Duration;

/// The size of a body that is neither a KV value nor a transaction.
const JSON_BYTES_MAX: usize = 1 << 20;
/// This much of a refused body is read and dropped, so that a client that is still sending gets the refusal. OpenTofu sends a whole
/// state to learn that it must split it.
const DROPPED_BYTES_MAX: usize = 256 << 20;
/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

/// The size of an endpoint's body.
pub fn body_bytes_max(node: &Node, endpoint: Endpoint) -> usize {
    match endpoint {
        Endpoint::KvPut => node.config.registry.value_bytes_max,
        Endpoint::Txn => node.config.registry.txn_bytes_max,
        // One value in base64, beside sessions.
        Endpoint::Import => node.config.registry.value_bytes_max.div_ceil(3) * 4 + JSON_BYTES_MAX,
        _ => JSON_BYTES_MAX,
    }
}

pub async fn serve(call: &Call<'_>, hosted: &Hosted, body: &mut Incoming) -> Result<Response, Error> {
    let bytes_max = body_bytes_max(&call.port.node, call.route.endpoint);
    let received = tokio::time::timeout(BODY_TIMEOUT, receive(&call.port.node, body, bytes_max)).await;
    if matches!(received, Ok(Err(_))) {
        let _ = tokio::time::timeout(BODY_TIMEOUT, discard(body)).await;
    }
    // The response to a transaction can be large, and cannot be refused once it has written.
    if call.route.endpoint == Endpoint::Txn && call.port.node.memory.must_refuse(0) {
        return Err(Error::busy());
    }
    let version = call.port.node.shared.table().map.cluster_version;
    if call.route.endpoint == Endpoint::Import && !version.allows(Feature::OrderedImports) {
        return Err(Error::new(501, "An import keeps indexes only after `polder cluster upgrade` has finished"));
    }
    let permissions = call.permissions()?;
    let request = WriteRequest {
        route: &call.route,
        query: &call.query,
        body: received.map_err(|_| Error::new(408, "The request body did not arrive in time"))??,
        origin: &call.origin,
        permissions: &permissions,
        namespace: call.permit.namespace(),
        datacenter: call.datacenter(),
        value_bytes_max: call.port.node.config.registry.value_bytes_max,
        registry: &hosted.registry,
    };
    let change = request.resolve().await?;
    for probe in change.probes() {
        call.port.registries.probes.admit(probe).map_err(|why| Error::bad_request(format!("Invalid check: {why}")))?;
    }
    let accesses = call.accesses(|| change.resources());
    let mut response =
        call.permit.audited(&accesses, &ERRORS, async { change.apply(&call.permissions()?).await }).await?;
    if response.body.len() >= LARGE_BYTES {
        response.body = counted(response.body.into(), &call.port.node.memory.budget);
    }
    Ok(response)
}

/// Reads a body. It counts against the memory budget from its first bytes until it is dropped.
async fn receive(node: &Node, body: &mut Incoming, bytes_max: usize) -> Result<Bytes, Error> {
    let (mut all, mut memory) = (Vec::new(), node.memory.budget.reserve(0));
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Error::bad_request("The request body is incomplete"))?;
        let Ok(data) = frame.into_data() else { continue };
        match all.len() + data.len() {
            bytes if bytes > bytes_max => {
                return Err(Error::body_too_large(bytes.saturating_add(body.size_hint().lower() as usize), bytes_max));
            }
            bytes if bytes >= LARGE_BYTES && node.memory.must_refuse(memory.bytes()) => return Err(Error::busy()),
            _ => all.extend_from_slice(&data),
        }
        memory.resize(all.capacity());
    }
    Ok(counted(all, &node.memory.budget))
}

async fn discard(body: &mut Incoming) {
    let mut bytes = 0;
    while bytes < DROPPED_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}
