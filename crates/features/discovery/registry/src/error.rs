//! Why the registry refused or failed an operation.

/// The failure of an operation. Its text is for the client, and quotes users' names.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The request is wrong in itself.
    #[error("{0}")]
    Invalid(String),
    /// It names an instance, check or session that does not exist.
    #[error("{0}")]
    NotFound(String),
    /// It names an ID that several hosts use, and does not say which.
    #[error("{0}")]
    Ambiguous(String),
    /// The caller lacks a permission on this resource.
    #[error("Permission denied: the user lacks access to {0:?}")]
    Denied(String),
    /// The registry's state or rules do not allow it. Consul answers these with status 500, and clients match their texts.
    #[error("{0}")]
    Refused(String),
    /// It exceeds a size limit.
    #[error("{0}")]
    TooLarge(String),
    /// The namespace could not serve it.
    #[error(transparent)]
    Store(#[from] layer::Error),
}

/// Fails unless a resource may be written.
pub(crate) fn require_write(permissions: &layer::Permissions, resource: String) -> Result<(), Error> {
    if permissions.may_write(&resource) { Ok(()) } else { Err(Error::Denied(resource)) }
}
