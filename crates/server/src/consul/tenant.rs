//! Quotas, fair shares and metering of requests to the Consul port.

use super::call::Call;
use crate::payer::Charge;
use ::consul::{Endpoint, Error};
use tenancy::{Class, Usage, shard_cost_ns};

/// Heartbeats and releases are never delayed or refused: an instance would turn critical, or a lock would be lost or kept.
fn class_of(endpoint: Endpoint, bytes: usize) -> Option<Class> {
    use Endpoint::{CheckFail, CheckPass, CheckUpdate, CheckWarn, SessionDestroy, SessionRenew};
    match endpoint {
        CheckPass | CheckWarn | CheckFail | CheckUpdate | SessionRenew | SessionDestroy => None,
        _ if endpoint.is_write() => Some(Class::Write(bytes)),
        _ => Some(Class::Read),
    }
}

/// Counts a request with a body of `bytes`, and waits until it may run. The first request to a registry precedes its namespace.
pub async fn admit(call: &Call<'_>, bytes: usize) -> Result<(), Error> {
    let (node, endpoint) = (&call.port.node, call.route.endpoint);
    let Some(namespace) = node.shared.table().map.namespace(call.namespace).map(|(id, _)| id) else { return Ok(()) };
    let user = call.login.as_ref().map(|login| &login.identity.name[..]);
    let admitted = call.client.payer.admit(node, Charge { namespace, user, class: class_of(endpoint, bytes) }).await;
    admitted.map_err(|refusal| Error::throttled(refusal.to_string(), refusal.retry_after_ms().div_ceil(1000)))?;
    let cpu_ns = shard_cost_ns(endpoint.is_write(), bytes);
    let bytes_between_zones =
        if endpoint.is_write() { node.write_bytes_between_zones(call.namespace, bytes) } else { 0 };
    call.client.payer.add(Usage { bytes_in: bytes as u64, bytes_between_zones, cpu_ns, ..Usage::default() });
    Ok(())
}
