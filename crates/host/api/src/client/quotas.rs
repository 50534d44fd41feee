//! The client's calls about quotas.

use super::{Client, Result, decode, encode};
use crate::{Operation, QuotaList, SetFairShares, UpdateQuota};

impl Client {
    /// All quotas and their use.
    pub fn quotas(&self) -> Result<QuotaList> {
        decode(&self.call_namespaces(Operation::ListQuotas, "", None)?)
    }

    /// Changes a namespace's quota, and returns it.
    pub fn update_namespace_quota(&self, name: &str, request: &UpdateQuota) -> Result<QuotaList> {
        decode(&self.call_namespaces(Operation::UpdateNamespaceQuota, name, Some(&encode(request)))?)
    }

    /// Changes a user's quota, and returns it.
    pub fn update_user_quota(&self, name: &str, request: &UpdateQuota) -> Result<QuotaList> {
        decode(&self.call_namespaces(Operation::UpdateUserQuota, name, Some(&encode(request)))?)
    }

    /// Turns fair shares on or off.
    pub fn set_fair_shares(&self, enabled: bool) -> Result<QuotaList> {
        decode(&self.call_namespaces(Operation::SetFairShares, "", Some(&encode(&SetFairShares { enabled })))?)
    }
}
