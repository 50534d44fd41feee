//! What is unsafe or unwise in a running cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One node's findings, about itself and about the cluster as it sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Findings {
    /// The answering node.
    pub node: u64,
    /// Its version of Polder.
    pub version: String,
    /// The highest cluster version that it supports.
    pub cluster_version_max: u32,
    /// What it found.
    pub findings: Vec<Finding>,
}

/// Something that is unsafe or unwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// The stable name of the check, such as `plain-clients`.
    pub check: String,
    /// Whether it is about the whole cluster, and not about the answering node.
    pub cluster_wide: bool,
    /// What was found. The wording may change between releases.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Worth knowing, and often intended.
    Info,
    /// It will cause trouble, or weakens a protection.
    Warning,
    /// Data can be read, changed or lost now.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

impl Finding {
    /// A finding about one node.
    pub fn of_node(severity: Severity, check: &str, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding {
            severity,
            check: check.to_owned(),
            cluster_wide: false,
            message: message.into(),
            remedy: remedy.into(),
        }
    }

    /// A finding about the cluster.
    pub fn of_cluster(
        severity: Severity,
        check: &str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Finding {
        Finding { cluster_wide: true, ..Finding::of_node(severity, check, message, remedy) }
    }
}
