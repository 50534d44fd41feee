//! The client's calls about erasures.

use super::{Client, Result, decode, encode};
use crate::{EraseSubjects, ErasureList, ErasureQuery, Operation};

impl Client {
    /// Begins an erasure of each subject.
    pub fn erase_subjects(&self, request: &EraseSubjects) -> Result<ErasureList> {
        decode(&self.call_namespaces(Operation::EraseSubjects, "", Some(&encode(request)))?)
    }

    /// A page of erasures.
    pub fn query_erasures(&self, query: &ErasureQuery) -> Result<ErasureList> {
        decode(&self.call_namespaces(Operation::QueryErasures, "", Some(&encode(query)))?)
    }
}
