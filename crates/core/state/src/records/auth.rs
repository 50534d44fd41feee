//! The users and roles of an etcd namespace.

use super::coordination::{decode_exact, prefixed};
use super::{Kind, damaged};
use bytes::Bytes;
use etcd::authpb::Permission;
use stdx::codec::{DecodeError, Put, Reader};
use storage::EngineError;

/// The key of [`Authority`].
pub const AUTH_KEY: [u8; 1] = [Kind::Auth as u8];

/// Version of all three records. Another one is refused.
const VERSION: u8 = 1;

/// The namespace-wide auth state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Authority {
    /// The auth revision, which counts changes of users, roles and the enabled flag. It starts at 1.
    pub revision: u64,
    /// Signs auth tokens. It is replaced whenever authentication is enabled, which invalidates earlier tokens.
    pub secret: Bytes,
}

impl Default for Authority {
    fn default() -> Authority {
        Authority { revision: 1, secret: Bytes::new() }
    }
}

/// A user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// The revision in which its password was set: earlier tokens are void.
    pub since: u64,
    /// The bcrypt hash of its password; `None`: it cannot log in.
    pub hash: Option<String>,
    /// Its roles, in order.
    pub roles: Vec<String>,
}

/// A role.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Role {
    /// Its permissions, ordered by start key.
    pub permissions: Vec<Permission>,
}

impl Authority {
    /// The record's value.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_varint(self.revision);
        out.put_bytes(&self.secret);
        out.into()
    }

    /// Reads the record's value.
    ///
    /// # Errors
    /// When it does not decode.
    pub fn decode(value: &Bytes) -> Result<Authority, EngineError> {
        read(value, "what concerns all users", |r| Ok(Authority { revision: r.varint()?, secret: r.bytes()? }))
    }
}

impl User {
    /// The record's value.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_varint(self.since);
        out.put_u8(u8::from(self.hash.is_some()));
        out.put_bytes(self.hash.as_deref().unwrap_or_default().as_bytes());
        out.put_varint(self.roles.len() as u64);
        self.roles.iter().for_each(|role| out.put_bytes(role.as_bytes()));
        out.into()
    }

    /// Reads the record's value.
    ///
    /// # Errors
    /// When it does not decode.
    pub fn decode(value: &Bytes) -> Result<User, EngineError> {
        read(value, "a user", |r| {
            let (since, can_log_in, hash) = (r.varint()?, r.u8()? != 0, text(r)?);
            let roles = (0..r.varint()?).map(|_| text(r)).collect::<Result<_, _>>()?;
            Ok(User { since, hash: can_log_in.then_some(hash), roles })
        })
    }
}

impl Role {
    /// The record's value.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_varint(self.permissions.len() as u64);
        for Permission { perm_type, key, range_end } in &self.permissions {
            out.put_varint(*perm_type as u64);
            out.put_bytes(key);
            out.put_bytes(range_end);
        }
        out.into()
    }

    /// Reads the record's value.
    ///
    /// # Errors
    /// When it does not decode.
    pub fn decode(value: &Bytes) -> Result<Role, EngineError> {
        read(value, "a role", |r| {
            let permission = |r: &mut Reader| -> Result<Permission, DecodeError> {
                let kind = i32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("kind of permission"))?;
                Ok(Permission { perm_type: kind, key: r.bytes()?, range_end: r.bytes()? })
            };
            Ok(Role { permissions: (0..r.varint()?).map(|_| permission(r)).collect::<Result<_, _>>()? })
        })
    }
}

fn text(r: &mut Reader) -> Result<String, DecodeError> {
    String::from_utf8(r.bytes()?.into()).map_err(|_| DecodeError::Malformed("text is not UTF-8"))
}

fn read<T>(
    value: &Bytes,
    what: &str,
    fields: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, EngineError> {
    decode_exact(value, what, |r| {
        if r.u8()? == VERSION { fields(r) } else { Err(DecodeError::Malformed("unknown version")) }
    })
}

/// The key of a user.
#[must_use]
pub fn user_record_key(name: &str) -> Bytes {
    prefixed(Kind::User, &[name.as_bytes()])
}

/// The key of a role.
#[must_use]
pub fn role_record_key(name: &str) -> Bytes {
    prefixed(Kind::Role, &[name.as_bytes()])
}

/// The name in the key of a user or a role.
///
/// # Errors
/// When it is not text.
pub fn name_of(key: &[u8]) -> Result<String, EngineError> {
    let name = key.get(1..).unwrap_or_default().to_vec();
    String::from_utf8(name).map_err(|_| damaged("the name of a user or a role is not UTF-8"))
}
