//! Why an operation on sessions failed.

/// No message contains an id or data.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The session never existed, has expired or was revoked, or its id was rotated.
    #[error("the session is unknown, expired or revoked")]
    NotFound,
    /// An argument is out of range.
    #[error("{0}")]
    Invalid(String),
    /// The caller lacks a permission.
    #[error("{0}")]
    Denied(String),
    /// The data has another version than the update expects.
    #[error("the session's data has changed; its version is {current}")]
    VersionMismatch {
        /// The version that it has.
        current: u64,
    },
    /// The user has too many sessions for another.
    #[error("the user has reached the limit of {max} sessions")]
    LimitReached {
        /// The cap of the request.
        max: u32,
    },
    /// The keyspace failed.
    #[error(transparent)]
    Keyspace(#[from] layer::Error),
}
