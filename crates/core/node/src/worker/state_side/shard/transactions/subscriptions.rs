//! Blocking commands over keys of other shards. The command waits in its coordinator's wait queue, and runs as a transaction again
//! when one of those shards reports a change.
//!
//! A subscription is made under the key's lock, so no change falls between the read and it. It is not replicated, so the coordinator
//! also tries again after `RECHECK_MS`.

use super::super::Shard;
use super::message::{Body, Message};
use bytes::Bytes;
use state::transaction::{Key, TransactionId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, ShardId};

pub(super) const RECHECK_MS: u64 = 1_000;
const LIFETIME: Duration = Duration::from_millis(3 * RECHECK_MS);

/// For each key, the coordinators to tell of its next change, and when the last of them asked.
pub(super) type Subscriptions = BTreeMap<Key, (BTreeSet<ShardId>, Mono)>;

impl<R: Clone> Shard<R> {
    pub(super) fn subscribe(&mut self, key: &Key, coordinator: ShardId, now: Mono) {
        let subscription = self.transactions.subscriptions.entry(Key::new(key.db(), &key.name));
        let (coordinators, asked_at) = subscription.or_insert_with_key(|key| {
            self.wait_queue.awaited.add(key.db(), &key.name);
            (BTreeSet::new(), now)
        });
        coordinators.insert(coordinator);
        *asked_at = now;
    }

    /// An awaited key was touched.
    pub fn wake_subscribers(&mut self, db: u16, name: &Bytes) {
        let subscriptions = &mut self.transactions.subscriptions;
        if !subscriptions.is_empty()
            && let Some((key, (coordinators, _))) = subscriptions.remove_entry(&Key::new(db, name))
        {
            self.wait_queue.awaited.remove(db, name);
            let message = Message::new(TransactionId::default(), Body::Wake(key));
            coordinators.into_iter().for_each(|to| self.send(to, message.clone()));
        }
    }

    /// A key of another shard has changed.
    pub(super) fn woken(&mut self, key: Key) {
        self.wait_queue.awaited.touch(key.db(), &key.name);
        // A participant unlocks at its vote, before the command is in the wait queue.
        let voting = self.transactions.coordinator.attempts.values_mut().filter_map(|attempt| attempt.vote.as_mut());
        voting.for_each(|vote| vote.woken.push(key.clone()));
    }

    pub(super) fn expire_subscriptions(&mut self, now: Mono) {
        self.transactions.subscriptions.retain(|key, (_, asked_at)| {
            let is_current = now.since(*asked_at) < LIFETIME;
            if !is_current {
                self.wait_queue.awaited.remove(key.db(), &key.name);
            }
            is_current
        });
    }
}
