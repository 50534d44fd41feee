//! Tells whose session a stored key belongs to, for code that reads a namespace's keys directly.

use crate::keys;
use crate::record::Record;
use prost::Message as _;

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
