//! Encryption at rest. Every node has its own keys, so these operations are about the answering node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One node's keys, and how much of its files each one covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionStatus {
    /// The answering node.
    pub node: u64,
    /// Whether new data is encrypted.
    pub enabled: bool,
    /// Whether the node has a data directory. A gateway has none.
    pub stores_data: bool,
    /// The name of the master key that wraps the data keys: a key file's fingerprint, or the key in a service.
    pub master_key: Option<String>,
    /// The data key for new data.
    pub active_data_key: Option<u32>,
    /// Whether files in plaintext or under older data keys are being rewritten.
    pub rewriting: bool,
    /// Bytes of logs and tables that are not encrypted.
    pub plaintext_bytes: u64,
    /// The data keys, oldest first.
    pub data_keys: Vec<DataKeyStatus>,
}

/// A data key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataKeyStatus {
    /// Its number on this node.
    pub id: u32,
    /// When it was made, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Bytes of the logs and tables that it encrypts.
    pub bytes: u64,
}

/// Which keys to rotate. At least one field must be true.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKeys {
    /// Read the node's configuration again, and rewrap the data keys with its `encryption.key`.
    #[serde(default)]
    pub master: bool,
    /// Make a new data key, and rewrite all files with it in the background.
    #[serde(default)]
    pub data: bool,
}
