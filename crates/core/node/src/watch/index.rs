//! Finds the synced watchers of an event's key.

use super::{KeyRange, StreamId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A watcher: its stream, and its number there.
pub(super) type WatcherId = (StreamId, i64);

/// Watchers by key range. A key's ranges are found by its prefixes, so watchers of other prefixes cost nothing.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<Bytes, BTreeSet<WatcherId>>,
    /// By the length of the prefix that all keys of a range share, and then by that prefix.
    ranges: BTreeMap<usize, BTreeMap<Bytes, Ranges>>,
}

type Ranges = BTreeMap<KeyRange, BTreeSet<WatcherId>>;

/// A prefix of every key in a range.
fn shared_prefix(range: &KeyRange) -> Bytes {
    let KeyRange::Between(start, end) = range else { return Bytes::new() };
    let equal = start.iter().zip(end).take_while(|(from, to)| from == to).count();
    let ends_behind_prefix =
        end.len() == equal + 1 && start.get(equal).is_some_and(|byte| byte.checked_add(1) == Some(end[equal]));
    start.slice(..equal + usize::from(ends_behind_prefix))
}

/// Removes something from an entry, and the entry if that leaves it empty. Returns the result of `remove`.
fn remove_from<K: Ord, V>(map: &mut BTreeMap<K, V>, key: &K, remove: impl FnOnce(&mut V) -> bool) -> bool
where
    for<'v> &'v V: IntoIterator,
{
    let Some(value) = map.get_mut(key) else { return false };
    let was_there = remove(value);
    if (&*value).into_iter().next().is_none() {
        map.remove(key);
    }
    was_there
}

impl Index {
    pub fn insert(&mut self, range: KeyRange, watcher: WatcherId) {
        let watchers = match range {
            KeyRange::One(key) => self.keys.entry(key).or_default(),
            range => {
                let prefix = shared_prefix(&range);
                self.ranges.entry(prefix.len()).or_default().entry(prefix).or_default().entry(range).or_default()
            }
        };
        watchers.insert(watcher);
    }

    /// Returns whether the watcher was in the index.
    pub fn remove(&mut self, range: &KeyRange, watcher: WatcherId) -> bool {
        let remove = |watchers: &mut BTreeSet<WatcherId>| watchers.remove(&watcher);
        if let KeyRange::One(key) = range {
            return remove_from::<_, BTreeSet<_>>(&mut self.keys, key, remove);
        }
        let prefix = shared_prefix(range);
        remove_from::<_, BTreeMap<_, _>>(&mut self.ranges, &prefix.len(), |prefixes| {
            remove_from::<_, Ranges>(prefixes, &prefix, |ranges| remove_from::<_, BTreeSet<_>>(ranges, range, remove))
        })
    }

    /// Calls `each` for every watcher of a key.
    pub fn watchers_of(&self, key: &Bytes, each: impl FnMut(WatcherId)) {
        let of_ranges = self.candidates(key).filter(|(range, _)| range.contains(key)).map(|(_, watchers)| watchers);
        self.keys.get(key).into_iter().chain(of_ranges).flatten().copied().for_each(each);
    }

    /// The ranges that may contain a key.
    fn candidates<'i>(&'i self, key: &'i [u8]) -> impl Iterator<Item = (&'i KeyRange, &'i BTreeSet<WatcherId>)> {
        self.ranges.range(..=key.len()).filter_map(|(length, prefixes)| prefixes.get(&key[..*length])).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_is_found_by_each_of_its_keys() {
        let letters = || [0, 1, 2, 255].into_iter();
        let pairs = letters().flat_map(|first| letters().map(move |second| vec![first, second]));
        let keys: Vec<Bytes> = letters().map(|letter| vec![letter]).chain(pairs).map(Bytes::from).collect();
        let ends = || keys.iter().cloned().chain([Bytes::new()]);
        let ranges =
            Vec::from_iter(keys.iter().flat_map(|key| ends().filter_map(|end| KeyRange::new(key.clone(), end))));
        let mut index = Index::default();
        (0..).zip(&ranges).for_each(|(id, range)| index.insert(range.clone(), (1, id)));
        for key in &keys {
            let mut found = BTreeSet::new();
            index.watchers_of(key, |(_, id)| assert!(found.insert(id)));
            let expected = (0..).zip(&ranges).filter(|(_, range)| range.contains(key)).map(|(id, _)| id);
            assert_eq!(found, expected.collect());
        }
        assert!((0..).zip(&ranges).all(|(id, range)| index.remove(range, (1, id)) && !index.remove(range, (1, id))));
        assert!(index.keys.is_empty() && index.ranges.is_empty());
    }

    #[test]
    fn watchers_of_other_prefixes_are_not_visited() {
        let mut index = Index::default();
        for host in 0..1_000 {
            let range = KeyRange::Between(format!("/cfg/h{host}/").into(), format!("/cfg/h{host}0").into());
            index.insert(range, (1, host));
        }
        assert_eq!([&b"/registry/pods"[..], b"/cfg/h12/port"].map(|key| index.candidates(key).count()), [0, 1]);
    }
}
