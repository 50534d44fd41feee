//! The header `Idempotency-Key`, and the task that removes expired records. The protocol is [`layer::idempotency`].

use super::invalid;
use api::{Error, ErrorCode, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_KEY_HEADER};
use axum::http::HeaderMap;
use host::layers::{LayerNamespace, Layers};
use layer::idempotency::{self, NAMESPACE, Refusal};
use std::time::Duration;

/// How often the leader of the namespace looks for expired records.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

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

pub fn to_error(refusal: Refusal) -> Error {
    let code = match &refusal {
        Refusal::KeyReused => ErrorCode::IdempotencyKeyReused,
        Refusal::InProgress => ErrorCode::RequestInProgress,
        Refusal::OutcomeUnknown => ErrorCode::OutcomeUnknown,
        Refusal::ResponseTooLarge => ErrorCode::ResponseNotStored,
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
