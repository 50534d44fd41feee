//! Erasures of data subjects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use ::erasure::{Erasure, Stage as ErasureStage};

/// The most subjects of one request, and the most erasures of one page.
pub const ERASURES_MAX: usize = 1_000;

/// Begins erasures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EraseSubjects {
    /// From 1 to 1,000 subjects, as they stand in keys. Each is taken literally.
    #[schemars(length(min = 1, max = 1_000))]
    pub subjects: Vec<String>,
    /// Erases them in this namespace only. A tenant's admin who manages several namespaces must name one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Selects erasures.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ErasureQuery {
    /// Only those of this subject.
    pub subject: Option<String>,
    /// Only those with a higher number.
    pub after: u64,
    /// How many at most: from 1 to 1,000, which is the default.
    #[schemars(range(min = 1, max = 1_000))]
    pub limit: Option<u32>,
}

/// Erasures, the oldest first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasureList {
    /// If they are as many as the limit, more may follow.
    pub erasures: Vec<Erasure>,
}
