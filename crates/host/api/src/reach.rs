//! The preview of a change that cannot be undone.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The data that a change would reach if it were made now.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Reach {
    /// By namespace and rule.
    pub entries: Vec<ReachEntry>,
    /// Whether counting ran out of time. Each count is then a lower bound.
    pub is_partial: bool,
    /// What to know before going on, as sentences.
    pub warnings: Vec<String>,
}

/// The keys of one namespace that one rule selects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReachEntry {
    /// The namespace.
    pub namespace: String,
    /// A pattern, `tags` or `sessions`.
    pub rule: String,
    /// How many keys it selects.
    pub keys: u64,
    /// Up to five of them.
    pub samples: Vec<ReachSample>,
}

/// A key. Unprintable bytes are written as `\xNN`, and names are cut at 256 bytes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReachSample {
    /// Its name.
    pub key: String,
    /// Its subject, if the rule has one.
    pub subject: Option<String>,
}
