//! `ACL LOG`: the commands and logins that this node denied.

use crate::redis::commands::number;
use command::Reply;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use stdx::WallMs;

/// Similar events at most this far apart share an entry.
const GROUPING_WINDOW_MS: u64 = 60_000;
/// How many of the newest entries are searched for a similar one.
const GROUPING_ENTRIES_MAX: usize = 10;
/// Keys, channels and user names are truncated to this length.
const OBJECT_BYTES_MAX: usize = 1024;

/// A group of similar denials.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    reason: &'static str,
    context: &'static str,
    object: Vec<u8>,
    user: Vec<u8>,
    client: String,
    count: i64,
    id: i64,
    created: WallMs,
    updated: WallMs,
}

impl Entry {
    /// An entry for a single denial.
    pub fn new(
        reason: &'static str,
        context: &'static str,
        object: &[u8],
        user: &[u8],
        client: String,
        at: WallMs,
    ) -> Entry {
        let own = |bytes: &[u8]| bytes[..bytes.len().min(OBJECT_BYTES_MAX)].to_vec();
        let (object, user) = (own(object), own(user));
        Entry { reason, context, object, user, client, count: 1, id: 0, created: at, updated: at }
    }

    fn is_similar(&self, other: &Entry) -> bool {
        self.updated.0.abs_diff(other.updated.0) <= GROUPING_WINDOW_MS
            && (self.reason, self.context) == (other.reason, other.context)
            && (&self.object, &self.user) == (&other.object, &other.user)
    }

    fn reply(&self, now: WallMs) -> Reply {
        let text = |s: &str| Reply::bulk(s.as_bytes());
        let age = now.0.saturating_sub(self.updated.0) as f64 / 1000.0;
        Reply::Map(vec![
            (text("count"), Reply::Integer(self.count)),
            (text("reason"), text(self.reason)),
            (text("context"), text(self.context)),
            (text("object"), Reply::bulk(&self.object)),
            (text("username"), Reply::bulk(&self.user)),
            (text("age-seconds"), Reply::Double(age)),
            (text("client-info"), text(&self.client)),
            (text("entry-id"), Reply::Integer(self.id)),
            (text("timestamp-created"), number(self.created.0)),
            (text("timestamp-last-updated"), number(self.updated.0)),
        ])
    }
}

#[derive(Debug, Default)]
struct Inner {
    /// Newest first.
    entries: VecDeque<Entry>,
    next_id: i64,
    /// Denials by reason since the process started.
    denied: BTreeMap<&'static str, u64>,
}

/// The ACL log of one namespace.
#[derive(Debug, Default)]
pub struct AccessLog(Mutex<Inner>);

impl AccessLog {
    /// Records a denial, and drops the oldest entries beyond `limit`.
    pub fn add(&self, mut entry: Entry, limit: usize) {
        let mut inner = self.0.lock();
        *inner.denied.entry(entry.reason).or_default() += 1;
        match inner.entries.iter().take(GROUPING_ENTRIES_MAX).position(|known| known.is_similar(&entry)) {
            Some(at) => {
                if let Some(known) = inner.entries.remove(at) {
                    entry = Entry { count: known.count + 1, id: known.id, created: known.created, ..entry };
                }
            }
            None => {
                entry.id = inner.next_id;
                inner.next_id += 1;
            }
        }
        inner.entries.push_front(entry);
        inner.entries.truncate(limit);
    }

    /// The number of denials for `reason`: `auth`, `command`, `key` or `channel`.
    #[must_use]
    pub fn denied(&self, reason: &str) -> u64 {
        self.0.lock().denied.get(reason).copied().unwrap_or(0)
    }

    /// The reply to `ACL LOG`: the newest `count` entries.
    #[must_use]
    pub fn latest(&self, count: usize, now: WallMs) -> Reply {
        Reply::Array(self.0.lock().entries.iter().take(count).map(|entry| entry.reply(now)).collect())
    }

    /// Removes all entries. The counters by reason are kept.
    pub fn reset(&self) {
        self.0.lock().entries.clear();
    }
}
