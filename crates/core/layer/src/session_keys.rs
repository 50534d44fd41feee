//! The stored layout of users' sessions, as far as a replica needs it to erase a user and to carry revocations over a rollback.
//!
//! Not here: creating, reading and expiring sessions (`sessions`).

use crate::Error;
use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};
use std::fmt;

/// The key of the salt from which the keys of users' sessions are derived.
pub const SALT: &str = "\0sessions/salt";
/// What the keys of all sessions' records begin with.
pub const RECORD: &str = "\0sessions/record/";
/// What the keys of all sessions' data begin with.
pub const DATA: &str = "\0sessions/data/";

/// The size of a handle.
pub const HANDLE_BYTES: usize = 16;
/// Among a hundred million users, two share a tag with a probability below 10^-8.
const TAG_BYTES: usize = 10;
const SERIAL_BITS: u32 = 48;

const _: () = assert!(TAG_BYTES + SERIAL_BITS as usize / 8 == HANDLE_BYTES);

/// Names a session without granting its use. A handle survives rotations that keep the user. Shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Handle(u128);

impl Handle {
    /// Parses the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Handle> {
        let is_hex = text.len() == 2 * HANDLE_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_hex).map(Handle)
    }

    /// The handle with these bytes.
    #[must_use]
    pub fn from_bytes(bytes: [u8; HANDLE_BYTES]) -> Handle {
        Handle(u128::from_be_bytes(bytes))
    }

    /// The bytes with which a session's id begins.
    #[must_use]
    pub fn to_bytes(self) -> [u8; HANDLE_BYTES] {
        self.0.to_be_bytes()
    }

    /// A handle of an anonymous session.
    #[must_use]
    pub fn random(random: &[u8; 32]) -> Handle {
        Handle(u128::from_be_bytes(*random.first_chunk().expect("32 bytes hold a handle")))
    }
}

impl fmt::Display for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The start of all handles of one user. The salt keeps a handle or an id from revealing the user's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UserTag(u128);

impl UserTag {
    /// The tag of a user.
    #[must_use]
    pub fn new(salt: &[u8], user: &str) -> UserTag {
        let digest = Sha256::new().chain_update(salt).chain_update(user).finalize().into();
        UserTag::of(Handle::random(&digest))
    }

    /// The tag with which a handle begins.
    #[must_use]
    pub fn of(handle: Handle) -> UserTag {
        UserTag(handle.0 >> SERIAL_BITS)
    }

    /// A random handle with this tag.
    #[must_use]
    pub fn handle(self, random: &[u8; 32]) -> Handle {
        Handle(self.0 << SERIAL_BITS | Handle::random(random).0 >> (u128::BITS - SERIAL_BITS))
    }
}

impl fmt::Display for UserTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0width$x}", self.0, width = 2 * TAG_BYTES)
    }
}

/// The key of a session's record.
#[must_use]
pub fn record(handle: Handle) -> String {
    format!("{RECORD}{handle}")
}

/// The key of a session's data.
#[must_use]
pub fn data(handle: Handle) -> String {
    format!("{DATA}{handle}")
}

/// What the keys of a user's records, and those of their data, begin with.
#[must_use]
pub fn prefixes_of_user(salt: &[u8], user: &str) -> [String; 2] {
    [RECORD, DATA].map(|prefix| format!("{prefix}{}", UserTag::new(salt, user)))
}

/// The handle at the end of a key.
///
/// # Errors
/// The key ends in something else.
pub fn handle_of(key: &[u8]) -> Result<Handle, Error> {
    let handle = str::from_utf8(key).ok().and_then(|key| Handle::parse(key.rsplit('/').next()?));
    handle.ok_or_else(|| Error::Malformed("a session's key does not end in a handle".to_owned()))
}

/// The keys of the record and of the data of the session that has this key, if it is one of the two.
#[must_use]
pub fn keys_of_session(key: &[u8]) -> Option<[String; 2]> {
    let handle = key.starts_with(b"\0").then(|| handle_of(key).ok())??;
    Some([record(handle), data(handle)]).filter(|both| both.iter().any(|own| own.as_bytes() == key))
}

/// The first field of a session's record.
#[derive(Clone, PartialEq, Message)]
struct RecordHead {
    #[prost(bytes = "bytes", tag = "1")]
    id_digest: Bytes,
}

/// The digest of the id in the value of a session's record. A rotation changes it.
#[must_use]
pub fn id_digest_of_record(value: &[u8]) -> Option<Bytes> {
    RecordHead::decode(value).ok().map(|head| head.id_digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_depends_on_the_salt_and_the_user() {
        // Stored keys depend on this value.
        assert_eq!(UserTag::new(b"salt", "ann").to_string(), "43e65e7f7ea7c28977d9");
        assert_ne!(UserTag::new(b"pepper", "ann"), UserTag::new(b"salt", "ann"));
    }
}
