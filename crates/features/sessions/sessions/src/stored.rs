//! Tells whose session a stored key belongs to, for code that reads a namespace's keys directly.

use crate::keys;
use crate::record::Record;
use prost::Message as _;

/// The keys of the record and of the data of the session that has this key, if it is one of the two.
#[must_use]
pub fn keys_of_session(key: &[u8]) -> Option<[String; 2]> {
    let handle = key.starts_with(b"\0").then(|| keys::handle_of(key).ok())??;
    Some([keys::record(handle), keys::data(handle)]).filter(|both| both.iter().any(|own| own.as_bytes() == key))
}

/// The user in the value of a session's record; `None` if the session is anonymous.
#[must_use]
pub fn user_of_record(value: &[u8]) -> Option<String> {
    Record::decode(value).ok().map(|record| record.user).filter(|user| !user.is_empty())
}

/// The session that a record's key and value describe.
#[must_use]
pub fn session_of_record(key: &[u8], value: &[u8]) -> Option<crate::Session> {
    Some(Record::decode(value).ok()?.into_session(keys::handle_of(key).ok()?))
}

/// The digest of the id in the value of a session's record. A rotation changes it.
#[must_use]
pub fn id_digest_of_record(value: &[u8]) -> Option<bytes::Bytes> {
    Record::decode(value).ok().map(|record| record.id_digest)
}
