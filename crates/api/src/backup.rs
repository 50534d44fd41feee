//! Backup jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Starts a single backup, or a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartBackup {
    /// The absolute path of a folder that all nodes share, or `s3://BUCKET/PREFIX?OPTIONS`.
    pub destination: String,
    /// The namespaces to back up. By default, all. Users and roles are always included.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The URL of the master key, which every node must be able to open. By default, each node's own.
    pub key: Option<String>,
    /// By default, true if there is a `key` or this node is encrypted.
    pub encrypt: Option<bool>,
    /// By default, true.
    pub compress: Option<bool>,
    /// The most bytes per second that a full backup reads.
    pub rate: Option<u64>,
    /// Makes it a schedule, which replaces or changes the running one.
    pub schedule: Option<BackupSchedule>,
    /// A folder or S3 prefix, apart from the backups, for the keys that seal each data subject's records. By default, the one that was
    /// named last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
    /// The region that the destination is in. A namespace with a region constraint is backed up only to one of its regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// How often a schedule takes a full backup, and how far back it can restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSchedule {
    /// From the start of one full backup to the start of the next.
    pub full_every_ms: u64,
    /// Every time within this span stays restorable.
    pub keep_ms: u64,
}

/// Whether a job runs, or how it ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// It runs.
    Running,
    /// The single backup is complete.
    Done,
    /// The single backup failed.
    Failed,
    /// An admin stopped it, or another schedule replaced it.
    Stopped,
}

/// A single backup, or a schedule.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupJob {
    /// Its ID, which is never used again.
    pub id: u32,
    /// Whether it runs.
    pub state: BackupState,
    /// Where it writes.
    pub destination: String,
    /// The namespaces that were chosen; empty for all.
    pub namespaces: Vec<String>,
    /// Whether its objects are encrypted.
    pub encrypted: bool,
    /// Where the keys are that seal each data subject's records; null if it seals none.
    pub subject_keys: Option<String>,
    /// The region that its destination is declared to be in.
    pub region: Option<String>,
    /// Whether its objects are compressed.
    pub compressed: bool,
    /// Its limit in bytes per second.
    pub rate: Option<u64>,
    /// Null for a single backup.
    pub schedule: Option<BackupSchedule>,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: u64,
    /// The node that coordinates it.
    pub node: Option<u64>,
    /// While a full backup is taken, the estimated share that is done, from 0 to 1.
    pub progress: Option<f64>,
    /// What the newest full backup has read so far.
    pub copied_bytes: u64,
    /// The size of its current timeline in the store.
    pub stored_bytes: u64,
    /// The oldest time that this timeline restores.
    pub restorable_from_ms: Option<u64>,
    /// The newest one.
    pub restorable_until_ms: Option<u64>,
    /// What holds it up, or why it failed.
    pub problem: Option<String>,
    /// Why its previous timeline ended. Times between the two cannot be restored.
    pub gap: Option<String>,
}

/// The running and the recently ended jobs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// Oldest first.
    pub jobs: Vec<BackupJob>,
}
