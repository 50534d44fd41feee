//! The audit log: its policy, and pages of its records.

use audit::{Category, Checkpoint, Outcome, PublicKey, RecordLine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most records of a page.
pub const AUDIT_PAGE_MAX: u32 = 10_000;

/// What the audit log records and keeps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditPolicy {
    /// Whether nodes record events.
    pub enabled: bool,
    /// Older records are removed.
    pub max_age_ms: u64,
    /// The oldest records are removed while the log is larger.
    pub max_bytes: u64,
    /// The reads and writes that are recorded.
    pub rules: Vec<AuditRule>,
}

/// A change of the audit policy. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateAuditPolicy {
    /// Turns the log on or off.
    pub enabled: Option<bool>,
    /// From 1 hour to 100 years.
    pub max_age_ms: Option<u64>,
    /// From 1 MiB to 64 GiB.
    pub max_bytes: Option<u64>,
}

/// The oldest records, which retention would remove at once after a change of the policy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditRemoval {
    /// The policy after the change.
    pub policy: AuditPolicy,
    /// Whether the change lowers a limit.
    pub shortens: bool,
    /// The records that the log has.
    pub records: u64,
    /// How many of them would be removed. Records that arrive meanwhile push out more.
    pub removed: u64,
    /// Whether counting ran out of time, so that `removed` is an estimate.
    pub is_estimate: bool,
    /// The time of the newest record that would be removed, in milliseconds since 1970.
    pub until_ms: Option<u64>,
}

/// A rule that selects reads or writes to record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditRule {
    /// Its ID, which is never used again.
    pub id: u64,
    /// The namespace, or null for all.
    pub namespace: Option<String>,
    /// A glob pattern for keys.
    pub keys: String,
    /// Whether it selects reads.
    pub reads: bool,
    /// Whether it selects writes.
    pub writes: bool,
}

/// A rule to add.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateAuditRule {
    /// By default, all namespaces.
    pub namespace: Option<String>,
    /// A glob pattern for keys, as in Redis' `KEYS`. By default, all keys.
    pub keys: Option<String>,
    /// Whether it selects reads.
    #[serde(default)]
    pub reads: bool,
    /// Whether it selects writes.
    #[serde(default)]
    pub writes: bool,
}

/// Asks for a page of records. A record must pass every filter, and a list passes what equals any of its items.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// Continues beyond this sequence number: the `next` of the previous page.
    pub cursor: Option<u64>,
    /// Reads backwards from the end.
    pub newest_first: bool,
    /// The most records to return. By default, 1,000.
    #[schemars(range(max = AUDIT_PAGE_MAX))]
    pub limit: Option<u32>,
    /// Also returns a checkpoint of the log as the page found it.
    pub checkpoint: bool,
    /// Records from this time on, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// Records before this time.
    pub until_ms: Option<u64>,
    /// Names of users.
    pub users: Vec<String>,
    /// Names of actions, in any case. A Redis command also selects its subcommands.
    pub actions: Vec<String>,
    /// Names of namespaces.
    pub namespaces: Vec<String>,
    /// Categories.
    pub categories: Vec<Category>,
    /// Outcomes.
    pub outcomes: Vec<Outcome>,
    /// A glob pattern that one of the record's keys must match.
    pub keys: Option<String>,
}

/// Some records. A page can be empty although `more` is true, because the work of one request is bounded.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    /// In the order asked for.
    pub records: Vec<RecordLine>,
    /// The last sequence number that was examined: the `cursor` of the next page.
    pub next: u64,
    /// Whether records remain to be examined.
    pub more: bool,
    /// The last record that retention has removed, or 0.
    pub base_seq: u64,
    /// The last record of the log.
    pub head_seq: u64,
    /// The size of the log.
    pub bytes: u64,
    /// The checkpoint, if one was asked for.
    pub checkpoint: Option<Checkpoint>,
}

/// The key that verifies checkpoints.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditKey {
    /// The origin that its checkpoints name.
    pub origin: String,
    /// An Ed25519 public key, as 64 hexadecimal digits.
    pub public_key: PublicKey,
}

impl From<&cluster::AuditPolicy> for AuditPolicy {
    fn from(policy: &cluster::AuditPolicy) -> AuditPolicy {
        let rules = policy.rules.clone().into_iter().map(|(id, rule)| {
            let cluster::AuditRule { namespace, keys, reads, writes } = rule;
            AuditRule { id, namespace, keys, reads, writes }
        });
        let cluster::AuditPolicy { enabled, max_age_ms, max_bytes, .. } = *policy;
        AuditPolicy { enabled, max_age_ms, max_bytes, rules: rules.collect() }
    }
}
