//! Why a request to the keyspace failed, and whether it may have had an effect.

use command::Fault;

/// The failure of one request, or of a sequence of them.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The request had no effect, and can be repeated.
    #[error("{0}")]
    Unavailable(String),
    /// A write may or may not take effect.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// Every attempt of a read-modify-write met a concurrent change. It had no effect.
    #[error("too many concurrent changes; try again")]
    Contended,
    /// The disks have no space for the write. It had no effect.
    #[error("the disk of a majority of replicas is full; writes are refused until space returns")]
    DiskFull,
    /// The keyspace refused the request. Repeating it does not help.
    #[error("{}", .0.text().trim_start_matches("etcdserver: "))]
    Refused(etcd::Error),
    /// A stored record or an answer cannot be decoded.
    #[error("a record cannot be decoded: {0}")]
    Malformed(String),
}

impl Error {
    /// The error for a fault of the cluster.
    #[must_use]
    pub fn of_fault(fault: &Fault) -> Error {
        match fault {
            Fault::OutcomeUnknown | Fault::Deadline => Error::OutcomeUnknown(fault.to_string()),
            Fault::TooLarge(_) => Error::Refused(etcd::Error::RequestTooLarge),
            Fault::DiskFull => Error::DiskFull,
            _ => Error::Unavailable(fault.to_string()),
        }
    }

    /// The error for the text of an error reply.
    #[must_use]
    pub fn of_text(text: &str) -> Error {
        match (etcd::Error::from_text(text), Fault::of_line(text)) {
            (Some(error), _) => Error::Refused(error),
            (None, Some(fault)) => Error::of_fault(&fault),
            (None, None) => Error::OutcomeUnknown(text.to_owned()),
        }
    }

    /// Whether the caller lacks a permission.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        use etcd::Error::{InvalidAuthToken, PermissionDenied, UserEmpty};
        matches!(self, Error::Refused(PermissionDenied | UserEmpty | InvalidAuthToken))
    }

    /// Whether the request exceeds a size limit.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        matches!(self, Error::Refused(etcd::Error::RequestTooLarge | etcd::Error::TooManyOps))
    }

    /// The same error for a request that changes nothing.
    pub(crate) fn of_read(self) -> Error {
        match self {
            Error::OutcomeUnknown(why) => Error::Unavailable(why),
            error => error,
        }
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Error {
        Error::Malformed(error.to_string())
    }
}
