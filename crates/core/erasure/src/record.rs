//! What is known of an erasure.

use crate::Certificate;
use audit::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One erasure of one subject.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Erasure {
    /// Its number in this cluster, from 1.
    pub id: u64,
    /// The subject's keyed pseudonym.
    pub pseudonym: String,
    /// The namespace to which it is limited; absent for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// When it was requested.
    pub requested: Time,
    /// How far it has come.
    pub stage: Stage,
    /// The keys and sessions that were deleted. After a failover it may count too few.
    pub deleted: u64,
    /// The namespaces in which they were.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found_in: BTreeSet<String>,
    /// What it waits for, in words.
    pub waiting_for: Vec<String>,
    /// Present in the stage `certified`.
    pub certificate: Option<Certificate>,
}

/// The stages of an erasure, in order. The numbers are persisted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ErasureStage")]
pub enum Stage {
    /// The subject's keys are being deleted.
    Deleting = 1,
    /// They are deleted, and are being made unreadable in backups.
    Shredding = 2,
    /// Their bytes are being removed from the nodes' files.
    Purging = 3,
    /// It is complete.
    Certified = 4,
}

impl Stage {
    /// The stages in which the job has work.
    pub const OPEN: [Stage; 3] = [Stage::Deleting, Stage::Shredding, Stage::Purging];

    /// Its name, as in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Deleting => "deleting",
            Stage::Shredding => "shredding",
            Stage::Purging => "purging",
            Stage::Certified => "certified",
        }
    }
}

/// What a step has covered and what it could not, as sentences for the certificate.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// Where the subject's data is gone.
    pub covered: Vec<String>,
    /// Where some may be left.
    pub not_covered: Vec<String>,
}

impl Coverage {
    /// Adds what another step has covered.
    pub fn extend(&mut self, other: &Coverage) {
        self.covered.extend_from_slice(&other.covered);
        self.not_covered.extend_from_slice(&other.not_covered);
    }
}
