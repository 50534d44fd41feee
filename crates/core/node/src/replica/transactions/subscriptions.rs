//! Blocking commands over keys of other shards. The command waits in its coordinator's wait queue, and runs as a transaction again
//! when one of those shards reports a change.
//!
//! A subscription is made under the key's lock, so no change falls between the read and it. It is not replicated, so the coordinator
//! also tries again after `RECHECK_MS`.
//!
//! A subscribing shard has a place among the key's own waiters. When that place comes up, later waiters leave the key alone for one
//! *turn*: until a transaction has locked and released it, or the shard passes. The shard then goes to the back, so nobody starves.

use super::mail::Mail;
use super::message::{Body, Message};
use bytes::Bytes;
use state::Awaited;
use state::cross_shard::{Key, TransactionId};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

pub(super) const RECHECK_MS: u64 = 1_000;
const LIFETIME: Duration = Duration::from_millis(3 * RECHECK_MS);
const TURN_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Subscriptions {
    by_key: BTreeMap<Key, BTreeMap<ShardId, Subscriber>>,
    /// When the turn at each key times out.
    turns: BTreeMap<Key, Mono>,
    /// Keys whose turn has ended, and whose waiters have not been served since.
    freed: Vec<Key>,
}

struct Subscriber {
    /// The shard's place, as in the wait queue.
    ticket: u64,
    asked_at: Mono,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    /// The key has changed.
    Due,
    /// The shard got a turn, and has not subscribed again.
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

    pub(super) fn subscribe(&mut self, key: &Key, coordinator: ShardId, ticket: u64, awaited: &mut Awaited, now: Mono) {
        let subscribers = self.by_key.entry(Key::new(key.db(), &key.name));
        let subscribers = subscribers.or_insert_with_key(|key| {
            awaited.add(key.db(), &key.name);
            BTreeMap::new()
        });
        let new = Subscriber { ticket, asked_at: now, state: State::Waiting };
        let subscriber = subscribers.entry(coordinator).or_insert(new);
        subscriber.asked_at = now;
        if subscriber.state == State::Woken {
            subscriber.state = State::Waiting;
        }
    }

    /// The next key whose waiters are to be served: it was touched, or its turn has ended.
    #[inline]
    pub fn next_to_serve(&mut self, awaited: &mut Awaited) -> Option<(u16, Bytes)> {
        let Subscriptions { by_key, freed, .. } = self;
        let Some((db, name)) = awaited.next_touched() else {
            return freed.pop().map(|key| (key.db(), key.name));
        };
        if !by_key.is_empty() {
            let subscribers = by_key.get_mut(&Key::new(db, &name)).into_iter().flat_map(BTreeMap::values_mut);
            subscribers.filter(|it| it.state == State::Waiting).for_each(|it| it.state = State::Due);
        }
        Some((db, name))
    }

    /// Wakes the subscribers that come before the local waiter with `ticket`. Returns whether that waiter must wait for a turn to end.
    pub(super) fn wake(
        &mut self,
        key: &Key,
        exists: bool,
        ticket: Option<u64>,
        mut next_ticket: impl FnMut() -> u64,
        mail: &mut Mail,
        now: Mono,
    ) -> bool {
        while !self.turns.contains_key(key) {
            let subscribers = self.by_key.get_mut(key).into_iter().flatten();
            let due =
                subscribers.filter(|(_, it)| it.state == State::Due && ticket.is_none_or(|ticket| it.ticket < ticket));
            let Some((&to, subscriber)) = due.min_by_key(|(_, it)| it.ticket) else { return false };
            subscriber.state = if exists { State::Woken } else { State::Waiting };
            if exists {
                subscriber.ticket = next_ticket();
                self.begin_turn(key.clone(), now);
            }
            mail.send(to, Message::new(TransactionId::default(), Body::Wake(key.clone())));
        }
        true
    }

    /// Keeps a key's waiters back for a transaction that is about to lock it.
    pub fn begin_turn(&mut self, key: Key, now: Mono) {
        self.turns.insert(key, now + TURN_MAX);
    }

    pub(super) fn expire(&mut self, awaited: &mut Awaited, now: Mono) {
        self.end_turns(|_, until| now >= until);
        self.by_key.retain(|key, subscribers| {
            subscribers.retain(|_, subscriber| now.since(subscriber.asked_at) < LIFETIME);
            if subscribers.is_empty() {
                awaited.remove(key.db(), &key.name);
            }
            !subscribers.is_empty()
        });
    }
}
