//! Why an operation failed.

/// Why an operation failed. Only [`layer::Error::OutcomeUnknown`] may have had an effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The input is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The current settings forbid the change.
    #[error("{0}")]
    Conflict(String),
    /// A request to the namespace failed.
    #[error(transparent)]
    Keyspace(#[from] layer::Error),
}
