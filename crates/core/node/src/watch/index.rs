//! Finds the synced watchers of an event's key.

use super::{KeyRange, StreamId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A watcher: its stream, and its number there.
pub(super) type WatcherId = (StreamId, i64);

/// Watchers by key range. Watchers of a single key take one lookup, however many there are. Ranges take a scan of all that begin at or
/// before the key.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<Bytes, BTreeSet<WatcherId>>,
    ranges: BTreeMap<(Bytes, WatcherId), KeyRange>,
}

impl Index {
    pub fn insert(&mut self, range: KeyRange, watcher: WatcherId) {
        match range {
            KeyRange::One(key) => {
                self.keys.entry(key).or_default().insert(watcher);
            }
            KeyRange::Between(ref start, _) | KeyRange::From(ref start) => {
                self.ranges.insert((start.clone(), watcher), range);
            }
        }
    }

    /// Returns whether the watcher was in the index.
    pub fn remove(&mut self, range: &KeyRange, watcher: WatcherId) -> bool {
        match range {
            KeyRange::One(key) => {
                let Some(watchers) = self.keys.get_mut(key) else { return false };
                let was_there = watchers.remove(&watcher);
                if watchers.is_empty() {
                    self.keys.remove(key);
                }
                was_there
            }
            KeyRange::Between(start, _) | KeyRange::From(start) => {
                self.ranges.remove(&(start.clone(), watcher)).is_some()
            }
        }
    }

    /// Calls `each` for every watcher of a key.
    pub fn watchers_of(&self, key: &Bytes, mut each: impl FnMut(WatcherId)) {
        self.keys.get(key).into_iter().flatten().for_each(|w| each(*w));
        let begun = ..=(key.clone(), (StreamId::MAX, i64::MAX));
        self.ranges.range(begun).filter(|(_, range)| range.contains(key)).for_each(|((_, w), _)| each(*w));
    }
}
