//! Requests about who may use a coordination keyspace: etcd's Auth service, and what a gateway needs to offer it.

use bytes::Bytes;
use etcd::authpb::Permission;
use prost::Message;

/// What somebody may want to do besides asking the keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Right {
    /// What every user may.
    User,
    /// What users with the role `root` may.
    Root,
    /// Watch keys, which is reading them. Both are as in a request.
    Watch {
        /// The first key.
        key: Bytes,
        /// Where the range ends.
        range_end: Bytes,
    },
}

/// One request. Passwords are bcrypt hashes: making and comparing them is the gateway's, which has time for it. The answer is the
/// response message of etcd's method of that name, unless said otherwise.
#[derive(Clone, PartialEq, Debug)]
pub enum Auth {
    /// From here on only users may do anything.
    Enable {
        /// Signs the tokens of users: 32 bytes that nobody can guess.
        secret: Bytes,
    },
    /// Everybody may do everything again.
    Disable,
    /// Whether it is enabled, and how often users and roles have changed.
    Status,
    /// What a password is compared with: an `authpb.User` with nothing else. Only for the gateway, which logs nobody in where
    /// authentication is not enabled.
    Credentials(String),
    /// A token for a user whose password the gateway compared: an `AuthenticateResponse`, or a refusal when the password has changed since.
    Login {
        /// The user.
        name: String,
        /// The hash that the password was compared with.
        hash: String,
        /// The time, in seconds since the epoch.
        issued_s: u64,
    },
    /// Whether whoever asks has a right: an `AuthStatusResponse`, or a refusal.
    Check(Right),
    /// Add a user; without a hash it cannot log in.
    UserAdd {
        /// The user.
        name: String,
        /// Its password's hash.
        hash: Option<String>,
    },
    /// Delete a user.
    UserDelete(String),
    /// The roles of a user.
    UserGet(String),
    /// All users.
    UserList,
    /// Give a user another password. One that cannot log in still cannot.
    UserChangePassword {
        /// The user.
        name: String,
        /// Its password's hash.
        hash: String,
    },
    /// Give a user a role.
    UserGrantRole {
        /// The user.
        name: String,
        /// The role.
        role: String,
    },
    /// Take a role from a user.
    UserRevokeRole {
        /// The user.
        name: String,
        /// The role.
        role: String,
    },
    /// Add a role.
    RoleAdd(String),
    /// Delete a role, and take it from all users.
    RoleDelete(String),
    /// What a role permits.
    RoleGet(String),
    /// All roles.
    RoleList,
    /// Permit a role something.
    RoleGrantPermission {
        /// The role.
        role: String,
        /// What on which keys.
        permission: Permission,
    },
    /// Permit a role nothing any more on exactly this range.
    RoleRevokePermission {
        /// The role.
        role: String,
        /// The first key.
        key: Bytes,
        /// Where the range ends.
        range_end: Bytes,
    },
}

impl Auth {
    /// Whether it changes nothing.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Auth::Status
            | Auth::Credentials(_)
            | Auth::Login { .. }
            | Auth::Check(_)
            | Auth::UserGet(_)
            | Auth::UserList
            | Auth::RoleGet(_)
            | Auth::RoleList => true,
            Auth::Enable { .. }
            | Auth::Disable
            | Auth::UserAdd { .. }
            | Auth::UserDelete(_)
            | Auth::UserChangePassword { .. }
            | Auth::UserGrantRole { .. }
            | Auth::UserRevokeRole { .. }
            | Auth::RoleAdd(_)
            | Auth::RoleDelete(_)
            | Auth::RoleGrantPermission { .. }
            | Auth::RoleRevokePermission { .. } => false,
        }
    }

    /// Whether it may add to what the keyspace holds.
    #[must_use]
    pub fn adds(&self) -> bool {
        matches!(
            self,
            Auth::UserAdd { .. } | Auth::UserGrantRole { .. } | Auth::RoleAdd(_) | Auth::RoleGrantPermission { .. }
        )
    }

    /// The size of names, keys and hashes, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Auth::Enable { .. } | Auth::Disable | Auth::Status | Auth::UserList | Auth::RoleList => 0,
            Auth::Check(Right::User | Right::Root) => 0,
            Auth::Check(Right::Watch { key, range_end }) => key.len() + range_end.len(),
            Auth::Credentials(name)
            | Auth::UserDelete(name)
            | Auth::UserGet(name)
            | Auth::RoleAdd(name)
            | Auth::RoleDelete(name)
            | Auth::RoleGet(name) => name.len(),
            Auth::UserAdd { name, hash } => name.len() + hash.as_ref().map_or(0, String::len),
            Auth::Login { name, hash, .. } | Auth::UserChangePassword { name, hash } => name.len() + hash.len(),
            Auth::UserGrantRole { name, role } | Auth::UserRevokeRole { name, role } => name.len() + role.len(),
            Auth::RoleGrantPermission { role, permission } => role.len() + permission.encoded_len(),
            Auth::RoleRevokePermission { role, key, range_end } => role.len() + key.len() + range_end.len(),
        }
    }
}
