//! Privacy rules, legal holds, tags, and the export of a subject's data. Subjects stand in bodies, never in paths, which get logged.

use crate::{Blob, Layout};
use audit::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rules and holds of the cluster. They share one sequence of IDs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PrivacyPolicy {
    /// The rules that map keys to subjects.
    pub rules: Vec<PrivacyRule>,
    /// The rules that limit the life of keys.
    pub retention: Vec<RetentionRule>,
    /// The holds that block erasures.
    pub holds: Vec<LegalHold>,
}

/// Maps keys to subjects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PrivacyRule {
    /// Its ID.
    pub id: u64,
    /// Its namespace.
    pub namespace: String,
    /// The keys.
    pub pattern: String,
    /// When it was added.
    pub since: Time,
}

/// Limits the life of keys.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetentionRule {
    /// Its ID.
    pub id: u64,
    /// Its namespace.
    pub namespace: String,
    /// The keys.
    pub pattern: String,
    /// Their longest life.
    pub max_age_seconds: u64,
}

/// Blocks the erasure of a subject.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LegalHold {
    /// Its ID.
    pub id: u64,
    /// The subject's keyed pseudonym.
    pub pseudonym: String,
    /// Why.
    pub reason: String,
    /// The namespace in which it holds; null for all.
    #[serde(default)]
    pub namespace: Option<String>,
    /// Whether it is locked against removal by a tenant's admin.
    #[serde(default)]
    pub locked: bool,
}

/// Adds a rule that maps keys to subjects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPrivacyRule {
    /// The namespace.
    pub namespace: String,
    /// A key with `{subject}` or `{subject:SHAPE}` in it. A final `*` matches anything, and another one a single segment.
    pub pattern: String,
}

/// Adds a retention rule, or changes the one with the same pattern.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRetention {
    /// The namespace.
    pub namespace: String,
    /// A key, optionally with `{subject}` in it and `*` at its end.
    pub pattern: String,
    /// From 1 second to 100 years.
    pub max_age_seconds: u64,
}

/// Adds a legal hold.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddLegalHold {
    /// The subject.
    pub subject: String,
    /// Why, in up to 512 bytes. Viewers can read it, so it should not name the subject.
    pub reason: String,
    /// Holds the subject in this namespace only. A tenant's admin who manages several namespaces must name one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The namespace's tenant sees the hold, but cannot remove it. Needs the right `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
}

/// Assigns a key to a subject, or takes that back.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TagKey {
    /// The key's namespace.
    pub namespace: String,
    /// Its database, in a co-located namespace.
    #[serde(default)]
    pub db: u16,
    /// The key. It need not exist yet.
    pub key: Blob,
    /// The subject.
    pub subject: String,
    /// Whether to remove the tag.
    #[serde(default)]
    pub remove: bool,
}

/// The result of tagging.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TagResult {
    /// False if the tag already existed, or did not exist to be removed.
    pub changed: bool,
}

/// Asks for a page of a subject's data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportSubject {
    /// The subject, taken literally.
    pub subject: String,
    /// Only its data in this namespace. A tenant's admin who manages several namespaces must name one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The `next` of the previous page.
    #[serde(default)]
    pub cursor: Option<String>,
}

/// A page of a subject's data.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SubjectPage {
    /// Keys and sessions. There may be none although more follow.
    pub items: Vec<SubjectItem>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<String>,
}

/// A page of a subject's data, without values.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubjectListing {
    /// Keys and sessions, each with a null `value`. There may be none although more follow.
    pub items: Vec<SubjectItem>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<String>,
    /// The holds that block the subject's erasure.
    pub holds: Vec<LegalHold>,
}

/// A key or a session of a subject.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubjectItem {
    /// Its namespace.
    pub namespace: String,
    /// The database of a Redis key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db: Option<u16>,
    /// The key, or the session's handle.
    pub key: Blob,
    /// A Redis type, `etcd` or `session`.
    #[serde(rename = "type")]
    pub kind: String,
    /// When a Redis key or a session expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Time>,
    /// Its contents, in a form that depends on the type.
    pub value: serde_json::Value,
}

/// Which personal data is where, and for how long.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PrivacyReport {
    /// Every namespace of clients, by name.
    pub namespaces: Vec<NamespacePrivacy>,
    /// The rules and holds.
    pub policy: PrivacyPolicy,
    /// Whether the audit log is on.
    pub audited: bool,
    /// Erasures that have no certificate yet.
    pub open_erasures: u64,
    /// What an erasure would not reach, or would wait for.
    pub warnings: Vec<String>,
}

/// Where a namespace's data is.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NamespacePrivacy {
    /// Its name.
    pub name: String,
    /// Its layout.
    pub layout: Layout,
    /// How many databases it has: the setting `databases` for the layout `single`, and else one.
    #[serde(default)]
    pub databases: u16,
    /// Whether all its shards have indexed their keys by the present rules.
    pub indexed: bool,
    /// Whether it has tags.
    pub has_tags: bool,
    /// Whether it has stored users' sessions.
    pub has_sessions: bool,
    /// The nodes with a replica.
    pub nodes: Vec<u64>,
    /// The regions of those nodes.
    pub regions: Vec<String>,
    /// Its region constraint; empty for none.
    pub allowed_regions: Vec<String>,
    /// The recent and running backup jobs that cover it.
    pub backups: Vec<BackupPrivacy>,
}

/// Where a backup job puts data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupPrivacy {
    /// The destination's URL.
    pub destination: String,
    /// Its declared region.
    pub region: Option<String>,
    /// How far back a schedule keeps backups. Other backups stay until they are deleted.
    pub keep_seconds: Option<u64>,
    /// Whether it is sealed with subject keys, so that erasures reach it.
    pub sealed: bool,
}
