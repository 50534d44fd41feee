//! A participant grants locks, votes, and resolves what it has prepared.
//!
//! Invariant: each holder in the lock table has either a grant or a prepare record. A grant may be dropped at any time. A prepared
//! transaction ends only by its coordinator's word, or with the coordinator's shard.

use super::super::{Shard, Step};
use super::RESEND;
use super::lock_queue::Owner;
use super::message::{Body, Granted, Lock, Message, Prepare, Watch};
use crate::worker::state_side::context::Context;
use command::SessionId;
use state::cross_shard::{LockSet, Locks, TransactionId};
use state::{Env, WatchOutcome};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::EngineError;

/// A participant keeps its lease for this long after a vote, so that the next vote needs no log entry.
const AWAKE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Participant {
    grants: BTreeMap<TransactionId, Grant>,
    /// Since when each transaction is known to be prepared.
    prepared: BTreeMap<TransactionId, Mono>,
    inquire_at: Mono,
}

/// Locks in memory.
struct Grant {
    number: u64,
    /// The latest round that asked for them.
    round: u32,
    /// When the first of the granted keys or fields expires.
    due_ms: Option<u64>,
    node: NodeId,
    asked_at: Mono,
    hold: Duration,
}

impl Participant {
    pub fn inherit(&mut self, id: TransactionId, now: Mono) {
        self.prepared.insert(id, now);
    }

    pub fn oldest_prepared(&self) -> Option<(Mono, TransactionId)> {
        self.prepared.iter().map(|(id, since)| (*since, *id)).min()
    }

    pub fn check_invariants(&self, locks: &Locks) {
        for (id, _) in locks.iter() {
            assert_ne!(self.grants.contains_key(id), self.prepared.contains_key(id), "a lock is granted or prepared");
        }
        assert_eq!(
            locks.iter().count(),
            self.grants.len() + self.prepared.len(),
            "every grant and record has its locks"
        );
    }
}

impl<R: Clone> Shard<R> {
    pub(super) fn lock(&mut self, id: TransactionId, round: u32, lock: Lock, cx: &mut Context<'_, R>) -> Step {
        let Participant { grants, prepared, .. } = &self.transactions.participant;
        let (held, queued) = (grants.get(&id), self.transactions.queue.round_of(id));
        if prepared.contains_key(&id) || held.map(|grant| grant.round).or(queued) > Some(round) {
            return Ok(());
        }
        let continues = held.is_some_and(|grant| grant.round == round || lock.extends == Some(grant.number));
        let wanted = lock.needs.locks(lock.is_exclusive);
        let answer = if lock.slots() != self.handle.slots()
            || self.handle.awaits_slots()
            || self.handle.is_restoring()
            || self.is_sealed()?
        {
            Body::Refused(())
        } else if queued == Some(round) {
            Body::Queued(())
        } else if continues && self.overlay.locks.admits(&wanted, Some(id)) {
            return self.grant(id, round, &lock, &wanted, cx);
        } else {
            self.release_grant(id, round);
            if lock.extends.is_some() {
                Body::Lost(())
            } else if self.overlay.locks.admits(&wanted, None) && self.transactions.queue.admits(&wanted) {
                return self.grant(id, round, &lock, &wanted, cx);
            } else {
                let until = cx.now + Duration::from_millis(lock.hold_ms.into());
                self.wait_for_locks(wanted, Owner::Transaction(id, round, Box::new(lock)), until);
                Body::Queued(())
            }
        };
        self.send(id.coordinator(), Message::of_round(id, round, answer));
        Ok(())
    }

    /// Takes locks that are free.
    pub(super) fn acquire(
        &mut self,
        id: TransactionId,
        round: u32,
        lock: &Lock,
        wanted: &LockSet,
        cx: &mut Context<'_, R>,
    ) {
        self.overlay.locks.acquire(id, wanted);
        let (node, hold) = (NodeId(lock.node), Duration::from_millis(lock.hold_ms.into()));
        let new = || Grant { number: cx.rng.next_u64(), round, due_ms: None, node, asked_at: cx.now, hold };
        let grant = self.transactions.participant.grants.entry(id).or_insert_with(new);
        (grant.round, grant.asked_at) = (round, cx.now);
    }

    fn grant(&mut self, id: TransactionId, round: u32, lock: &Lock, wanted: &LockSet, cx: &mut Context<'_, R>) -> Step {
        self.acquire(id, round, lock, wanted, cx);
        let env = self.env(0, 2, cx.wall);
        let (records, mut observed) = self.build(cx.rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.fetch(on, env, &lock.needs, lock.is_exclusive)
        })?;
        let has_failed_watch =
            lock.watch.as_ref().map(|watch| self.apply_watch(watch, env, cx)).transpose()? == Some(false);
        self.drop_empty_builder();
        // A later read must not see an older state than a watch starts from.
        if lock.follows_proposals || lock.watch.as_ref().is_some_and(|watch| !watch.is_check) {
            observed = self.newest_proposal();
        }
        lock.awaited.iter().for_each(|key| self.subscribe(key, id.coordinator(), cx.now));
        let grant = self.transactions.participant.grants.get_mut(&id).expect("it was just acquired");
        grant.due_ms = grant.due_ms.into_iter().chain(records.due_ms).min();
        // A writer is likely to log its votes anyway, so it need not wait.
        let is_unapplied = observed.is_some() && lock.is_exclusive;
        let is_disk_full = self.rationing.is_some();
        let granted =
            Granted { grant: grant.number, records, time_ms: env.now_ms, is_unapplied, is_disk_full, has_failed_watch };
        let message = Message::of_round(id, round, Body::Granted(granted));
        match observed.filter(|_| !lock.is_exclusive) {
            Some(sequence) => self.transactions.owed.push((sequence, id.coordinator(), message)),
            None => self.send(id.coordinator(), message),
        }
        Ok(())
    }

    /// Returns whether the watches are registered, or intact.
    fn apply_watch(&mut self, watch: &Watch, env: Env, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let watcher = watch.watcher.into();
        if watch.is_check {
            let known = self.watches.keys_of(watcher);
            return Ok(self.watches.outcome(watcher, env.now_ms) == WatchOutcome::Clean
                && watch.keys.iter().all(|key| known.contains(key)));
        }
        let (db, keys) = (
            watch.keys.first().map_or(0, |key| key.db()),
            Vec::from_iter(watch.keys.iter().map(|key| key.name.clone())),
        );
        Ok(!self.build(cx.rng, |builder, on| builder.watch(on, Env { db, ..env }, watcher, &keys))?.reply.is_error())
    }

    /// Drops a transaction's locks in memory and its place in the queue, unless a later round has asked for them.
    pub(super) fn release_grant(&mut self, id: TransactionId, round: u32) {
        self.transactions.queue.remove_transaction(id, round);
        let grants = &mut self.transactions.participant.grants;
        if grants.get(&id).is_some_and(|grant| grant.round <= round) {
            grants.remove(&id);
            self.unlock(id);
        }
    }

    fn unlock(&mut self, id: TransactionId) {
        let released = self.overlay.locks.release(id);
        self.transactions.subscriptions.end_turns(|key, _| released.has_key(&key.name));
        self.transactions.queue.is_due = true;
    }

    fn drop_grants_if(&mut self, is_dropped: impl Fn(&Grant) -> bool) {
        let dropped = self.transactions.participant.grants.iter().filter(|(_, grant)| is_dropped(grant));
        Vec::from_iter(dropped.map(|(id, _)| *id)).into_iter().for_each(|id| self.release_grant(id, u32::MAX));
    }

    /// Drops the locks in memory of the coordinators on one node, or on all.
    pub fn drop_grants(&mut self, of: Option<NodeId>) {
        self.drop_grants_if(|grant| of.is_none_or(|node| grant.node == node));
    }

    /// Raises the shard's time to the transaction's. Returns whether all that was granted still holds.
    pub(super) fn confirms(
        &mut self,
        id: TransactionId,
        prepare: &Prepare,
        cx: &Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let Some(grant) = self.transactions.participant.grants.get(&id).filter(|grant| grant.number == prepare.grant)
        else {
            return Ok(false);
        };
        self.handle.time.advance_ms(cx.wall, prepare.time_ms);
        let has_come_due = grant.due_ms.is_some_and(|due_ms| self.time_ms(cx.wall) > due_ms);
        let is_held_back = prepare.changes.is_some() && cx.now < self.transactions.quiet_until;
        Ok(!has_come_due && !is_held_back && !self.is_sealed()?)
    }

    pub(super) fn vote(&mut self, id: TransactionId, prepare: Prepare, cx: &mut Context<'_, R>) -> Step {
        let (to, yes) = (id.coordinator(), Message::new(id, Body::Vote(true)));
        if self.transactions.participant.prepared.contains_key(&id) {
            self.send_when_logged(to, yes, cx);
        } else if !self.confirms(id, &prepare, cx)? {
            self.release_grant(id, u32::MAX);
            self.send(to, Message::new(id, Body::Vote(false)));
        } else if let Some(changes) = prepare.changes {
            self.transactions.participant.grants.remove(&id);
            self.transactions.participant.prepared.insert(id, cx.now);
            self.build(cx.rng, |builder, on| builder.prepare(on, id, changes));
            self.send_when_logged(to, yes, cx);
        } else {
            self.release_grant(id, u32::MAX);
            self.handle.keep_awake(cx.now + AWAKE);
            if self.handle.lease_valid(cx.now) { self.send(to, yes) } else { self.send_when_logged(to, yes, cx) }
        }
        Ok(())
    }

    /// The locks end at once: later requests see the changes in the overlay, and share the outcome of their entry.
    pub(super) fn resolve(&mut self, id: TransactionId, has_committed: bool, cx: &mut Context<'_, R>) -> Step {
        self.release_grant(id, u32::MAX);
        if self.transactions.participant.prepared.remove(&id).is_some() {
            self.unlock(id);
            let env = self.env(0, 2, cx.wall);
            self.build(cx.rng, |builder, on| builder.resolve(on, env, id, has_committed))?;
        }
        if has_committed {
            // Also without a record, which a deposed leader may never have seen.
            self.send_when_logged(id.coordinator(), Message::new(id, Body::Installed(())), cx);
        }
        Ok(())
    }

    /// Asks the coordinators about locks that are held for long.
    pub(super) fn tick_participant(&mut self, now: Mono) {
        self.drop_grants_if(|grant| now.since(grant.asked_at) >= grant.hold);
        let Participant { grants, prepared, inquire_at } = &mut self.transactions.participant;
        if now < *inquire_at {
            return;
        }
        *inquire_at = now + RESEND;
        let granted = grants.iter().map(|(id, grant)| (*id, grant.round, grant.asked_at, false));
        let held = granted.chain(prepared.iter().map(|(id, since)| (*id, 0, *since, true)));
        for (id, round, _, is_prepared) in Vec::from_iter(held.filter(|(_, _, since, _)| now.since(*since) >= RESEND)) {
            // A shard is merged away only without commit records.
            if self.handle.map().is_some_and(|map| map.is_gone(id.coordinator())) {
                self.send(self.handle.id, Message::new(id, Body::Abort(())));
            } else {
                self.send(id.coordinator(), Message::of_round(id, round, Body::Inquire(is_prepared)));
            }
        }
    }
}
