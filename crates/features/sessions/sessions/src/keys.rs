//! The layout of keys. They begin with a zero byte, which keeps them apart from the textual keys of the namespace's other users.

use crate::id::{Handle, UserTag};
use layer::{Error, Span, Txn};
use stdx::WallMs;

/// The key of the salt from which the keys of users' sessions are derived.
pub const SALT: &str = "\0sessions/salt";
/// What the keys of all sessions' records begin with.
pub const RECORD: &str = "\0sessions/record/";
const DATA: &str = "\0sessions/data/";
const DEADLINE: &str = "\0sessions/deadline/";

/// The keys that each session has, besides its index entry.
pub const KEYS_PER_SESSION: u64 = 2;
/// With groups of this size, about 4,000 operations fit the default of `etcd.max_txn_ops`.
pub const GROUP_OPERATIONS: usize = 64;

pub fn record(handle: Handle) -> String {
    format!("{RECORD}{handle}")
}

pub fn data(handle: Handle) -> String {
    format!("{DATA}{handle}")
}

pub fn deadline(due: WallMs, handle: Handle) -> String {
    format!("{DEADLINE}{:020}/{handle}", due.0)
}

/// The index entries that are due before `time`.
pub fn deadlines_before(time: WallMs) -> Span {
    Span::between(DEADLINE, format!("{DEADLINE}{:020}", time.0))
}

/// The records of one user, or of all.
pub fn records(tag: Option<UserTag>) -> Span {
    Span::prefix(&tag.map_or_else(|| RECORD.to_owned(), |tag| format!("{RECORD}{tag}")))
}

/// What the keys of a user's records, and those of their data, begin with.
#[must_use]
pub fn prefixes_of_user(salt: &[u8], user: &str) -> [String; 2] {
    [RECORD, DATA].map(|prefix| format!("{prefix}{}", UserTag::new(salt, user)))
}

/// The handle at the end of a key.
pub fn handle_of(key: &[u8]) -> Result<Handle, Error> {
    let handle = str::from_utf8(key).ok().and_then(|key| Handle::parse(key.rsplit('/').next()?));
    handle.ok_or_else(|| Error::Malformed("a session's key does not end in a handle".to_owned()))
}

/// Deletes one session. The sweeper removes its index entry.
pub fn delete(txn: &mut Txn, handle: Handle) {
    txn.delete(Span::key(record(handle))).delete(Span::key(data(handle)));
}

/// Deletes a user's sessions except `kept`, with two operations for each gap between those.
pub fn delete_others(txn: &mut Txn, tag: UserTag, mut kept: Vec<Handle>) {
    assert!(kept.iter().all(|handle| UserTag::of(*handle) == tag), "only the user's own sessions bound a deletion");
    kept.sort_unstable();
    for prefix in [RECORD, DATA] {
        let Span { mut start, end } = Span::prefix(&format!("{prefix}{tag}"));
        for key in kept.iter().map(|handle| format!("{prefix}{handle}")) {
            let next = Span::after(key.as_bytes());
            txn.delete(Span::between(std::mem::replace(&mut start, next), key));
        }
        txn.delete(Span::between(start, end));
    }
}
