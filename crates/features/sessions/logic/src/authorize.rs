//! Permissions, by the logical name `sessions/USER`.

use crate::Error;
use layer::Permissions;

const PREFIX: &str = "sessions/";

/// What an operation does to sessions. A touch is a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// It returns them.
    Read,
    /// It creates, changes or revokes them.
    Write,
}

/// Whose sessions an operation concerns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope<'a> {
    /// Those of one user. The name is empty for anonymous sessions.
    User(&'a str),
    /// Everybody's.
    All,
}

impl Scope<'_> {
    /// The logical name. For [`Scope::All`], the prefix of all names.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            Scope::User(user) => [PREFIX, user].concat(),
            Scope::All => PREFIX.to_owned(),
        }
    }
}

/// Decides about an operation once its user is known, and before it has an effect. An operation may ask the same twice.
pub trait Authorizer: Sync {
    /// Succeeds if the operation may go on.
    ///
    /// # Errors
    /// The error of the operation.
    fn authorize(&self, scope: Scope<'_>, access: Access) -> Result<(), Error>;
}

impl Authorizer for Permissions {
    fn authorize(&self, scope: Scope<'_>, access: Access) -> Result<(), Error> {
        let name = scope.name();
        let is_allowed = match (scope, access) {
            (Scope::User(_), Access::Read) => self.may_read(&name),
            (Scope::User(_), Access::Write) => self.may_write(&name),
            (Scope::All, Access::Read) => self.may_read_all(&name),
            (Scope::All, Access::Write) => self.may_write_all(&name),
        };
        if is_allowed {
            return Ok(());
        }
        // The message names no user: the caller may have given only an id or a handle.
        let verb = if access == Access::Read { "read" } else { "write" };
        let pattern = if scope == Scope::All { "*" } else { "USER" };
        Err(Error::Denied(format!("permission to {verb} `{PREFIX}{pattern}` is required")))
    }
}
