//! Blocking commands over keys of other shards. The command waits in its coordinator's wait queue, and runs as a transaction again
//! when one of those shards reports a change.
//!
//! A subscription is made under the key's lock, so no change falls between the read and it. It is not replicated, so the coordinator
//! also tries again after `RECHECK_MS`.
//!
//! A subscribing shard has a place among the key's own waiters. When that place comes up, later waiters leave the key alone for one
//! *turn*: until a transaction has locked and released it, or the shard passes. The shard then goes to the back, so nobody starves.

use super::super::Shard;
use super::message::{Body, Message};
use crate::io::Task;
use bytes::Bytes;
use state::cross_shard::{Key, TransactionId};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

pub(super) const RECHECK_MS: u64 = 1_000;
const LIFETIME: Duration = Duration::from_millis(3 * RECHECK_MS);
const TURN_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Subscriptions {
    by_key: BTreeMap<Key, BTreeMap<ShardId, Subscriber>>,
    /// When the turn at each key times out.
    turns: BTreeMap<Key, Mono>,
    /// Keys whose turn has ended, and whose waiters have not been served since.
    freed: Vec<Key>,
}

struct Subscriber {
    /// Its place, as in the wait queue.
    ticket: u64,
    asked_at: Mono,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    /// The key has changed.
    Due,
    /// It got a turn, and has not subscribed again.
    Woken,
}

impl Subscriptions {
    pub fn end_turns(&mut self, has_ended: impl Fn(&Key, Mono) -> bool) {
        self.turns.retain(|key, until| {
            let is_over = has_ended(key, *until);
            self.freed.extend(is_over.then(|| key.clone()));
            !is_over
        });
    }
}

impl<R: Clone> Shard<R> {
    pub(super) fn subscribe(&mut self, key: &Key, coordinator: ShardId, now: Mono) {
        let subscribers = self.transactions.subscriptions.by_key.entry(Key::new(key.db(), &key.name));
        let subscribers = subscribers.or_insert_with_key(|key| {
            self.wait_queue.awaited.add(key.db(), &key.name);
            BTreeMap::new()
        });
        self.evaluations += 1;
        let new = Subscriber { ticket: self.evaluations, asked_at: now, state: State::Waiting };
        let subscriber = subscribers.entry(coordinator).or_insert(new);
        subscriber.asked_at = now;
        if subscriber.state == State::Woken {
            subscriber.state = State::Waiting;
        }
    }

    /// The next key whose waiters are to be served: it was touched, or its turn has ended.
    #[inline]
    pub fn next_to_serve(&mut self) -> Option<(u16, Bytes)> {
        let Subscriptions { by_key, freed, .. } = &mut self.transactions.subscriptions;
        let Some((db, name)) = self.wait_queue.awaited.next_touched() else {
            return freed.pop().map(|key| (key.db(), key.name));
        };
        if !by_key.is_empty() {
            let subscribers = by_key.get_mut(&Key::new(db, &name)).into_iter().flat_map(BTreeMap::values_mut);
            subscribers.filter(|it| it.state == State::Waiting).for_each(|it| it.state = State::Due);
        }
        Some((db, name))
    }

    /// Wakes the subscribers that come before the local waiter with `ticket`. Returns whether that waiter must wait for a turn to end.
    pub fn wake_subscribers(&mut self, key: &Key, exists: bool, ticket: Option<u64>, now: Mono) -> bool {
        while !self.transactions.subscriptions.turns.contains_key(key) {
            let subscribers = self.transactions.subscriptions.by_key.get_mut(key).into_iter().flatten();
            let due =
                subscribers.filter(|(_, it)| it.state == State::Due && ticket.is_none_or(|ticket| it.ticket < ticket));
            let Some((&to, subscriber)) = due.min_by_key(|(_, it)| it.ticket) else { return false };
            subscriber.state = if exists { State::Woken } else { State::Waiting };
            if exists {
                self.evaluations += 1;
                subscriber.ticket = self.evaluations;
                self.begin_turn(key.clone(), now);
            }
            self.send(to, Message::new(TransactionId::default(), Body::Wake(key.clone())));
        }
        true
    }

    /// Keeps a key's waiters back for a transaction that is about to lock it.
    pub fn begin_turn(&mut self, key: Key, now: Mono) {
        self.transactions.subscriptions.turns.insert(key, now + TURN_MAX);
    }

    /// A key of another shard has changed.
    pub(super) fn woken(&mut self, from: ShardId, key: Key) {
        self.wait_queue.awaited.touch(key.db(), &key.name);
        // A participant unlocks at its vote, before the command is in the wait queue.
        let voting = self.transactions.coordinator.attempts.values_mut().filter_map(|attempt| attempt.vote.as_mut());
        voting.for_each(|vote| vote.woken.push(key.clone()));
        let awaits = |task: &Task<R>| {
            task.blocking.is_some() && task.request.work.commands()[0].keys().any(|name| *name == key.name)
        };
        if self.wait_queue.next_of_any_type(key.db(), &key.name, 0).is_none() && !self.transactions.tasks().any(awaits)
        {
            self.send(from, Message::new(TransactionId::default(), Body::Pass(key)));
        }
    }

    pub(super) fn expire_subscriptions(&mut self, now: Mono) {
        self.transactions.subscriptions.end_turns(|_, until| now >= until);
        self.transactions.subscriptions.by_key.retain(|key, subscribers| {
            subscribers.retain(|_, subscriber| now.since(subscriber.asked_at) < LIFETIME);
            if subscribers.is_empty() {
                self.wait_queue.awaited.remove(key.db(), &key.name);
            }
            !subscribers.is_empty()
        });
    }
}
