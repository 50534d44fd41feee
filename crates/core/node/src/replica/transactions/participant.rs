//! A participant grants locks, votes, and resolves what it has prepared.
//!
//! Invariant: each holder in the lock table has either a grant or a prepare record. A grant may be dropped at any time. A prepared
//! transaction ends only by its coordinator's word, or with the coordinator's shard.

use super::RESEND;
use super::expiry::Expiry;
use super::lock_queue::{LockQueue, Owner};
use super::mail::Mail;
use super::message::{Body, Granted, Lock, Message, Prepare, Watch};
use super::obstacles::Obstacle;
use super::subscriptions::Subscriptions;
use crate::replica::{Context, Proposer, Step};
use command::{SessionId, SlotRange};
use state::cross_shard::{Key, LockSet, Locks, TransactionId};
use state::{Env, WatchOutcome};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::EngineError;

/// A transaction that has been prepared for this long is not about to end.
const STUCK: Duration = Duration::from_secs(1);
/// After two prepare records this close together, another is expected.
const PREPARE_GAP_MAX: Duration = Duration::from_millis(20);
/// An installation then waits this long for it, or until the tick after.
const INSTALL_DELAY: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Participant {
    grants: BTreeMap<TransactionId, Grant>,
    /// Since when each transaction is known to be prepared.
    prepared: BTreeMap<TransactionId, Mono>,
    /// The pins of dropped grants, whose records are still to be deleted.
    loose_pins: Vec<TransactionId>,
    /// When the last prepare record was written, and whether it closely followed another.
    last_prepared: (Mono, bool),
    /// The sequence of an entry with an installation, and until when it may stay open.
    delayed_entry: (u64, Mono),
    inquire_at: Mono,
    /// Until then nothing is prepared or decided here.
    quiet_until: Mono,
    /// Until then no grant has a pin.
    unpinned_until: Mono,
    pub queue: LockQueue,
    pub subscriptions: Subscriptions,
}

/// Locks in memory.
struct Grant {
    number: u64,
    /// The latest round that asked for them.
    round: u32,
    expiry: Expiry,
    node: NodeId,
    asked_at: Mono,
    hold: Duration,
    /// The versions of the copies that were staged under it, by their future Meta keys.
    copies: BTreeMap<Vec<u8>, u64>,
    /// The keys to which it has subscribed under an exclusive lock.
    awaited: Vec<Key>,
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
        self.subscriptions.check_invariants(locks);
    }

    /// Votes against all changes for some time, unless a prepared transaction is stuck. Returns whether none is prepared.
    pub fn hold_votes(&mut self, time: Duration, now: Mono) -> bool {
        let oldest = self.oldest_prepared();
        if oldest.is_none_or(|(since, _)| now.since(since) < STUCK) {
            self.quiet_until = (now + time).max(self.quiet_until);
        }
        oldest.is_none()
    }

    /// Like `hold_votes`, and drops the pinned grants. Returns whether no transaction is prepared or pinned.
    pub fn quiesce(&mut self, time: Duration, now: Mono) -> bool {
        let is_resolved = self.hold_votes(time, now);
        self.unpinned_until = self.quiet_until;
        is_resolved && self.loose_pins.is_empty() && self.grants.values().all(|grant| grant.expiry.pin().is_none())
    }

    /// Deletes the pins of dropped grants, before a conflicting record is logged. After `quiesce`, it first drops the pinned grants.
    pub fn unpin<R: Clone>(&mut self, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        if !self.may_pin(cx.now) {
            self.drop_grants_if(&mut proposer.overlay.locks, |grant| grant.expiry.pin().is_some());
        }
        self.loose_pins.drain(..).for_each(|record| proposer.build(cx, |builder, on| builder.unpin(on, record)));
    }

    pub fn is_quiet(&self, now: Mono) -> bool {
        now < self.quiet_until
    }

    fn may_pin(&self, now: Mono) -> bool {
        now >= self.unpinned_until
    }

    pub fn end_quiet(&mut self) {
        (self.quiet_until, self.unpinned_until) = (Mono(0), Mono(0));
    }

    pub fn lock<R: Clone>(
        &mut self,
        id: TransactionId,
        round: u32,
        lock: Lock,
        is_sealed: bool,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let Participant { grants, prepared, .. } = &*self;
        let (held, queued) = (grants.get(&id), self.queue.round_of(id));
        if prepared.contains_key(&id) || held.map(|grant| grant.round).or(queued) > Some(round) {
            return Ok(());
        }
        let wanted = lock.needs.locks(lock.is_exclusive);
        let is_reserved = !lock.ignores_reservations && proposer.overlay.locks.is_reserved(&wanted);
        let continues =
            held.is_some_and(|grant| grant.round == round || (lock.extends == Some(grant.number) && !is_reserved));
        let answer = if lock.slots() != cx.handle().slots()
            || cx.handle().awaits_slots()
            || cx.handle().is_restoring()
            || is_sealed
        {
            Body::Refused(())
        } else if queued == Some(round) {
            self.queue.answer(id, cx.handle(), cx.now)
        } else if continues && proposer.overlay.locks.admits(&wanted, Some(id)) {
            return self.grant(id, round, &lock, &wanted, mail, proposer, cx);
        } else {
            self.release_grant(id, round, &mut proposer.overlay.locks);
            if lock.extends.is_some() {
                Body::Lost(())
            } else if !is_reserved && proposer.overlay.locks.admits(&wanted, None) && self.queue.admits(&wanted) {
                return self.grant(id, round, &lock, &wanted, mail, proposer, cx);
            } else {
                let until = cx.now + Duration::from_millis(lock.hold_ms.into());
                let owner = Owner::Transaction(id, round, Box::new(lock));
                self.queue.wait(wanted, owner, until, &proposer.overlay.locks, cx);
                self.queue.answer(id, cx.handle(), cx.now)
            }
        };
        mail.send(id.coordinator(), Message::of_round(id, round, answer));
        Ok(())
    }

    /// Takes locks that are free.
    pub fn acquire<R>(
        &mut self,
        id: TransactionId,
        round: u32,
        lock: &Lock,
        wanted: &LockSet,
        locks: &mut Locks,
        cx: &mut Context<'_, R>,
    ) {
        locks.acquire(id, wanted);
        let (node, hold) = (NodeId(lock.node), Duration::from_millis(lock.hold_ms.into()));
        let new = || Grant {
            number: cx.rng.next_u64(),
            round,
            expiry: Expiry::default(),
            node,
            asked_at: cx.now,
            hold,
            copies: BTreeMap::new(),
            awaited: Vec::new(),
        };
        let grant = self.grants.entry(id).or_insert_with(new);
        (grant.round, grant.asked_at) = (round, cx.now);
    }

    fn grant<R: Clone>(
        &mut self,
        id: TransactionId,
        round: u32,
        lock: &Lock,
        wanted: &LockSet,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        self.unpin(proposer, cx);
        self.acquire(id, round, lock, wanted, &mut proposer.overlay.locks, cx);
        let env = cx.env();
        let read_env = self.grants[&id].expiry.env_for(&lock.needs, env, proposer, cx)?;
        let (records, mut observed) = proposer.build(cx, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.fetch(on, read_env, &lock.needs, lock.is_exclusive)
        })?;
        let has_failed_watch =
            lock.watch.as_ref().map(|watch| apply_watch(watch, env, proposer, cx)).transpose()? == Some(false);
        proposer.drop_empty_entry();
        // A later read must not see an older state than a watch starts from.
        if lock.follows_proposals || lock.watch.as_ref().is_some_and(|watch| !watch.is_check) {
            observed = proposer.newest_proposal();
        }
        let covers_wakes = (!lock.awaited.is_empty()).then(|| {
            let order = proposer.next_order();
            self.subscriptions.subscribe(lock, id.coordinator(), order, &mut proposer.blocked.awaited, cx.now);
            TransactionId::new(mail.shard, proposer.term, order)
        });
        let may_pin = self.may_pin(cx.now);
        let grant = self.grants.get_mut(&id).expect("it was just acquired");
        grant.expiry.note(lock, records.due_ms);
        if lock.is_exclusive {
            grant.awaited.extend(lock.awaited.iter().map(|key| Key::new(key.db(), &key.name)));
        }
        if may_pin {
            grant.expiry.pin_if_due(id, lock, env.now_ms, proposer, cx);
        }
        // A writer is likely to log its votes anyway, so it need not wait.
        let is_unapplied = observed.is_some() && lock.is_exclusive;
        let is_disk_full = cx.conditions.is_disk_full();
        let granted = Granted {
            grant: grant.number,
            records,
            time_ms: env.now_ms,
            is_unapplied,
            is_disk_full,
            has_failed_watch,
            covers_wakes,
        };
        let message = Message::of_round(id, round, Body::Granted(granted));
        match observed.filter(|_| !lock.is_exclusive) {
            Some(sequence) => mail.send_when_applied(sequence, id.coordinator(), message),
            None => mail.send(id.coordinator(), message),
        }
        Ok(())
    }

    /// The copies of a grant, if it still holds.
    pub fn copies(&mut self, id: TransactionId, number: u64) -> Option<&mut BTreeMap<Vec<u8>, u64>> {
        self.grants.get_mut(&id).filter(|grant| grant.number == number).map(|grant| &mut grant.copies)
    }

    /// Restarts the time for which an exclusive grant is held.
    pub fn prolong<R: Clone>(&mut self, id: TransactionId, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        let may_pin = self.may_pin(cx.now);
        let Some(grant) = self.grants.get_mut(&id) else { return };
        grant.asked_at = cx.now;
        if may_pin && grant.expiry.pin().is_none() && grant.expiry.is_due(cx.time_ms(), grant.hold.as_millis() as u64) {
            grant.expiry.log_pin(id, cx.time_ms(), proposer, cx);
        }
    }

    /// Drops a transaction's locks in memory and its place in the queue, unless a later round has asked for them.
    pub fn release_grant(&mut self, id: TransactionId, round: u32, locks: &mut Locks) {
        self.queue.remove_transaction(id, round);
        if self.grants.get(&id).is_some_and(|grant| grant.round <= round) {
            self.remove_grant(id);
            self.unlock(id, locks);
        }
    }

    fn remove_grant(&mut self, id: TransactionId) {
        self.loose_pins.extend(self.grants.remove(&id).and_then(|grant| grant.expiry.pin()));
    }

    fn unlock(&mut self, id: TransactionId, locks: &mut Locks) {
        let released = locks.release(id);
        self.subscriptions.unlocked(&released, id.coordinator(), locks);
        self.queue.is_due = true;
    }

    fn drop_grants_if(&mut self, locks: &mut Locks, is_dropped: impl Fn(&Grant) -> bool) {
        let dropped = self.grants.iter().filter(|(_, grant)| is_dropped(grant));
        Vec::from_iter(dropped.map(|(id, _)| *id)).into_iter().for_each(|id| self.release_grant(id, u32::MAX, locks));
    }

    /// Drops the locks in memory of the coordinators on one node, or on all.
    pub fn drop_grants(&mut self, of: Option<NodeId>, locks: &mut Locks) {
        self.drop_grants_if(locks, |grant| of.is_none_or(|node| grant.node == node));
    }

    /// Raises the shard's time to the transaction's. Returns whether all that was granted still holds.
    pub fn confirms<R>(&self, id: TransactionId, prepare: &Prepare, is_sealed: bool, cx: &Context<'_, R>) -> bool {
        let Some(grant) = self.grants.get(&id).filter(|grant| grant.number == prepare.grant) else {
            return false;
        };
        cx.handle().time.advance_ms(cx.wall, prepare.time_ms);
        let is_held_back = prepare.changes.is_some() && self.is_quiet(cx.now);
        !grant.expiry.has_lapsed(cx.time_ms()) && !is_held_back && !is_sealed
    }

    pub fn vote<R: Clone>(
        &mut self,
        id: TransactionId,
        prepare: Prepare,
        is_sealed: bool,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let (to, yes) = (id.coordinator(), Message::new(id, Body::Vote(true)));
        let grant = self.grants.get(&id).filter(|grant| grant.number == prepare.grant);
        if let Some((grant, oldest)) = grant.zip(prepare.oldest_waiter) {
            self.subscriptions.move_to(oldest, &grant.awaited, to, &mut proposer.blocked.awaited);
        }
        if self.prepared.contains_key(&id) {
            mail.send_when_logged(to, yes, proposer, cx);
        } else if !self.confirms(id, &prepare, is_sealed, cx) {
            self.release_grant(id, u32::MAX, &mut proposer.overlay.locks);
            mail.send(to, Message::new(id, Body::Vote(false)));
        } else if let Some(changes) = prepare.changes {
            self.remove_grant(id);
            self.unpin(proposer, cx);
            self.prepared.insert(id, cx.now);
            self.last_prepared = (cx.now, cx.now.since(self.last_prepared.0) < PREPARE_GAP_MAX);
            proposer.build(cx, |builder, on| builder.prepare(on, id, changes));
            mail.send_when_logged(to, yes, proposer, cx);
        } else {
            self.release_grant(id, u32::MAX, &mut proposer.overlay.locks);
            cx.handle().keep_lease(cx.now);
            if cx.handle().lease_valid(cx.now) {
                mail.send(to, yes)
            } else {
                mail.send_when_logged(to, yes, proposer, cx)
            }
        }
    }

    /// The locks end at once: later requests see the changes in the overlay, and share the outcome of their entry.
    pub fn resolve<R: Clone>(
        &mut self,
        id: TransactionId,
        has_committed: bool,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        self.release_grant(id, u32::MAX, &mut proposer.overlay.locks);
        if self.prepared.remove(&id).is_some() {
            self.unlock(id, &mut proposer.overlay.locks);
            let env = cx.env();
            proposer.build(cx, |builder, on| builder.resolve(on, env, id, has_committed))?;
            // Client-side caches are invalidated when the installation is applied.
            let may_wait = self.last_prepared.1 && !cx.handle().is_tracked();
            if may_wait && self.delayed_entry.0 != proposer.next_sequence() {
                self.delayed_entry = (proposer.next_sequence(), cx.now + INSTALL_DELAY);
            }
        }
        if has_committed {
            // Also without a record, which a deposed leader may never have seen.
            mail.send_when_logged(id.coordinator(), Message::new(id, Body::Installed(())), proposer, cx);
        }
        Ok(())
    }

    /// Whether the entry with this sequence has an installation that should share it with the next prepare record.
    pub fn delays_entry(&self, sequence: u64, now: Mono) -> bool {
        self.delayed_entry.0 == sequence && now < self.delayed_entry.1 && !self.is_quiet(now)
    }

    /// Drops the grants that were left behind, finds the stuck transactions, and asks the coordinators about locks that are held for long.
    pub fn tick<R>(&mut self, mail: &mut Mail, locks: &mut Locks, cx: &Context<'_, R>) {
        let now = cx.now;
        self.drop_grants_if(locks, |grant| now.since(grant.asked_at) >= grant.hold);
        let is_idle = self.grants.is_empty() && self.prepared.is_empty();
        let leaderless = if is_idle { Vec::new() } else { cx.handle().siblings.leaderless() };
        let is_orphan = |id: &TransactionId| leaderless.iter().any(|(shard, ..)| *shard == id.coordinator());
        // Nobody would answer an inquiry about a grant that a late message has brought.
        let is_left = |(id, grant): &(&TransactionId, &Grant)| is_orphan(id) && now.since(grant.asked_at) >= RESEND;
        for id in Vec::from_iter(self.grants.iter().filter(is_left).map(|(id, _)| *id)) {
            self.release_grant(id, u32::MAX, locks);
        }
        let stuck = self.prepared.iter().filter(|(id, since)| now.since(**since) >= STUCK || is_orphan(id));
        let stuck =
            stuck.map(|(id, since)| Obstacle::stuck(cx.handle().id, SlotRange::ALL, *id, locks.of(*id), *since));
        self.queue.set_stuck(stuck.collect(), mail, cx.handle(), now);
        let Participant { grants, prepared, inquire_at, .. } = self;
        if now < *inquire_at {
            return;
        }
        *inquire_at = now + RESEND;
        let granted = grants.iter().map(|(id, grant)| (*id, grant.round, grant.asked_at, false));
        let held = granted.chain(prepared.iter().map(|(id, since)| (*id, 0, *since, true)));
        for (id, round, _, is_prepared) in Vec::from_iter(held.filter(|(_, _, since, _)| now.since(*since) >= RESEND)) {
            // A shard is merged away only without commit records.
            if cx.handle().map().is_some_and(|map| map.is_gone(id.coordinator())) {
                mail.send(mail.shard, Message::new(id, Body::Abort(())));
            } else {
                mail.send(id.coordinator(), Message::of_round(id, round, Body::Inquire(is_prepared)));
            }
        }
    }
}

/// Returns whether the watches are registered, or intact.
fn apply_watch<R: Clone>(
    watch: &Watch,
    env: Env,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<bool, EngineError> {
    let watcher = watch.watcher.into();
    if watch.is_check {
        let known = proposer.watches.keys_of(watcher);
        return Ok(proposer.watches.outcome(watcher, env.now_ms) == WatchOutcome::Clean
            && watch.keys.iter().all(|key| known.contains(key)));
    }
    let (db, keys) =
        (watch.keys.first().map_or(0, |key| key.db()), Vec::from_iter(watch.keys.iter().map(|key| key.name.clone())));
    Ok(!proposer.build(cx, |builder, on| builder.watch(on, Env { db, ..env }, watcher, &keys))?.reply.is_error())
}
