//! The layout of keys. They begin with a zero byte, which keeps them apart from the textual keys of the namespace's other users.

pub use layer::session_keys::{DATA, RECORD, SALT, data, handle_of, prefixes_of_user, record};
use layer::session_keys::{Handle, UserTag};
use layer::{Span, Txn};
use stdx::WallMs;

const DEADLINE: &str = "\0sessions/deadline/";

/// The keys that each session has, besides its index entry.
pub const KEYS_PER_SESSION: u64 = 2;
/// With groups of this size, about 4,000 operations fit the default of `etcd.max_txn_ops`.
pub const GROUP_OPERATIONS: usize = 64;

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
