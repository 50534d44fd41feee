//! The stored record of a session, its deadlines, and the limits of its fields.

use crate::{Error, Handle, keys};
use bytes::Bytes;
use layer::KeyValue;
use prost::Message;
use std::time::Duration;
use stdx::WallMs;

/// The longest user name, in bytes.
pub const USER_BYTES_MAX: usize = 256;
/// The longest label, in bytes. It has room for a browser's `User-Agent`.
pub const LABEL_BYTES_MAX: usize = 512;
/// The most data of one session, in bytes.
pub const DATA_BYTES_MAX: usize = 64 << 10;
/// The longest idle or absolute timeout. Browsers keep no cookie for longer.
pub const TIMEOUT_MAX: Duration = Duration::from_hours(400 * 24);
/// A touch moves the idle deadline this fraction of the timeout further than it must, and later touches use up that slack.
const SLACK_DIVISOR: u64 = 10;

/// A live session, without its id and data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Session {
    /// Its public name.
    pub handle: Handle,
    /// Its user; empty if it is anonymous.
    pub user: String,
    /// A description for listings.
    pub label: String,
    /// The version of its data. It starts at 1, and only updates raise it.
    pub version: u64,
    /// When it was created.
    pub created: WallMs,
    /// Its last write. Later touches may have been coalesced.
    pub touched: WallMs,
    /// How long it lasts at least after a touch.
    pub idle_timeout: Duration,
    /// When it ends unless it is touched.
    pub expires: WallMs,
    /// When it ends at the latest.
    pub absolute_deadline: WallMs,
}

/// The value of a record's key. Field numbers are a stored format.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    pub id_digest: Bytes,
    #[prost(string, tag = "2")]
    pub user: String,
    #[prost(string, tag = "3")]
    pub label: String,
    #[prost(uint64, tag = "4")]
    pub version: u64,
    #[prost(uint64, tag = "5")]
    pub created_ms: u64,
    #[prost(uint64, tag = "6")]
    pub touched_ms: u64,
    #[prost(uint64, tag = "7")]
    pub idle_timeout_ms: u64,
    #[prost(uint64, tag = "8")]
    pub absolute_deadline_ms: u64,
}

impl Record {
    pub fn expires(&self) -> WallMs {
        let idle_ms = self.idle_timeout_ms.saturating_add(self.idle_timeout_ms / SLACK_DIVISOR);
        WallMs(self.touched_ms.saturating_add(idle_ms).min(self.absolute_deadline_ms))
    }

    pub fn is_live(&self, now: WallMs) -> bool {
        now < self.expires()
    }

    /// Whether it would expire within the idle timeout from now, and a write can prevent that.
    pub fn needs_touch(&self, now: WallMs) -> bool {
        self.expires().0 < now.0.saturating_add(self.idle_timeout_ms).min(self.absolute_deadline_ms)
    }

    /// A node with a slow clock never shortens a session.
    pub fn touch(&mut self, now: WallMs) {
        self.touched_ms = self.touched_ms.max(now.0);
    }

    pub fn into_session(self, handle: Handle) -> Session {
        Session {
            handle,
            version: self.version,
            created: WallMs(self.created_ms),
            touched: WallMs(self.touched_ms),
            idle_timeout: Duration::from_millis(self.idle_timeout_ms),
            expires: self.expires(),
            absolute_deadline: WallMs(self.absolute_deadline_ms),
            user: self.user,
            label: self.label,
        }
    }
}

/// A record as it was read.
pub(crate) struct Stored {
    pub handle: Handle,
    pub record: Record,
    pub create_revision: i64,
    pub mod_revision: i64,
}

impl Stored {
    pub fn decode(entry: KeyValue) -> Result<Stored, layer::Error> {
        let (handle, record) = (keys::handle_of(&entry.key)?, Record::decode(entry.value)?);
        Ok(Stored { handle, record, create_revision: entry.create_revision, mod_revision: entry.mod_revision })
    }

    pub fn into_session(self) -> Session {
        self.record.into_session(self.handle)
    }
}

pub(crate) fn check_size(what: &str, bytes: usize, bytes_max: usize) -> Result<(), Error> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Error::Invalid(format!("the {what} has {bytes} bytes; the limit is {bytes_max}")))
}

/// Checks a user's name.
///
/// # Errors
/// It is empty or too long.
pub fn check_user(user: &str) -> Result<(), Error> {
    if user.is_empty() {
        return Err(Error::Invalid("the user must not be empty".to_owned()));
    }
    check_size("user", user.len(), USER_BYTES_MAX)
}

pub(crate) fn check_timeout(what: &str, timeout: Duration) -> Result<(), Error> {
    if (Duration::from_millis(1)..=TIMEOUT_MAX).contains(&timeout) {
        return Ok(());
    }
    Err(Error::Invalid(format!("the {what} must be above 0 and at most {} seconds", TIMEOUT_MAX.as_secs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coalesced_touches_keep_the_promised_time_and_write_rarely() {
        let mut record = Record { idle_timeout_ms: 1000, absolute_deadline_ms: 10_000, ..Record::default() };
        let mut writes = 0;
        for now in (0..10_000).map(WallMs) {
            assert!(record.is_live(now));
            if record.needs_touch(now) {
                record.touch(now);
                writes += 1;
            }
            assert!(record.expires().0 >= (now.0 + 1000).min(10_000) && record.expires().0 <= now.0 + 1100);
        }
        assert_eq!(writes, 89);
        assert!(!record.is_live(WallMs(10_000)));
    }

    #[test]
    fn a_slow_clock_does_not_shorten_a_session() {
        let mut record =
            Record { touched_ms: 500, idle_timeout_ms: 100, absolute_deadline_ms: 900, ..Record::default() };
        record.touch(WallMs(400));
        assert_eq!(record.expires(), WallMs(610));
    }

    #[test]
    fn the_stored_format_is_stable() {
        let record = Record {
            id_digest: Bytes::from_static(b"d"),
            user: "u".to_owned(),
            label: "l".to_owned(),
            version: 1,
            created_ms: 2,
            touched_ms: 3,
            idle_timeout_ms: 4,
            absolute_deadline_ms: 5,
        };
        assert_eq!(record.encode_to_vec(), b"\x0a\x01d\x12\x01u\x1a\x01l\x20\x01\x28\x02\x30\x03\x38\x04\x40\x05");
    }
}
