//! A shard's wait queue: blocking commands that found nothing, until a key is touched, an item is due, or they time
//! out.
//!
//! Waits are served in order of arrival. A wait keeps its ticket while its command is evaluated again in vain. It ends
//! with a reply or with leadership: the command is then dispatched again, and waits elsewhere for the rest of its
//! timeout.
//!
//! Invariants:
//! - The indexes by key, session, deadline and due time hold exactly the waits, so a session has at most one wait.
//! - `waits.len() <= WAITS_MAX`, and `keys <= WAITED_KEYS_MAX` is the number of keys that the waits name.

use crate::io::Task;
use bytes::Bytes;
use command::SessionId;
use state::records::Type;
use state::{Awaited, Wait};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use stdx::{Mono, NodeId};

/// Waits of one shard, of clients on all nodes; one more is refused as overload.
pub const WAITS_MAX: usize = 65_536;
/// Keys that all waits of one shard name; about 200 bytes each.
pub const WAITED_KEYS_MAX: usize = 524_288;

/// A command that waits.
#[derive(Debug)]
pub struct Waiting<R> {
    /// The task, whose deadline does not count here.
    pub task: Task<R>,
    wait: Wait,
    until: Option<Mono>,
}

impl<R> Waiting<R> {
    pub fn has_several_keys(&self) -> bool {
        self.wait.keys.len() > 1
    }
}

/// The waits of one shard, with their indexes.
#[derive(Debug)]
pub struct WaitQueue<R> {
    /// By ticket, which is the order of arrival.
    waits: BTreeMap<u64, Waiting<R>>,
    by_key: BTreeMap<(u16, Bytes), BTreeMap<u64, Wanted>>,
    /// The types that keys of `by_key` were last known to hold.
    types: BTreeMap<(u16, Bytes), Type>,
    by_deadline: BTreeSet<(Mono, u64)>,
    /// When an item is due for a wait, in milliseconds since the epoch.
    by_due: BTreeSet<(u64, u64)>,
    by_session: BTreeMap<SessionId, u64>,
    keys: usize,
    /// The keys, in which the evaluator marks the touched ones.
    pub awaited: Awaited,
}

/// The condition that a wait puts on its keys.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    kind: Type,
    without_key: bool,
}

impl Wanted {
    /// Whether a key of this type may end the wait.
    fn matches(self, found: Option<Type>) -> bool {
        found == Some(self.kind) || self.without_key
    }
}

impl<R> Default for WaitQueue<R> {
    fn default() -> WaitQueue<R> {
        WaitQueue {
            waits: BTreeMap::new(),
            by_key: BTreeMap::new(),
            types: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            by_due: BTreeSet::new(),
            by_session: BTreeMap::new(),
            keys: 0,
            awaited: Awaited::default(),
        }
    }
}

impl<R> WaitQueue<R> {
    /// Adds a task with `ticket`, or returns it if the queue is full.
    pub fn enter(&mut self, ticket: u64, task: Task<R>, wait: Wait, until: Option<Mono>) -> Result<(), Task<R>> {
        if self.waits.len() >= WAITS_MAX || self.keys + wait.keys.len() > WAITED_KEYS_MAX {
            return Err(task);
        }
        let db = task.request.db;
        let wanted = Wanted { kind: wait.kind, without_key: wait.ends_without_key };
        for key in &wait.keys {
            self.awaited.add(db, key);
            self.by_key.entry((db, key.clone())).or_default().insert(ticket, wanted);
        }
        self.keys += wait.keys.len();
        self.by_deadline.extend(until.map(|until| (until, ticket)));
        self.by_due.extend(wait.due_ms.map(|due_ms| (due_ms, ticket)));
        let earlier = self.by_session.insert(task.request.session, ticket);
        debug_assert!(earlier.is_none(), "a session has at most one wait");
        self.waits.insert(ticket, Waiting { task, wait, until });
        Ok(())
    }

    /// The first ticket after `after` whose wait may be ended by `key` holding a value of type `found`.
    pub fn next(&self, db: u16, key: &Bytes, after: u64, found: Option<Type>) -> Option<u64> {
        let tickets = self.by_key.get(&(db, key.clone()))?;
        let mut later = tickets.range((Bound::Excluded(after), Bound::Unbounded));
        later.find(|(_, wanted)| wanted.matches(found)).map(|(ticket, _)| *ticket)
    }

    /// Like `next`, for a key of another shard, whose type may be unknown.
    pub fn next_of(&self, db: u16, key: &Bytes, after: u64, may_hold: impl Fn(Type) -> bool) -> Option<u64> {
        let mut later = self.by_key.get(&(db, key.clone()))?.range(after + 1..);
        later.find_map(|(ticket, wanted)| (wanted.without_key || may_hold(wanted.kind)).then_some(*ticket))
    }

    /// Whether a wait takes what it finds, so that a later one must not come first.
    pub fn is_consumer(&self, ticket: u64) -> bool {
        self.waits.get(&ticket).is_some_and(|it| it.wait.kind != Type::Stream || it.wait.ends_without_key)
    }

    /// Whether any wait reads the key as a stream, and whether one does so for a consumer group.
    pub fn stream_readers(&self, db: u16, key: &Bytes) -> (bool, bool) {
        let waits = self.by_key.get(&(db, key.clone())).into_iter().flat_map(BTreeMap::values);
        let readers = waits.filter(|wanted| wanted.kind == Type::Stream);
        readers.fold((false, false), |(_, has_group), wanted| (true, has_group || wanted.without_key))
    }

    /// Records what an awaited key holds.
    pub fn note_type(&mut self, db: u16, key: &Bytes, found: Option<Type>) {
        let place = (db, key.clone());
        match found.zip(self.by_key.get_key_value(&place)) {
            Some((kind, (own, _))) => drop(self.types.insert(own.clone(), kind)),
            None => drop(self.types.remove(&place)),
        }
    }

    /// The newest wait for a task's first key, if that is the same pop, and none of its keys is known to hold another type.
    pub fn repeated_by(&self, task: &Task<R>) -> Option<&Wait> {
        let (db, commands) = (task.request.db, task.request.work.commands());
        let (ticket, _) = self.by_key.get(&(db, commands.first()?.keys().next()?.clone()))?.last_key_value()?;
        let Waiting { task: earlier, wait, .. } = self.waits.get(ticket)?;
        let may_pop = |key: &Bytes| self.types.get(&(db, key.clone())).is_none_or(|kind| *kind == wait.kind);
        let is_repeated = wait.kind != Type::Stream
            && earlier.request.session != task.request.session
            && earlier.request.work.commands() == commands;
        (is_repeated && wait.keys.iter().all(may_pop)).then_some(wait)
    }

    /// The keys that the waits name, each once.
    pub fn keys(&self) -> impl Iterator<Item = (u16, &Bytes)> {
        self.by_key.keys().map(|(db, key)| (*db, key))
    }

    /// Has all waits evaluated again.
    pub fn touch_all(&mut self) {
        self.by_key.keys().for_each(|(db, key)| self.awaited.touch(*db, key));
    }

    /// Takes out a wait for evaluation, and leaves it in the indexes. `put_back` or `leave` must follow.
    pub fn lift(&mut self, ticket: u64) -> Option<Waiting<R>> {
        self.waits.remove(&ticket)
    }

    /// Puts back a lifted wait, with its new due time.
    pub fn put_back(&mut self, ticket: u64, mut waiting: Waiting<R>, due_ms: Option<u64>) {
        let before = std::mem::replace(&mut waiting.wait.due_ms, due_ms);
        if before != due_ms {
            before.map(|due_ms| self.by_due.remove(&(due_ms, ticket)));
            self.by_due.extend(due_ms.map(|due_ms| (due_ms, ticket)));
        }
        self.waits.insert(ticket, waiting);
    }

    /// The earliest due time of any wait, in milliseconds since the epoch.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.by_due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Touches the keys of the waits that are due at `now_ms`. Returns whether there are any.
    pub fn wake_due(&mut self, now_ms: u64) -> bool {
        let mut any = false;
        while self.next_due_ms().is_some_and(|due_ms| due_ms <= now_ms)
            && let Some((_, ticket)) = self.by_due.pop_first()
        {
            any = true;
            if let Some(Waiting { task, wait, .. }) = self.waits.get_mut(&ticket) {
                wait.due_ms = None;
                wait.keys.iter().for_each(|key| self.awaited.touch(task.request.db, key));
            }
        }
        any
    }

    /// Removes a lifted wait from the indexes.
    pub fn leave(&mut self, ticket: u64, waiting: Waiting<R>) -> Task<R> {
        let Waiting { task, wait, until } = waiting;
        let db = task.request.db;
        for key in wait.keys {
            self.awaited.remove(db, &key);
            self.keys -= 1;
            let place = (db, key);
            if let Some(tickets) = self.by_key.get_mut(&place) {
                tickets.remove(&ticket);
                if tickets.is_empty() {
                    self.by_key.remove(&place);
                    self.types.remove(&place);
                }
            }
        }
        if let Some(until) = until {
            self.by_deadline.remove(&(until, ticket));
        }
        if let Some(due_ms) = wait.due_ms {
            self.by_due.remove(&(due_ms, ticket));
        }
        if self.by_session.get(&task.request.session) == Some(&ticket) {
            self.by_session.remove(&task.request.session);
        }
        task
    }

    fn remove(&mut self, ticket: u64) -> Option<Task<R>> {
        let waiting = self.lift(ticket)?;
        Some(self.leave(ticket, waiting))
    }

    /// Removes the first wait that has timed out.
    pub fn remove_due(&mut self, now: Mono) -> Option<Task<R>> {
        let (until, ticket) = *self.by_deadline.first()?;
        if now < until { None } else { self.remove(ticket) }
    }

    /// Removes a session's wait.
    pub fn remove_session(&mut self, session: SessionId) -> Option<Task<R>> {
        let ticket = *self.by_session.get(&session)?;
        self.remove(ticket)
    }

    /// Removes this wait of a session.
    pub fn remove_wait(&mut self, session: SessionId, number: u64) -> Option<Task<R>> {
        let ticket = *self.by_session.get(&session)?;
        if self.waits.get(&ticket)?.task.is_wait(session, number) { self.remove(ticket) } else { None }
    }

    /// Removes the waits of a node's clients.
    pub fn remove_node(&mut self, node: NodeId) -> Vec<Task<R>> {
        let theirs = self.by_session.range(SessionId { node, client: 0 }..);
        let tickets: Vec<u64> = theirs.take_while(|(session, _)| session.node == node).map(|(_, t)| *t).collect();
        tickets.into_iter().filter_map(|ticket| self.remove(ticket)).collect()
    }

    /// Removes all waits, and returns their tickets and tasks.
    pub fn clear(&mut self) -> Vec<(u64, Task<R>)> {
        let all = std::mem::take(self).waits;
        all.into_iter().map(|(ticket, waiting)| (ticket, waiting.task)).collect()
    }

    /// Checks the module's invariants. No wait may be lifted.
    pub fn check_invariants(&self) {
        let (mut keys, mut deadlines, mut due_times) = (0, 0, 0);
        for (ticket, Waiting { task, wait, until }) in &self.waits {
            assert_eq!(self.by_session.get(&task.request.session), Some(ticket), "a wait is indexed by its session");
            for key in &wait.keys {
                let tickets = self.by_key.get(&(task.request.db, key.clone()));
                assert!(tickets.is_some_and(|tickets| tickets.contains_key(ticket)), "a wait is indexed by its keys");
            }
            if let Some(until) = until {
                assert!(self.by_deadline.contains(&(*until, *ticket)), "a wait is indexed by its deadline");
                deadlines += 1;
            }
            if let Some(due_ms) = wait.due_ms {
                assert!(self.by_due.contains(&(due_ms, *ticket)), "a wait is indexed by its due time");
                due_times += 1;
            }
            keys += wait.keys.len();
        }
        let indexed = (self.by_session.len(), self.by_deadline.len(), self.by_due.len());
        assert_eq!(indexed, (self.waits.len(), deadlines, due_times), "no index holds a wait that has ended");
        for tickets in self.by_key.values() {
            let is_awaited = !tickets.is_empty() && tickets.keys().all(|ticket| self.waits.contains_key(ticket));
            assert!(is_awaited, "a key is indexed only for waits that have not ended");
        }
        assert!(self.types.keys().all(|key| self.by_key.contains_key(key)), "only awaited keys have a type");
        assert_eq!(self.keys, keys, "`keys` counts the keys of all waits");
        assert!(self.waits.len() <= WAITS_MAX && keys <= WAITED_KEYS_MAX, "the wait queue is bounded");
    }
}
