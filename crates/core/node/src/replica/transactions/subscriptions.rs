//! The owner's side of blocking commands over keys of other shards; [`wakes`](super::wakes) is the coordinator's.
//!
//! A subscription is made under the key's lock, so no change falls between the read and it. It is not replicated, and a `Wake` may be
//! lost, so the coordinator renews it every second. A renewal repeats the `Wake` until one is acknowledged; a new subscription needs one
//! too, since it may replace one that was lost with a leader.
//!
//! A subscribing shard has the place of its oldest waiter among the key's own waiters. When that place comes up, the shard gets a
//! *turn*: later waiters and other writers leave the key alone until a transaction of that shard has released it, or the shard passes.
//!
//! Invariants:
//! - Places decide only the order. Every change of a key makes all its subscribers due, wherever they stand.
//! - The lock table reserves exactly the keys whose turns say so.

use super::Transactions;
use super::mail::Mail;
use super::message::{Body, Changed, Lock, Message, NO_WAITER, Woken};
use super::wakes::{RENEWAL, renews_subscriptions};
use crate::replica::{Context, Proposer};
use bytes::Bytes;
use state::cross_shard::{Key, LockSet, Locks, TransactionId};
use state::records::Type;
use state::{Awaited, Content};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

const LIFETIME: Duration = RENEWAL.saturating_mul(3);
pub(super) const TURN_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Subscriptions {
    by_key: BTreeMap<Key, BTreeMap<ShardId, Subscriber>>,
    turns: BTreeMap<Key, Turn>,
    /// The keys at which a turn has timed out, and until when their turns hold no writer back.
    slow: BTreeMap<Key, Mono>,
    /// Keys that have not changed, but whose waiters are to be served again, each with the last ticket that is left out.
    freed: Vec<(Key, u64)>,
    /// A key was reserved or freed since the lock queue was last served.
    pub has_changed_reservations: bool,
    /// When the subscriptions that were not renewed are next removed.
    sweep_at: Mono,
}

struct Turn {
    shard: ShardId,
    until: Mono,
    /// Whether writers wait for it.
    reserves: bool,
    /// The local waiters up to this ticket have had their turn, and may be waiting again.
    served: u64,
}

struct Subscriber {
    /// No later than the ticket of the shard's oldest waiter.
    place: u64,
    /// The place at which it is to be told of the key's content.
    due: Option<u64>,
    asked_at: Mono,
    /// The latest `Wake`, until it is acknowledged. Before the first, an ID that none has.
    unacknowledged: Option<TransactionId>,
    /// It has not answered during a turn, and gets no other until it is heard from.
    is_silent: bool,
    /// Whether a waiter reads a stream, which may end its wait by being deleted.
    reads_streams: bool,
    /// Whether a waiter may change the key, as the reader of a consumer group does.
    writes: bool,
}

impl Subscriber {
    fn make_due(&mut self, place: u64) {
        self.due = Some(self.due.map_or(place, |due| due.min(place)));
    }
}

impl Subscriptions {
    fn subscriber(
        &mut self,
        key: &Key,
        shard: ShardId,
        place: u64,
        awaited: &mut Awaited,
        now: Mono,
    ) -> &mut Subscriber {
        let subscribers = self.by_key.entry(Key::new(key.db(), &key.name));
        let subscribers = subscribers.or_insert_with_key(|key| {
            awaited.add(key.db(), &key.name);
            BTreeMap::new()
        });
        let subscriber = subscribers.entry(shard).or_insert(Subscriber {
            place,
            due: None,
            asked_at: now,
            unacknowledged: Some(TransactionId::default()),
            is_silent: false,
            reads_streams: false,
            writes: false,
        });
        (subscriber.asked_at, subscriber.is_silent) = (now, false);
        subscriber
    }

    /// Subscribes a coordinator to the keys that its lock awaits. `order` is the place of a command that blocks now.
    pub(super) fn subscribe(&mut self, lock: &Lock, shard: ShardId, order: u64, awaited: &mut Awaited, now: Mono) {
        let place = lock.ticket.unwrap_or(order);
        for key in &lock.awaited {
            let subscriber = self.subscriber(key, shard, place, awaited, now);
            subscriber.place = subscriber.place.min(place);
            subscriber.reads_streams |= !lock.awaits_only_pops;
            subscriber.writes |= lock.is_exclusive;
        }
    }

    /// Keeps a subscription, and wakes its shard if that may have missed a change.
    pub(super) fn renew(&mut self, key: &Key, shard: ShardId, order: u64, awaited: &mut Awaited, now: Mono) {
        let subscriber = self.subscriber(key, shard, order, awaited, now);
        if subscriber.unacknowledged.is_some() || subscriber.due.is_some() {
            subscriber.make_due(subscriber.place);
            self.freed.push((Key::new(key.db(), &key.name), 0));
        }
    }

    /// Takes the answer to a `Wake`.
    pub(super) fn acknowledged(&mut self, woken: &Woken, shard: ShardId, wake: TransactionId, order: u64) {
        let subscriber = self.by_key.get_mut(&woken.key).and_then(|subscribers| subscribers.get_mut(&shard));
        let Some(subscriber) = subscriber.filter(|it| it.unacknowledged == Some(wake)) else { return };
        (subscriber.unacknowledged, subscriber.is_silent) = (None, false);
        subscriber.place = woken.oldest.unwrap_or(order);
        subscriber.reads_streams |= woken.reads_streams;
        subscriber.writes |= woken.writes;
        woken.next.into_iter().for_each(|next| subscriber.make_due(next));
        if subscriber.due.is_some() {
            self.freed.push((Key::new(woken.key.db(), &woken.key.name), 0));
        }
    }

    /// Takes the ticket of a shard's oldest waiter for keys that it has locked exclusively, so that no other can have blocked since.
    pub(super) fn move_to(&mut self, oldest: u64, keys: &[Key], shard: ShardId, awaited: &mut Awaited) {
        for key in keys {
            let Some(subscribers) = self.by_key.get_mut(key) else { continue };
            if oldest == NO_WAITER {
                subscribers.remove(&shard);
            } else if let Some(subscriber) = subscribers.get_mut(&shard) {
                (subscriber.place, subscriber.due) = (oldest, subscriber.due.map(|_| oldest));
            }
            if subscribers.is_empty() {
                self.by_key.remove(key);
                awaited.remove(key.db(), &key.name);
            }
        }
    }

    /// Whether a key's turn has ended, and its waiters have yet to be served.
    #[inline]
    pub fn has_freed(&self) -> bool {
        !self.freed.is_empty()
    }

    /// The next key whose waiters are to be served: it was touched, or its turn has ended. Local waiters up to the ticket are left out.
    #[inline]
    pub fn next_to_serve(&mut self, awaited: &mut Awaited) -> Option<(u16, Bytes, u64)> {
        let Subscriptions { by_key, freed, turns, .. } = self;
        let Some((db, name)) = awaited.next_touched() else {
            return freed.pop().map(|(key, served)| (key.db(), key.name, served));
        };
        if !by_key.is_empty() || !turns.is_empty() {
            let key = Key::new(db, &name);
            turns.get_mut(&key).into_iter().for_each(|turn| turn.served = 0);
            let subscribers = by_key.get_mut(&key).into_iter().flat_map(BTreeMap::values_mut);
            subscribers.for_each(|subscriber| subscriber.make_due(subscriber.place));
        }
        Some((db, name, 0))
    }

    /// See [`Transactions::wake_subscribers`].
    fn wake<R: Clone>(
        &mut self,
        key: &Key,
        found: Option<Content>,
        (served, ticket): (u64, Option<u64>),
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &Context<'_, R>,
    ) -> bool {
        while !self.turns.contains_key(key) {
            let Some(subscribers) = self.by_key.get_mut(key) else { return false };
            let due = subscribers.iter().filter_map(|(shard, it)| Some((it.due.filter(|_| !it.is_silent)?, *shard)));
            let Some((_, to)) = due.clone().min().filter(|(place, _)| ticket.is_none_or(|ticket| *place <= ticket))
            else {
                return false;
            };
            let last_ticket = due.filter(|(_, shard)| *shard != to).map(|(place, _)| place).chain(ticket).min();
            let subscriber = subscribers.get_mut(&to).expect("it is due");
            subscriber.due = None;
            if found.is_none() && !subscriber.reads_streams && subscriber.unacknowledged.is_none() {
                continue;
            }
            let (order, is_answered) = (proposer.next_order(), renews_subscriptions(cx.handle()));
            let wake = *subscriber.unacknowledged.insert(TransactionId::new(mail.shard, proposer.term, order));
            if !is_answered {
                // An earlier release reports no places, so its shards take turns in a circle.
                subscriber.place = order;
            }
            let has_takers =
                |found: Content| found.elements.is_some() || (found.kind == Type::Stream && subscriber.writes);
            let last_ticket = last_ticket.filter(|_| is_answered);
            let reserves = is_answered && found.is_some_and(has_takers);
            mail.send(to, Message::new(wake, Body::Wake(Changed::new(key, found, last_ticket))));
            if found.is_some() {
                self.begin_turn(key, to, reserves, served, &mut proposer.overlay.locks, cx.now);
            }
        }
        true
    }

    fn begin_turn(&mut self, key: &Key, shard: ShardId, reserves: bool, served: u64, locks: &mut Locks, now: Mono) {
        let reserves = reserves && !self.slow.contains_key(key);
        if reserves {
            locks.reserve(&key.name);
            self.has_changed_reservations = true;
        }
        let earlier = self.turns.insert(key.clone(), Turn { shard, until: now + TURN_MAX, reserves, served });
        assert!(earlier.is_none(), "a key has one turn at a time");
    }

    fn end_turns(&mut self, locks: &mut Locks, has_ended: impl Fn(&Key, &Turn) -> bool) {
        self.turns.retain(|key, turn| {
            let is_over = has_ended(key, turn);
            if is_over && turn.reserves {
                locks.unreserve(&key.name);
                self.has_changed_reservations = true;
            }
            self.freed.extend(is_over.then(|| (key.clone(), turn.served)));
            !is_over
        });
    }

    /// A transaction of `shard` has released these locks.
    pub(super) fn unlocked(&mut self, released: &LockSet, shard: ShardId, locks: &mut Locks) {
        self.end_turns(locks, |key, turn| turn.shard == shard && released.has_key(&key.name));
    }

    /// No waiter of `shard` takes its turn at a key.
    pub(super) fn passed(&mut self, passed: &Key, shard: ShardId, locks: &mut Locks) {
        self.end_turns(locks, |key, turn| turn.shard == shard && key == passed);
    }

    /// Ends the overdue turns, whose shards go to the back, and the subscriptions that were not renewed.
    pub(super) fn expire(&mut self, awaited: &mut Awaited, locks: &mut Locks, now: Mono) {
        let is_taken = |key: &Key, turn: &Turn| {
            locks.iter().any(|(id, held)| id.coordinator() == turn.shard && held.has_key(&key.name))
        };
        for (key, turn) in self.turns.iter_mut().filter(|(_, turn)| now >= turn.until) {
            if is_taken(key, turn) {
                turn.until = now + TURN_MAX;
                continue;
            }
            self.slow.insert(key.clone(), now + LIFETIME);
            if let Some(it) = self.by_key.get_mut(key).and_then(|subscribers| subscribers.get_mut(&turn.shard)) {
                (it.place, it.due, it.is_silent) = (u64::MAX, it.due.map(|_| u64::MAX), it.unacknowledged.is_some());
            }
        }
        self.end_turns(locks, |_, turn| now >= turn.until);
        if now < self.sweep_at {
            return;
        }
        self.sweep_at = now + RENEWAL;
        self.slow.retain(|_, until| now < *until);
        self.by_key.retain(|key, subscribers| {
            subscribers.retain(|_, subscriber| now.since(subscriber.asked_at) < LIFETIME);
            if subscribers.is_empty() {
                awaited.remove(key.db(), &key.name);
            }
            !subscribers.is_empty()
        });
    }

    pub(super) fn check_invariants(&self, locks: &Locks) {
        let reserving = self.turns.values().filter(|turn| turn.reserves).count();
        assert_eq!(locks.reservations(), reserving, "a key is reserved only for a turn");
    }
}

impl<R: Clone> Transactions<R> {
    /// The other shards that wait for keys of this one.
    pub fn subscriptions(&mut self) -> &mut Subscriptions {
        &mut self.participant.subscriptions
    }

    /// Wakes the subscribers that come `between` the last local waiter that was served and the next one. Returns whether that one must
    /// wait for a turn to end.
    pub fn wake_subscribers(
        &mut self,
        key: &Key,
        found: Option<Content>,
        between: (u64, Option<u64>),
        proposer: &mut Proposer<R>,
        cx: &Context<'_, R>,
    ) -> bool {
        self.participant.subscriptions.wake(key, found, between, &mut self.mail, proposer, cx)
    }

    /// Gives this shard a turn at its own key, for waiters that have begun a transaction. Those up to `served` get no other until the key
    /// changes.
    pub fn begin_own_turn(&mut self, key: &Key, served: u64, proposer: &mut Proposer<R>, cx: &Context<'_, R>) {
        let (reserves, locks) = (renews_subscriptions(cx.handle()), &mut proposer.overlay.locks);
        self.participant.subscriptions.begin_turn(key, self.mail.shard, reserves, served, locks, cx.now);
    }
}
