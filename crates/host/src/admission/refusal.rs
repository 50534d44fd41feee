//! Why a request is refused, and how a port says so.

use audit::Outcome;
use gateway::audit::AuditUnavailable;

/// Nothing of a refused request has run.
#[derive(Debug)]
pub enum Refusal<'a> {
    /// It needs credentials.
    Unauthenticated,
    /// Its user lacks what the operation needs in this namespace.
    Denied(&'a str),
    /// It exceeds a quota, and may be retried later.
    Throttled(tenancy::Refusal),
    /// It must be audited, and the audit log cannot be written.
    Unaudited(AuditUnavailable),
}

/// The errors of one port.
pub struct Errors<E> {
    /// The error for a refusal.
    pub of_refusal: fn(Refusal<'_>) -> E,
    /// The outcome of a request that has failed with an error.
    pub outcome: fn(&E) -> Outcome,
    /// The error's text, for the audit record of a denial.
    pub message: fn(&E) -> &str,
}

impl<E> Errors<E> {
    /// The outcome of a request, for its audit record.
    pub fn outcome_of<T>(&self, result: &Result<T, E>) -> Outcome {
        result.as_ref().map_or_else(self.outcome, |_| Outcome::Success)
    }
}
