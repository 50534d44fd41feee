//! Keys that blocked clients wait for on a shard's leader. Touching a key queues it, so that its blocked commands are
//! evaluated again.
//!
//! Invariants: every waiter count is ≥ 1, and `queued` holds exactly the keys in `touched`.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The keys that have blocked clients. Kept in memory for one leader term.
#[derive(Debug, Default)]
pub struct Awaited {
    /// database → user key → number of blocked clients.
    keys: BTreeMap<u16, BTreeMap<Bytes, usize>>,
    /// In the order of their first touch, each once.
    touched: VecDeque<(u16, Bytes)>,
    queued: BTreeSet<(u16, Bytes)>,
}

impl Awaited {
    /// Adds a waiter for `key`.
    pub fn add(&mut self, db: u16, key: &Bytes) {
        *self.keys.entry(db).or_default().entry(key.clone()).or_default() += 1;
    }

    /// Removes a waiter for `key`.
    pub fn remove(&mut self, db: u16, key: &Bytes) {
        let Some(keys) = self.keys.get_mut(&db) else { return };
        let Some(count) = keys.get_mut(key) else { return };
        *count -= 1;
        if *count == 0 {
            keys.remove(key);
            if keys.is_empty() {
                self.keys.remove(&db);
            }
        }
    }

    /// Whether `key` has a waiter.
    pub(crate) fn has(&self, db: u16, key: &[u8]) -> bool {
        self.keys.get(&db).is_some_and(|keys| keys.contains_key(key))
    }

    /// The next key that was touched since it was last returned.
    pub fn next_touched(&mut self) -> Option<(u16, Bytes)> {
        let next = self.touched.pop_front()?;
        self.queued.remove(&next);
        debug_assert_eq!(self.queued.len(), self.touched.len(), "a touched key is queued exactly once");
        Some(next)
    }

    /// The number of queued keys.
    #[must_use]
    pub fn touched(&self) -> usize {
        self.touched.len()
    }

    /// Truncates the queue to its first `before` keys.
    pub fn clear_touched(&mut self, before: usize) {
        while self.touched.len() > before
            && let Some(last) = self.touched.pop_back()
        {
            self.queued.remove(&last);
        }
    }

    /// Queues `key` if it has waiters: it was written, removed or replaced, or one of its elements became due.
    #[inline]
    pub fn touch(&mut self, db: u16, key: &[u8]) {
        if !self.keys.is_empty() {
            self.queue(db, key);
        }
    }

    fn queue(&mut self, db: u16, key: &[u8]) {
        let Some((key, _)) = self.keys.get(&db).and_then(|keys| keys.get_key_value(key)) else { return };
        if self.queued.insert((db, key.clone())) {
            self.touched.push_back((db, key.clone()));
        }
    }

    /// Queues every awaited key of a database.
    pub(crate) fn touch_all(&mut self, db: u16) {
        let keys: Vec<Bytes> = self.keys.get(&db).map(|keys| keys.keys().cloned().collect()).unwrap_or_default();
        keys.iter().for_each(|key| self.touch(db, key));
    }
}

#[cfg(test)]
mod tests {
    use super::Awaited;
    use bytes::Bytes;

    #[test]
    fn touched_keys_come_once_in_the_order_of_their_first_touch() {
        let (a, b) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
        let mut awaited = Awaited::default();
        awaited.add(0, &a);
        awaited.add(0, &b);
        awaited.add(0, &b);
        for key in [&b[..], b"c", b"a", b"b"] {
            awaited.touch(0, key);
        }
        awaited.touch(1, b"a");
        let mut all = Vec::new();
        while let Some((db, key)) = awaited.next_touched() {
            all.push((db, key));
        }
        assert_eq!(all, [(0, b.clone()), (0, a)]);
        awaited.remove(0, &b);
        awaited.touch_all(0);
        assert!(awaited.next_touched().is_some(), "one still waits");
        awaited.remove(0, &b);
        assert_eq!(awaited.keys.len(), 1);
    }
}
