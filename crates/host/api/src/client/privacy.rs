//! The client's calls about personal data.

use super::{Client, Result, decode, encode};
use crate::{
    AddLegalHold, AddPrivacyRule, EraseSubjects, ErasureList, ErasureQuery, ExportSubject, Operation, PrivacyPolicy,
    PrivacyReport, Reach, SetRetention, SubjectPage, TagKey, TagResult,
};

/// The calls about personal data.
#[derive(Clone, Copy, Debug)]
pub struct PrivacyClient<'a>(pub(super) &'a Client);

impl PrivacyClient<'_> {
    /// The privacy rules, retention rules and legal holds.
    pub fn policy(&self) -> Result<PrivacyPolicy> {
        decode(&self.0.call_namespaces(Operation::GetPrivacyPolicy, "", None)?)
    }

    /// Which personal data is where, and for how long.
    pub fn report(&self) -> Result<PrivacyReport> {
        decode(&self.0.call_namespaces(Operation::GetPrivacyReport, "", None)?)
    }

    /// Adds a rule that maps keys to data subjects.
    pub fn add_rule(&self, request: &AddPrivacyRule) -> Result<PrivacyPolicy> {
        decode(&self.0.call_namespaces(Operation::AddPrivacyRule, "", Some(&encode(request)))?)
    }

    /// Removes the privacy rule with this ID.
    pub fn remove_rule(&self, id: u64) -> Result<()> {
        self.0.call_namespaces(Operation::RemovePrivacyRule, &id.to_string(), None).map(drop)
    }

    /// Limits the life of the keys that match a pattern.
    pub fn set_retention(&self, request: &SetRetention) -> Result<PrivacyPolicy> {
        decode(&self.0.call_namespaces(Operation::SetRetention, "", Some(&encode(request)))?)
    }

    /// Removes the retention rule with this ID.
    pub fn remove_retention(&self, id: u64) -> Result<()> {
        self.0.call_namespaces(Operation::RemoveRetention, &id.to_string(), None).map(drop)
    }

    /// Blocks the erasure of a data subject.
    pub fn add_legal_hold(&self, request: &AddLegalHold) -> Result<PrivacyPolicy> {
        decode(&self.0.call_namespaces(Operation::AddLegalHold, "", Some(&encode(request)))?)
    }

    /// Removes the legal hold with this ID.
    pub fn remove_legal_hold(&self, id: u64) -> Result<()> {
        self.0.call_namespaces(Operation::RemoveLegalHold, &id.to_string(), None).map(drop)
    }

    /// Assigns a key to a data subject, or takes that back.
    pub fn tag_key(&self, request: &TagKey) -> Result<TagResult> {
        decode(&self.0.call_namespaces(Operation::TagKey, "", Some(&encode(request)))?)
    }

    /// A page of a data subject's keys and sessions.
    pub fn export_subject(&self, request: &ExportSubject) -> Result<SubjectPage> {
        decode(&self.0.call_namespaces(Operation::ExportSubject, "", Some(&encode(request)))?)
    }

    /// Begins an erasure of each subject.
    pub fn erase_subjects(&self, request: &EraseSubjects) -> Result<ErasureList> {
        decode(&self.0.call_namespaces(Operation::EraseSubjects, "", Some(&encode(request)))?)
    }

    /// What an erasure would delete.
    pub fn preview_erasure(&self, request: &EraseSubjects) -> Result<Reach> {
        decode(&self.0.call_namespaces(Operation::PreviewErasure, "", Some(&encode(request)))?)
    }

    /// What a privacy rule would match.
    pub fn preview_rule(&self, request: &AddPrivacyRule) -> Result<Reach> {
        decode(&self.0.call_namespaces(Operation::PreviewPrivacyRule, "", Some(&encode(request)))?)
    }

    /// What a retention rule would limit.
    pub fn preview_retention(&self, request: &SetRetention) -> Result<Reach> {
        decode(&self.0.call_namespaces(Operation::PreviewRetention, "", Some(&encode(request)))?)
    }

    /// A page of erasures.
    pub fn query_erasures(&self, query: &ErasureQuery) -> Result<ErasureList> {
        decode(&self.0.call_namespaces(Operation::QueryErasures, "", Some(&encode(query)))?)
    }
}
