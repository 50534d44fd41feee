//! Encryption at rest on the admin port: status, rotation, metrics and findings.

use api::{DataKeyStatus, EncryptionStatus, Error, ErrorCode, Finding, RotateKeys, Severity};
use encryption::{KeyError, KeyId, StoredRing};
use host::admin::handlers::invalid;
use host::keys::RotationError;
use host::{Node, WorkerInbox, tasks};
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::Registry;

/// Adds the workers' logs to the bytes that need each data key.
fn with_logs(mut total: BTreeMap<KeyId, u64>, workers: &[WorkerInbox]) -> BTreeMap<KeyId, u64> {
    for (key, bytes) in workers.iter().flat_map(|worker| worker.log_bytes_by_key.lock().clone()) {
        *total.entry(key).or_default() += bytes;
    }
    total
}

/// This node's keys.
pub fn status(node: &Node) -> EncryptionStatus {
    let (ring, bytes) = (node.keys.ring(), with_logs(node.store.engine().bytes_by_key(), &node.workers));
    let bytes_of = |id| bytes.get(&id).copied().unwrap_or(0);
    let keys = ring.iter().flat_map(StoredRing::keys);
    let data_keys: Vec<_> =
        keys.map(|(id, created)| DataKeyStatus { id: id.0, created_ms: created.0, bytes: bytes_of(id) }).collect();
    let active_data_key = data_keys.last().map(|key| key.id);
    let has_other_bytes = bytes.keys().any(|id| Some(id.0) != active_data_key);
    EncryptionStatus {
        node: node.id.0,
        enabled: ring.is_some(),
        stores_data: !node.config.is_gateway(),
        active_data_key,
        rewriting: ring.as_ref().is_some_and(|ring| ring.rewriting || has_other_bytes),
        master_key: ring.map(|ring| ring.master_key),
        plaintext_bytes: bytes_of(KeyId::PLAINTEXT),
        data_keys,
    }
}

/// Rotates this node's keys. The request names no key: the node takes only one that its own configuration names.
pub async fn rotate(node: &Arc<Node>, RotateKeys { master, data }: RotateKeys) -> Result<EncryptionStatus, Error> {
    if !master && !data {
        return Err(invalid("set `master`, `data` or both to true"));
    }
    let keys = node.keys.clone();
    let rotated = tasks::blocking(move || keys.rotate(master, data)).await;
    rotated.map_err(|error| {
        let code = match error {
            RotationError::NotEncrypted | RotationError::Configuration(_) => ErrorCode::Conflict,
            RotationError::Busy | RotationError::TooManyKeys => ErrorCode::ChangeInProgress,
            RotationError::Key(KeyError::Unavailable(_)) => ErrorCode::Unavailable,
            RotationError::Key(_) => ErrorCode::Conflict,
            RotationError::Io(_) => ErrorCode::OutcomeUnknown,
        };
        Error::new(code, error.to_string())
    })?;
    let status = status(node);
    tracing::info!(
        event = "keys-rotated",
        master_key = status.master_key,
        data_key = status.active_data_key,
        master,
        data,
        "rotated keys"
    );
    Ok(status)
}

/// Adds the metrics.
pub fn collect(node: &Node, metrics: &mut Registry) {
    let status = status(node);
    metrics.gauge("polder_encryption_enabled", "Whether this node encrypts its files.", status.enabled);
    let help = "Whether a master key failed its latest trial.";
    metrics.gauge("polder_encryption_master_key_failing", help, node.keys.trial_problem().is_some());
    let Some((active, older)) = status.data_keys.split_last() else { return };
    let help = "Whether files in plaintext or under older data keys are being rewritten.";
    metrics.gauge("polder_encryption_rewriting", help, status.rewriting);
    let help = "When the active data key was made.";
    metrics.gauge("polder_encryption_data_key_timestamp_seconds", help, active.created_ms / 1000);
    let mut bytes = metrics
        .gauges("polder_encryption_bytes", "Bytes of logs and tables, by their data key: active, older or none.");
    bytes.set(&[("key", "active")], active.bytes);
    bytes.set(&[("key", "older")], older.iter().map(|key| key.bytes).sum::<u64>());
    bytes.set(&[("key", "none")], status.plaintext_bytes);
}

/// The checks of `polder doctor`.
pub async fn findings(node: &Node) -> Vec<Finding> {
    let (status, keys) = (status(node), node.keys.clone());
    let mut findings = Vec::new();
    if status.stores_data && !status.enabled {
        let message = "the data directory is not encrypted: whoever gets the disk can read the data";
        let remedy =
            "encrypt the volume, or set encryption.key and restart the nodes one by one (docs/secure/encryption.md)";
        findings.push(Finding::of_node(Severity::Info, "encryption-off", message, remedy));
    } else if status.plaintext_bytes > 0 {
        let message = "encryption is on, and some files are still in plaintext";
        let remedy = "wait: `polder encryption status --wait`; rewriting needs free disk space";
        findings.push(Finding::of_node(Severity::Warning, "encryption-incomplete", message, remedy));
    }
    findings.extend(keys.trial_problem().map(|problem| {
        let remedy =
            "do not restart the node; restore the key or its credentials (docs/runbooks.md#master-key-failing)";
        Finding::of_node(Severity::Critical, "master-key-failing", problem, remedy)
    }));
    if let Some(problem) = tasks::blocking(move || keys.restart_problem()).await {
        let message = format!("after a restart the node would not unlock its data: {problem}");
        let remedy = "before it stops, correct its configuration and run `polder encryption rotate --master`";
        findings.push(Finding::of_node(Severity::Critical, "encryption-key-lost", message, remedy));
    }
    findings
}
