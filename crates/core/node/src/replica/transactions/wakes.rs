//! The coordinator's side of blocking commands over keys of other shards; [`subscriptions`](super::subscriptions) is the owner's.
//!
//! The command waits in its coordinator's wait queue, and runs as a transaction again when an owner reports a change. A `Wake` says how
//! many elements the key has, and whose turn follows, so only the commands that will get one run.
//!
//! Tickets compare across shards: they follow the shards' time, and every envelope carries its sender's latest.

use super::Transactions;
use super::attempt::Shards;
use super::mail::Mail;
use super::message::{Body, Changed, Keys, Message, Woken};
use super::subscriptions::TURN_MAX;
use crate::io::Task;
use crate::replica::proposer::{WaitQueue, has_timed_out};
use crate::replica::{Context, Proposer};
use crate::shared::ShardHandle;
use cluster::Feature;
use command::{Reply, SlotRange, slot_of};
use state::Evaluated;
use state::cross_shard::{Key, TransactionId};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

pub(super) const RENEWAL: Duration = Duration::from_secs(1);
/// A renewal takes one step of the key's leader, so it names no more keys.
const RENEWED_KEYS_MAX: usize = 1_024;

/// Whether all shards take renewals and answer wakes. Otherwise a blocked command runs again at their interval.
pub(super) fn renews_subscriptions(handle: &ShardHandle) -> bool {
    handle.map().is_some_and(|map| map.cluster_version.allows(Feature::SubscriptionRenewals))
}

/// Why a held session's blocking command has left the wait queue.
pub(super) struct Claim {
    pub key: Key,
    /// It counts as taking an element until then.
    until: Mono,
    /// Whether it pops from the first of several keys that has an element, so that it may need none after this one.
    pub ends_at_key: bool,
}

/// Renews one subscription for each key, however many commands wait for it.
#[derive(Default)]
pub(super) struct Renewals {
    due_at: Mono,
    /// This shard's slots at the last tick.
    slots: Option<SlotRange>,
}

impl Renewals {
    pub fn tick<R>(&mut self, own: SlotRange, shards: &Shards, blocked: &mut WaitQueue<R>, mail: &mut Mail, now: Mono) {
        // A key that has come here may have changed on its way.
        if self.slots.replace(own) != Some(own) {
            blocked.touch_all();
        }
        if now < self.due_at {
            return;
        }
        self.due_at = now + RENEWAL;
        let mut by_shard = BTreeMap::<ShardId, Vec<Key>>::new();
        for (db, name) in blocked.keys() {
            let slot = slot_of(name);
            if let Some((shard, _)) =
                shards.iter().find(|(_, slots)| slots.contains(slot)).filter(|_| !own.contains(slot))
            {
                by_shard.entry(*shard).or_default().push(Key::new(db, name));
            }
        }
        for (shard, keys) in by_shard {
            for keys in keys.chunks(RENEWED_KEYS_MAX).map(<[Key]>::to_vec) {
                mail.send(shard, Message::new(TransactionId::default(), Body::Renew(Keys { keys })));
            }
        }
    }
}

impl<R: Clone> Transactions<R> {
    /// Begins a transaction for a task that names a locked or foreign key. A pop that repeats a blocked one waits behind it instead:
    /// that one has found the keys empty, and is woken first if they are not any more.
    pub fn block_or_begin(&mut self, order: u64, task: Task<R>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        let since = task.blocking.as_ref().map(|blocking| blocking.since).filter(|_| renews_subscriptions(cx.handle()));
        let repeated = since.and_then(|since| {
            proposer.blocked.repeated_by(&task).filter(|wait| !has_timed_out(since, wait, cx.now)).cloned()
        });
        let Some(wait) = repeated else { return self.begin(task, None, proposer, cx) };
        let evaluated = Evaluated { wait: Some(Box::new(wait)), ..Evaluated::plain(Reply::NullArray) };
        cx.note_progress(&task);
        proposer.answer_or_block(order, task, evaluated, cx);
    }

    /// A key of another shard has changed. Begins the transactions of the commands whose turn it is, and answers the owner.
    pub(super) fn woken(
        &mut self,
        wake: TransactionId,
        from: ShardId,
        changed: &Changed,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let (key, elements) = (changed.key(), changed.elements);
        let (db, name) = (key.db(), &key.name);
        proposer.blocked.note_type(db, name, changed.known_type());
        self.coordinator.attempts.values_mut().for_each(|attempt| attempt.note_wake(&key, wake));
        self.coordinator.obstacles.refresh(cx.handle(), cx.now);
        let (mut claims, mut after, mut next) = (self.claims_on(&key, cx.now), 0, None);
        while let Some(ticket) = proposer.blocked.next_of(db, name, after, |kind| changed.may_hold(kind)) {
            // All readers of a stream run in one turn, since those that get nothing keep their places.
            let is_later = changed.last_ticket.is_some_and(|last| ticket > last) && (elements.is_some() || after == 0);
            if is_later || elements.is_some_and(|elements| claims >= elements) {
                next = Some(ticket);
                break;
            }
            after = ticket;
            claims += u64::from(self.claim(ticket, &key, elements.is_some(), proposer, cx));
        }
        // A woken pop may take from an earlier key, so the owner asks again if this one keeps an element.
        let next = if claims > 0 && elements.is_some() { Some(0) } else { next };
        let (reads_streams, writes) = proposer.blocked.stream_readers(db, name);
        let oldest = proposer.blocked.next_of(db, name, 0, |_| true);
        let woken = Woken { key: key.clone(), next, oldest, reads_streams, writes };
        self.mail.send(from, Message::new(wake, Body::Woken(woken)));
        // An absent key gives no turn.
        if claims == 0 && !changed.is_absent() {
            self.mail.send(from, Message::new(TransactionId::default(), Body::Pass(key)));
        }
    }

    /// The commands that were woken for a key, and are about to lock it.
    fn claims_on(&self, key: &Key, now: Mono) -> u64 {
        let coordinator = &self.coordinator;
        let claiming = coordinator.sessions.held.values().filter(|session| {
            session.claim.as_ref().is_some_and(|claim| claim.key == *key && now < claim.until)
                && !session.is_parked
                && session.attempt.is_none_or(|id| !coordinator.attempts[&id].has_run())
        });
        claiming.count() as u64
    }

    /// Begins a waiter's transaction. Returns whether it is about to lock the key.
    pub fn claim(
        &mut self,
        ticket: u64,
        key: &Key,
        is_pop: bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> bool {
        let Some(waiting) = proposer.lift_waiter(ticket, cx) else { return false };
        let ends_at_key = is_pop && waiting.has_several_keys();
        let mut task = proposer.blocked.leave(ticket, waiting);
        task.renew(cx.now);
        let is_obstructed = self.coordinator.obstacles.of_request(&task, &proposer.watches).is_some();
        let session = task.request.session;
        self.begin(task, Some(ticket), proposer, cx);
        let held = self.coordinator.sessions.held.get_mut(&session);
        let Some(held) = held.filter(|held| held.ticket == Some(ticket) && !is_obstructed) else { return false };
        held.claim = Some(Claim { key: key.clone(), until: cx.now + TURN_MAX, ends_at_key });
        true
    }
}
