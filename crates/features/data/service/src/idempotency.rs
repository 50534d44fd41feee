//! The header `Idempotency-Key`, and the tasks that remove expired records and measure the others. The protocol is [`layer::idempotency`].

use super::invalid;
use api::{Error, ErrorCode, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_KEY_HEADER, IDEMPOTENCY_SCOPE_HEADER};
use axum::http::HeaderMap;
use cluster::{NamespaceId, Resource};
use host::layers::{LayerNamespace, Layers};
use host::{Json, Node};
use layer::idempotency::{self, NAMESPACE, Refusal, Usage};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often the leader of the namespace looks for expired records.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How often it tells all nodes the size of each namespace's records.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);

/// Carries those sizes.
pub static USAGE: Json<BTreeMap<NamespaceId, u64>, ()> = Json::new("idempotency-usage");

/// The request's key. It may be quoted, as a structured header's string is.
pub fn key_of(headers: &HeaderMap) -> Result<Option<&[u8]>, Error> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY_HEADER).iter().map(|value| value.as_bytes());
    let Some(value) = values.next() else { return Ok(None) };
    let key = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value);
    if values.next().is_some() || !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        return Err(invalid(format!("send one Idempotency-Key of 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes")));
    }
    Ok(Some(key))
}

/// Where a key is recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// In the namespace `idempotency`.
    Cluster,
    /// In the site that serves the request.
    Site,
}

impl Scope {
    pub fn of(headers: &HeaderMap) -> Result<Scope, Error> {
        match Vec::from_iter(headers.get_all(IDEMPOTENCY_SCOPE_HEADER))[..] {
            [] => Ok(Scope::Cluster),
            [scope] if scope.as_bytes().eq_ignore_ascii_case(b"cluster") => Ok(Scope::Cluster),
            [scope] if scope.as_bytes().eq_ignore_ascii_case(b"site") => Ok(Scope::Site),
            _ => Err(invalid("send one Polder-Idempotency-Scope: `cluster` or `site`")),
        }
    }
}

pub fn to_error(refusal: Refusal) -> Error {
    let code = match &refusal {
        Refusal::KeyReused => ErrorCode::IdempotencyKeyReused,
        Refusal::InProgress => ErrorCode::RequestInProgress,
        Refusal::OutcomeUnknown => ErrorCode::OutcomeUnknown,
        Refusal::ResponseNotStored => ErrorCode::ResponseNotStored,
        Refusal::Keyspace(layer::Error::Malformed(_)) => ErrorCode::Internal,
        Refusal::Keyspace(layer::Error::DiskFull) => ErrorCode::DiskFull,
        Refusal::Keyspace(_) => ErrorCode::Unavailable,
    };
    Error::new(code, refusal.to_string())
}

/// Removes expired records whenever this node leads their namespace.
pub async fn sweep(layers: Layers) {
    let job = |namespace: LayerNamespace| async move {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let keyspace = namespace.keyspace();
        let log = |error: &layer::Error| tracing::debug!(%error, "expired idempotency keys stay until the next sweep");
        while idempotency::sweep(&keyspace).await.inspect_err(log).is_ok_and(|removed| removed > 0) {}
    };
    layers.while_leader(NAMESPACE, job).await;
}

/// Reports the size of each namespace's records whenever this node leads their namespace.
pub async fn report_usage(node: Arc<Node>, layers: Layers) {
    let job = async |namespace: LayerNamespace| {
        let (keyspace, mut usage, mut was_empty) = (namespace.keyspace(), Usage::default(), false);
        loop {
            match usage.refresh(&keyspace).await {
                Ok(()) if was_empty && usage.bytes().is_empty() => {}
                Ok(()) => {
                    was_empty =
                        node.calls.gather(&USAGE, usage.bytes()).await.missing.is_empty() && usage.bytes().is_empty()
                }
                Err(error) => tracing::debug!(%error, "the idempotency records could not be measured"),
            }
            tokio::time::sleep(USAGE_INTERVAL).await;
        }
    };
    layers.while_leader(NAMESPACE, job).await;
}

/// Refuses a further record of a namespace that is at its storage quota, or whose records take more than is left for all namespaces.
pub fn check_room(node: &Node, records: &LayerNamespace, owner: NamespaceId) -> Result<(), Error> {
    let (own, all) = node.gateway.tenants.record_size(owner);
    let quota = node.shared.table().map.namespace_limit(owner, Resource::Storage);
    let limit = if quota.is_some_and(|quota| node.gateway.tenants.stored_bytes(owner) >= quota) {
        "its storage quota".to_owned()
    } else if own > 0 && own >= records.quota_bytes().saturating_sub(all) {
        format!("its share of the namespace {NAMESPACE:?}")
    } else {
        return Ok(());
    };
    let why = format!(
        "nothing was run, because this namespace has reached {limit}; its stored responses take {}, and each expires \
         after 24 hours; requests without an idempotency key can still read and delete",
        stdx::Size(own)
    );
    Err(Error::new(ErrorCode::Throttled, why))
}
