//! Why a backup cannot be written or read.

use crate::StoreError;
use encryption::KeyError;
use stdx::escape;

/// Why a backup cannot be written or read. Messages are for people.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The master key is wrong, missing or unreachable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// An object is not what was written.
    #[error("the object {} is damaged: {why}", escape(object))]
    Damaged {
        /// Its name.
        object: String,
        /// What is wrong.
        why: String,
    },
    /// A later release wrote it.
    #[error("the backup has format {0}, and this release reads up to format {max}; use a newer release", max = crate::FORMAT)]
    NewerFormat(u32),
    /// The place has no marker.
    #[error("there is no backup at this URL")]
    NoBackup,
    /// Another cluster writes there.
    #[error("this destination holds the backups of another cluster; choose another folder or prefix")]
    Foreign,
    /// The destination has several histories, and none of them is chosen.
    #[error("{0}")]
    Forked(String),
    /// The subject keys are missing, or are not this backup's.
    #[error("{0}")]
    SubjectKeys(String),
    /// What was asked for is not in the backup.
    #[error("{0}")]
    NotRestorable(String),
}

impl Error {
    /// [`Error::Damaged`].
    #[must_use]
    pub fn damaged(object: &str, why: impl ToString) -> Error {
        Error::Damaged { object: object.to_owned(), why: why.to_string() }
    }

    /// Whether the same call may succeed later without anybody's help.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        use StoreError::{Credentials, Unavailable};
        matches!(self, Error::Store(Unavailable(_) | Credentials(_)) | Error::Key(KeyError::Unavailable(_)))
    }

    /// Whether an object is in an archive tier. Like damage, that concerns only what needs this object.
    #[must_use]
    pub fn is_archived(&self) -> bool {
        matches!(self, Error::Store(StoreError::Archived(_)))
    }
}
