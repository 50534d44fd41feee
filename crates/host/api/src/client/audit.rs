//! The client's calls about the audit log.

use super::{Client, Result, WRITE_TIMEOUT, decode, encode};
use crate::{
    AuditKey, AuditPage, AuditPolicy, AuditQuery, AuditRemoval, AuditRule, CreateAuditRule, Operation,
    UpdateAuditPolicy,
};

/// The calls about the audit log.
#[derive(Clone, Copy, Debug)]
pub struct AuditClient<'a>(pub(super) &'a Client);

impl AuditClient<'_> {
    /// What the audit log records and keeps.
    pub fn policy(&self) -> Result<AuditPolicy> {
        decode(&self.0.call_namespaces(Operation::GetAuditPolicy, "", None)?)
    }

    /// Turns the audit log on or off, or changes its retention.
    pub fn update_policy(&self, request: &UpdateAuditPolicy) -> Result<AuditPolicy> {
        decode(&self.0.call_namespaces(Operation::UpdateAuditPolicy, "", Some(&encode(request)))?)
    }

    /// The records that a change of the policy would remove.
    pub fn preview_policy(&self, request: &UpdateAuditPolicy) -> Result<AuditRemoval> {
        let patient = self.0.clone().with_read_timeout(WRITE_TIMEOUT);
        decode(&patient.call_namespaces(Operation::PreviewAuditPolicy, "", Some(&encode(request)))?)
    }

    /// Adds an audit rule, and returns when every reachable node applies it.
    pub fn add_rule(&self, request: &CreateAuditRule) -> Result<AuditRule> {
        decode(&self.0.call_namespaces(Operation::AddAuditRule, "", Some(&encode(request)))?)
    }

    /// Removes an audit rule.
    pub fn remove_rule(&self, id: u64) -> Result<()> {
        self.0.call_namespaces(Operation::RemoveAuditRule, &id.to_string(), None).map(drop)
    }

    /// A page of the audit log.
    pub fn query(&self, query: &AuditQuery) -> Result<AuditPage> {
        decode(&self.0.call_namespaces(Operation::QueryAudit, "", Some(&encode(query)))?)
    }

    /// A signed checkpoint of the audit log. The call waits for a leader if there is none.
    pub fn checkpoint(&self) -> Result<audit::Checkpoint> {
        let patient = self.0.clone().with_read_timeout(WRITE_TIMEOUT);
        decode(&patient.call_namespaces(Operation::GetAuditCheckpoint, "", None)?)
    }

    /// The public key that verifies checkpoints.
    pub fn key(&self) -> Result<AuditKey> {
        decode(&self.0.clone().with_read_timeout(WRITE_TIMEOUT).call_namespaces(Operation::GetAuditKey, "", None)?)
    }
}
