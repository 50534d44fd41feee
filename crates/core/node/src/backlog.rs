//! Which streams a replica has seen grow, so that the backlogs of their consumer groups can be told without looking for streams among all
//! keys. Every replica notes them as it applies: whoever leads next knows them, too.

use crate::shared::ShardHandle;
use bytes::Bytes;
use parking_lot::Mutex;
use state::{Backlog, backlogs, stream_written};
use std::collections::BTreeSet;
use stdx::WallMs;
use storage::Batch;

/// Streams of one shard that are remembered.
const STREAMS_MAX: usize = 256;
/// Streams whose records have longer keys are left out: this bounds what the table takes.
const KEY_BYTES_MAX: usize = 256;
/// Groups of one stream that are looked at.
const GROUPS_MAX: usize = 64;

/// Streams that were written since the replica was opened, by the keys of their records. When there are too many, those that come later are
/// left out until others make room.
#[derive(Debug, Default)]
pub struct Streams(Mutex<BTreeSet<Bytes>>);

impl Streams {
    /// Notes the streams that applied batches have written.
    pub fn note(&self, batches: &[Batch]) {
        let written = batches.iter().flat_map(|batch| &batch.ops).filter_map(stream_written);
        for key in written.filter(|key| key.len() <= KEY_BYTES_MAX) {
            let mut known = self.0.lock();
            if known.len() < STREAMS_MAX && !known.contains(key) {
                // A copy: the key is part of its whole entry.
                known.insert(Bytes::copy_from_slice(key));
            }
        }
    }

    /// What `look` finds of each. Those without groups are forgotten, and when there was no room for more, those whose groups have no
    /// backlog: each comes back when it is written.
    fn look(&self, mut look: impl FnMut(&Bytes) -> Vec<Backlog>) -> Vec<Backlog> {
        let known = self.0.lock().clone();
        let is_full = known.len() >= STREAMS_MAX;
        let mut all = Vec::new();
        for key in known {
            let found = look(&key);
            if found.iter().all(|group| is_full && group.lag == Some(0)) {
                self.0.lock().remove(&key);
            }
            all.extend(found);
        }
        all
    }
}

impl ShardHandle {
    /// How far consumer groups are behind, as far as their streams are known, from the local replica's state.
    #[must_use]
    pub fn backlogs(&self, wall: WallMs) -> Vec<Backlog> {
        let Some(local) = self.local.as_ref().filter(|_| !self.is_quarantined()) else { return Vec::new() };
        local.streams.look(|key| {
            // One after the other, so that writes go on in between.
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
        streams.note(&[written(1), written(2), written(1)]);
        streams.note(&[Batch { ops: vec![Op::Put(Bytes::from_static(b"\x10k"), Bytes::from_static(b"\x01v"))] }]);
        let found = streams.look(|key| if number(key) == 1 { vec![backlog(0)] } else { Vec::new() });
        assert_eq!(found.len(), 1, "one has a group, and a string is no stream");
        for n in 0..2 * STREAMS_MAX {
            streams.note(&[written(n)]);
        }
        let look = || streams.look(|key| vec![backlog(u64::from(number(key) % 2 == 0))]).len();
        assert_eq!((look(), look()), (STREAMS_MAX, STREAMS_MAX / 2), "without one they made room");
        streams.note(&[written(usize::MAX)]);
        assert_eq!(look(), STREAMS_MAX / 2 + 1);
    }
}
