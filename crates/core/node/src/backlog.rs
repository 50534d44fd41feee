//! Tracks the streams that a replica has written, so that consumer-group backlogs can be reported without scanning all keys. Every
//! replica records them as it applies, so the next leader knows them too. Those from before the replica was opened are found by one search.

use crate::shared::ShardHandle;
use bytes::Bytes;
use parking_lot::Mutex;
use state::{Backlog, backlogs, find_streams, stream_written};
use std::collections::BTreeSet;
use stdx::WallMs;
use storage::OpRef;

/// The most streams that are tracked per shard.
const STREAMS_MAX: usize = 256;
/// Streams with longer record keys are not tracked, which bounds the table's memory.
const KEY_BYTES_MAX: usize = 256;
/// The most consumer groups that are examined per stream.
const GROUPS_MAX: usize = 64;

/// The record keys of a replica's streams. While the table is full, further streams are not tracked.
#[derive(Debug)]
pub struct Streams {
    known: Mutex<BTreeSet<Bytes>>,
    /// Where the search continues; `None` once it has ended.
    cursor: Mutex<Option<Bytes>>,
}

impl Default for Streams {
    fn default() -> Streams {
        Streams { known: Mutex::default(), cursor: Mutex::new(Some(Bytes::new())) }
    }
}

impl Streams {
    /// Notes the streams that applied changes have written.
    pub fn note<'a>(&self, changes: impl IntoIterator<Item = OpRef<'a>>) {
        changes.into_iter().filter_map(stream_written).for_each(|key| _ = self.add(key));
    }

    /// Returns `false` if the table is full.
    fn add(&self, key: &[u8]) -> bool {
        let mut known = self.known.lock();
        let has_space = known.len() < STREAMS_MAX;
        if has_space && key.len() <= KEY_BYTES_MAX && !known.contains(key) {
            // Copied, because the key is a slice of its log entry.
            known.insert(Bytes::copy_from_slice(key));
        }
        has_space
    }

    /// Collects the backlogs that `look` reports for each stream. Drops streams without groups and, if the table is full, streams without
    /// a backlog. The next write adds them again.
    fn look(&self, mut look: impl FnMut(&Bytes) -> Vec<Backlog>) -> Vec<Backlog> {
        let known = self.known.lock().clone();
        let is_full = known.len() >= STREAMS_MAX;
        let mut all = Vec::new();
        for key in known {
            let found = look(&key);
            if found.iter().all(|group| is_full && group.lag == Some(0)) {
                self.known.lock().remove(&key);
            }
            all.extend(found);
        }
        all
    }
}

impl ShardHandle {
    /// Continues the search for streams, a page of keys at a time, while `has_time` and the table has space. May block on the disk.
    pub fn search_streams(&self, has_time: impl Fn() -> bool) {
        let Some(local) = self.local.as_ref().filter(|_| self.layout.is_redis() && !self.is_quarantined()) else {
            return;
        };
        let (streams, mut cursor) = (&local.streams, local.streams.cursor.lock());
        let goes_on = || has_time() && streams.known.lock().len() < STREAMS_MAX;
        // A snapshot bypasses the caches. The worker meets a read error too.
        let Some(Ok(snapshot)) = (cursor.is_some() && goes_on()).then(|| local.replica.snapshot()) else { return };
        while let Some(from) = cursor.as_ref().filter(|_| goes_on()) {
            let Ok(next) = find_streams(&snapshot, from, |key| streams.add(key)) else { return };
            *cursor = next;
        }
    }

    /// The consumer-group backlogs of the tracked streams, read from the local replica.
    #[must_use]
    pub fn backlogs(&self, wall: WallMs) -> Vec<Backlog> {
        let Some(local) = self.local.as_ref().filter(|_| !self.is_quarantined()) else { return Vec::new() };
        local.streams.look(|key| {
            // The lock is taken per stream, so that writes proceed in between.
            let view = local.replica.read();
            let env = self.env(0, 2, wall, view.applied().stamp_ms);
            backlogs(key, &view, &local.directory, env, GROUPS_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{STREAMS_MAX, Streams};
    use bytes::Bytes;
    use state::Backlog;
    use storage::{Batch, Op};

    fn written(n: usize) -> Batch {
        let key = [&[0x10][..], &n.to_be_bytes()].concat();
        Batch { ops: vec![Op::Put(key.into(), Bytes::from_static(&[0x46]))] }
    }

    fn backlog(lag: u64) -> Backlog {
        let name = Bytes::from_static(b"s");
        Backlog { db: 0, stream: name.clone(), group: name, lag: Some(lag), pending: 0 }
    }

    #[test]
    fn streams_with_a_backlog_keep_their_place() {
        let streams = Streams::default();
        let number = |key: &Bytes| usize::from_be_bytes(key[1..].try_into().unwrap());
        streams.note([written(1), written(2), written(1)].iter().flatten());
        streams.note(&Batch { ops: vec![Op::Put(Bytes::from_static(b"\x10k"), Bytes::from_static(b"\x01v"))] });
        let found = streams.look(|key| if number(key) == 1 { vec![backlog(0)] } else { Vec::new() });
        assert_eq!(found.len(), 1, "one has a group, and a string is no stream");
        for n in 0..2 * STREAMS_MAX {
            streams.note(&written(n));
        }
        let look = || streams.look(|key| vec![backlog(u64::from(number(key) % 2 == 0))]).len();
        assert_eq!((look(), look()), (STREAMS_MAX, STREAMS_MAX / 2), "without one they made room");
        streams.note(&written(usize::MAX));
        assert_eq!(look(), STREAMS_MAX / 2 + 1);
    }
}
