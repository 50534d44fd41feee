//! The WATCH table of a shard's leader. It is kept in memory for one term, and cleared with the overlay.
//!
//! Invariants: `keys` and `sessions` hold the same `total` watches; `total` ≤ `SHARD_LIMIT`; one session has at most
//! `SESSION_LIMIT` watches.

use crate::cross_shard::Key;
use bytes::Bytes;
use command::SessionId;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};

/// Keys that one session may watch in one shard, so that one client cannot fill the table.
const SESSION_LIMIT: usize = 16_384;
/// Watched keys of all sessions of one shard; about 100 bytes each.
const SHARD_LIMIT: usize = 262_144;

/// Watches, indexed by key and by session.
#[derive(Debug, Default)]
pub struct Watches {
    /// database → user key → sessions, in the order they came.
    keys: BTreeMap<u16, BTreeMap<Bytes, Vec<SessionId>>>,
    sessions: BTreeMap<SessionId, ClientWatches>,
    total: usize,
    /// Watches on other shards whose sessions have dropped them.
    ended: Vec<ForeignWatches>,
    recorded: Option<Box<Recorded>>,
}

/// The keys that a transaction's run has written, for the watches on their shards.
#[derive(Debug, Default)]
struct Recorded {
    order: Vec<Key>,
    /// Those of `order` behind the first `REPEATABLE_KEYS`.
    keys: BTreeSet<Key>,
}

/// So many recorded keys may repeat, which spares most runs the search for duplicates.
const REPEATABLE_KEYS: usize = 4_096;

/// A session's watches on the other shards of its namespace.
#[derive(Clone, Debug, Default)]
pub struct ForeignWatches {
    /// Stands for the session there. It is random, so that late messages cannot affect the session's later watches.
    pub watcher: u64,
    /// The shards that were asked to watch.
    pub shards: BTreeSet<ShardId>,
    /// The keys that they have confirmed.
    pub keys: BTreeSet<Key>,
    /// Whether a `WATCH` has begun and not succeeded.
    pub is_incomplete: bool,
}

#[derive(Debug, Default)]
struct ClientWatches {
    dirty: bool,
    keys: BTreeMap<(u16, Bytes), Watched>,
    foreign: Option<Box<ForeignWatches>>,
}

/// A watched key as it was when WATCH ran.
#[derive(Clone, Copy, Debug)]
enum Watched {
    /// Absent, or present without expiry.
    Steady,
    /// It expires at this time, which counts as a change.
    Expires(u64),
    /// It had already expired, so its deletion is no change.
    Gone,
}

/// The outcome of a session's watches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// No watched key changed.
    Clean,
    /// A watched key changed: EXEC must abort.
    Dirty,
    /// This leader does not know the session: when it watched anything, EXEC must abort.
    Unknown,
}

/// Why a WATCH was refused: too many keys are watched.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("ERR too many watched keys")]
pub struct TooManyWatched;

impl Watches {
    /// An empty table.
    #[must_use]
    pub fn new() -> Watches {
        Watches::default()
    }

    /// A table without watches that records the written keys.
    pub(crate) fn recording() -> Watches {
        Watches { recorded: Some(Box::default()), ..Watches::default() }
    }

    /// How many keys are recorded.
    pub(crate) fn recorded(&self) -> usize {
        self.recorded.as_ref().map_or(0, |recorded| recorded.order.len())
    }

    /// The keys that were recorded after the first `count`.
    pub(crate) fn recorded_since(&self, count: usize) -> &[Key] {
        self.recorded.as_ref().map_or(&[], |recorded| &recorded.order[count..])
    }

    /// Keeps the first `count` of them.
    pub(crate) fn truncate_recorded(&mut self, count: usize) {
        if let Some(Recorded { keys, order }) = self.recorded.as_deref_mut() {
            order.drain(count..).for_each(|key| _ = keys.remove(&key));
        }
    }

    pub(crate) fn take_recorded(&mut self) -> Vec<Key> {
        self.recorded.take().unwrap_or_default().order
    }

    /// Drops all watches: the next EXEC of every session that watched is `Unknown` and aborts.
    pub fn clear(&mut self) {
        let Watches { sessions, ended, .. } = std::mem::take(self);
        self.ended =
            ended.into_iter().chain(sessions.into_values().filter_map(|session| Some(*session.foreign?))).collect();
    }

    /// Marks every watch dirty, because it may have started from effects that will never be applied.
    pub fn spoil(&mut self) {
        self.sessions.values_mut().for_each(|s| s.dirty = true);
    }

    /// Prepares `session` to add to its earlier watches. If this leader does not know them, an earlier leader did, and
    /// the session is marked dirty: its keys may have changed since.
    pub fn resume(&mut self, session: SessionId) {
        self.sessions.entry(session).or_insert_with(|| ClientWatches { dirty: true, ..ClientWatches::default() });
    }

    /// Drops a session's watches: UNWATCH, DISCARD, or the connection closed.
    pub fn unwatch(&mut self, session: SessionId) {
        let Some(gone) = self.sessions.remove(&session) else { return };
        self.ended.extend(gone.foreign.map(|foreign| *foreign));
        for (db, key) in gone.keys.into_keys() {
            self.total -= 1;
            let Some(keys) = self.keys.get_mut(&db) else { continue };
            if let Some(watchers) = keys.get_mut(&key) {
                watchers.retain(|s| *s != session);
                if watchers.is_empty() {
                    keys.remove(&key);
                }
            }
        }
        self.keys.retain(|_, keys| !keys.is_empty());
        debug_assert_eq!(self.total == 0, self.keys.is_empty(), "the index by key holds exactly the counted watches");
    }

    /// Drops the watches of an unreachable node, which cannot report closed connections. A surviving session's EXEC
    /// aborts.
    pub fn remove_watches_of(&mut self, node: NodeId) {
        let theirs = self.sessions.range(SessionId { node, client: 0 }..);
        let theirs: Vec<SessionId> = theirs.map(|(session, _)| *session).take_while(|s| s.node == node).collect();
        theirs.into_iter().for_each(|session| self.unwatch(session));
    }

    /// Drops a session's watches and returns whether a key changed. An expiry in the meantime counts as a change.
    pub fn take(&mut self, session: SessionId, now_ms: u64) -> Outcome {
        let outcome = self.outcome(session, now_ms);
        self.unwatch(session);
        outcome
    }

    /// Like `take`, but keeps the watches.
    #[must_use]
    pub fn outcome(&self, session: SessionId, now_ms: u64) -> Outcome {
        let Some(s) = self.sessions.get(&session) else { return Outcome::Unknown };
        let expired = s.keys.values().any(|w| matches!(w, Watched::Expires(at) if now_ms > *at));
        let is_incomplete = s.foreign.as_ref().is_some_and(|foreign| foreign.is_incomplete);
        if s.dirty || expired || is_incomplete { Outcome::Dirty } else { Outcome::Clean }
    }

    /// The keys that a session watches, here and on other shards.
    #[must_use]
    pub fn keys_of(&self, session: SessionId) -> BTreeSet<Key> {
        let Some(s) = self.sessions.get(&session) else { return BTreeSet::new() };
        let foreign = s.foreign.iter().flat_map(|foreign| &foreign.keys).cloned();
        s.keys.keys().map(|(db, key)| Key::new(*db, key)).chain(foreign).collect()
    }

    /// Begins a `WATCH` that involves other shards. `watcher` is used if it is the session's first.
    pub fn begin_foreign(&mut self, session: SessionId, watcher: u64) {
        let s = self.sessions.entry(session).or_default();
        let foreign =
            s.foreign.get_or_insert_with(|| Box::new(ForeignWatches { watcher, ..ForeignWatches::default() }));
        s.dirty |= std::mem::replace(&mut foreign.is_incomplete, true) || foreign.keys.len() >= SESSION_LIMIT;
    }

    /// A session's watches on other shards.
    pub fn foreign(&mut self, session: SessionId) -> Option<&mut ForeignWatches> {
        self.sessions.get_mut(&session)?.foreign.as_deref_mut()
    }

    /// Takes the watches that other shards should drop.
    pub fn take_ended(&mut self) -> Vec<ForeignWatches> {
        std::mem::take(&mut self.ended)
    }

    /// Whether `take_ended` has something.
    #[inline]
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Registers a watch on `key`. `expire_ms` is the key's expiry if it exists.
    pub(crate) fn add(
        &mut self,
        session: SessionId,
        db: u16,
        key: &Bytes,
        expire_ms: Option<u64>,
        now_ms: u64,
    ) -> Result<(), TooManyWatched> {
        let total = self.total;
        let s = self.sessions.entry(session).or_default();
        if s.keys.contains_key(&(db, key.clone())) {
            return Ok(());
        }
        if s.keys.len() >= SESSION_LIMIT || total >= SHARD_LIMIT {
            return Err(TooManyWatched);
        }
        let watched = match expire_ms {
            None => Watched::Steady,
            Some(at) if now_ms > at => Watched::Gone,
            Some(at) => Watched::Expires(at),
        };
        // A slice of the request would keep its whole buffer alive.
        let key = Bytes::copy_from_slice(key);
        s.keys.insert((db, key.clone()), watched);
        self.keys.entry(db).or_default().entry(key).or_default().push(session);
        self.total += 1;
        Ok(())
    }

    /// The key was changed.
    pub(crate) fn touch(&mut self, db: u16, key: &[u8]) {
        if self.total > 0 || self.recorded.is_some() {
            self.mark(db, key, false);
        }
    }

    /// An expired key was deleted. That is a change only for watches that began before it expired.
    pub(crate) fn touch_expired(&mut self, db: u16, key: &[u8]) {
        if self.total > 0 {
            self.mark(db, key, true);
        }
    }

    fn mark(&mut self, db: u16, key: &[u8], is_expiry: bool) {
        if let Some(Recorded { keys, order }) = self.recorded.as_deref_mut() {
            let key = Key::new(db, key);
            if order.len() < REPEATABLE_KEYS || keys.insert(key.clone()) {
                order.push(key);
            }
        }
        let Some(watchers) = self.keys.get(&db).and_then(|keys| keys.get(key)) else { return };
        let watched_key = (db, Bytes::copy_from_slice(key));
        for session in watchers {
            let Some(s) = self.sessions.get_mut(session) else { continue };
            match s.keys.get_mut(&watched_key) {
                Some(watched @ Watched::Gone) if is_expiry => *watched = Watched::Steady,
                _ => s.dirty = true,
            }
        }
    }

    /// The keys watched in a database.
    pub(crate) fn watched_in(&self, db: u16) -> Vec<Bytes> {
        self.keys.get(&db).map(|keys| keys.keys().cloned().collect()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome, SESSION_LIMIT, TooManyWatched, Watches};
    use bytes::Bytes;
    use command::SessionId;
    use stdx::NodeId;

    const A: SessionId = SessionId { node: NodeId(1), client: 1 };
    const K: Bytes = Bytes::from_static(b"k");

    fn watching(expire_ms: Option<u64>, now_ms: u64) -> Watches {
        let mut w = Watches::new();
        w.add(A, 0, &K, expire_ms, now_ms).unwrap();
        w
    }

    #[test]
    fn a_touched_key_is_dirty_and_another_is_not() {
        let mut w = watching(None, 5);
        w.touch(1, b"k");
        w.touch(0, b"other");
        assert_eq!(w.take(A, 5), Outcome::Clean);
        assert_eq!(w.take(A, 5), Outcome::Unknown);
        let mut w = watching(None, 5);
        w.touch(0, b"k");
        assert_eq!(w.take(A, 5), Outcome::Dirty);
        assert_eq!(w.total, 0);
    }

    #[test]
    fn a_session_that_another_leader_knew_is_dirty() {
        let mut w = Watches::new();
        w.resume(A);
        w.add(A, 0, &K, None, 5).unwrap();
        assert_eq!(w.take(A, 5), Outcome::Dirty);
        let mut w = watching(None, 5);
        w.resume(A);
        assert_eq!(w.take(A, 5), Outcome::Clean, "it was known here");
    }

    #[test]
    fn expiry_of_a_live_key_is_a_change_and_of_a_gone_key_is_not() {
        assert_eq!(watching(Some(10), 5).take(A, 10), Outcome::Clean);
        assert_eq!(watching(Some(10), 5).take(A, 11), Outcome::Dirty);
        let mut w = watching(Some(10), 11);
        w.touch_expired(0, b"k");
        assert_eq!(w.take(A, 12), Outcome::Clean);
        let mut w = watching(Some(10), 11);
        w.touch_expired(0, b"k");
        w.touch(0, b"k");
        assert_eq!(w.take(A, 12), Outcome::Dirty);
    }

    #[test]
    fn a_watch_does_not_keep_the_request_that_it_came_with() {
        let request = Bytes::from(vec![b'k'; 1000]);
        let mut w = Watches::new();
        w.add(A, 0, &request.slice(..1), None, 5).unwrap();
        assert!(request.is_unique());
        w.touch(0, b"k");
        assert_eq!(w.take(A, 5), Outcome::Dirty);
    }

    #[test]
    fn the_watches_of_a_lost_node_are_dropped() {
        let mut w = watching(None, 5);
        let other = SessionId { node: NodeId(2), client: 0 };
        w.add(other, 0, &K, None, 5).unwrap();
        w.remove_watches_of(A.node);
        assert_eq!((w.take(A, 5), w.total), (Outcome::Unknown, 1));
        assert_eq!(w.take(other, 5), Outcome::Clean);
    }

    #[test]
    fn one_session_cannot_fill_the_table() {
        let mut w = Watches::new();
        for i in 0..SESSION_LIMIT {
            w.add(A, 0, &Bytes::from(i.to_string()), None, 0).unwrap();
        }
        assert_eq!(w.add(A, 0, &Bytes::from_static(b"one more"), None, 0), Err(TooManyWatched));
        w.unwatch(A);
        assert!(w.keys.is_empty());
    }
}
