//! The requests and transactions that wait for locks of a shard. None holds a lock there, and none overtakes an earlier one that it conflicts with,
//! unless that one waits for a stuck transaction, or for a blocked command's turn.

use super::mail::Mail;
use super::message::{Body, Lock, Message, Stuck};
use super::obstacles::{Obstacle, are_named};
use super::participant::Participant;
use super::subscriptions::TURN_MAX;
use crate::io::Task;
use crate::replica::{Context, Proposer, Step};
use crate::shared::ShardHandle;
use bytes::Bytes;
use command::SessionId;
use state::cross_shard::{LockSet, Locks, TransactionId};
use std::time::Duration;
use stdx::Mono;
use storage::EngineError;

/// How long the privacy backfill holds up later transactions before it lets them pass.
const BACKFILL_WAIT: Duration = Duration::from_millis(200);
/// The waiters whose keys are reported.
const REPORTED_MAX: usize = 64;

pub(super) enum Owner {
    /// An attempt, with the round and content of its request.
    Transaction(TransactionId, u32, Box<Lock>),
    /// A request that needs only this shard.
    Session(SessionId),
    /// Such a request is back in the queue of tasks. The request keeps its turn until it is evaluated.
    Resumed(SessionId),
    Backfill,
}

struct Waiter {
    wanted: LockSet,
    owner: Owner,
    until: Mono,
    /// A stuck transaction holds one of its locks.
    is_stuck: bool,
    /// One of its keys is reserved for a blocked command.
    is_deferred: bool,
    /// From then on it ignores reservations, or turns at several of its keys could starve it.
    defers_until: Mono,
}

impl Waiter {
    fn must_defer(&self, locks: &Locks, now: Mono) -> bool {
        let is_exempt = matches!(&self.owner, Owner::Transaction(_, _, lock) if lock.ignores_reservations);
        !is_exempt && now < self.defers_until && locks.is_reserved(&self.wanted)
    }

    fn is_of(&self, session: SessionId) -> bool {
        matches!(self.owner, Owner::Session(own) | Owner::Resumed(own) if own == session)
    }
}

#[derive(Default)]
pub(super) struct LockQueue {
    waiters: Vec<Waiter>,
    /// The prepared transactions that are not about to end.
    stuck: Vec<Obstacle>,
    /// Whether a waiter may be able to go on.
    pub is_due: bool,
}

impl LockQueue {
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Whether no waiter keeps `wanted` back.
    pub fn admits(&self, wanted: &LockSet) -> bool {
        let keeps_back = |waiter: &Waiter| !waiter.is_stuck && !waiter.is_deferred;
        !self.waiters.iter().any(|waiter| keeps_back(waiter) && waiter.wanted.conflicts_with(wanted))
    }

    /// The answer to a transaction that waits here.
    pub fn answer(&self, id: TransactionId, handle: &ShardHandle, now: Mono) -> Body {
        let is_its = |waiter: &&Waiter| matches!(waiter.owner, Owner::Transaction(own, ..) if own == id);
        let waiter = self.waiters.iter().rfind(is_its).expect("it is queued");
        if waiter.is_stuck && are_named(handle) {
            Body::Stuck(Stuck { holders: self.stuck.iter().filter_map(|stuck| stuck.holder(now)).collect() })
        } else if waiter.is_deferred {
            Body::Deferred(())
        } else {
            Body::Queued(())
        }
    }

    /// Adopts the present list of stuck transactions, and tells the coordinators whose attempts have begun to wait for one.
    pub fn set_stuck(&mut self, stuck: Vec<Obstacle>, mail: &mut Mail, handle: &ShardHandle, now: Mono) {
        self.stuck = stuck;
        for at in 0..self.waiters.len() {
            let is_stuck = self.stuck.iter().any(|stuck| stuck.blocks(&self.waiters[at].wanted));
            if std::mem::replace(&mut self.waiters[at].is_stuck, is_stuck) || !is_stuck {
                continue;
            }
            self.is_due = true;
            if let Owner::Transaction(id, round, _) = self.waiters[at].owner {
                mail.send(id.coordinator(), Message::of_round(id, round, self.answer(id, handle, now)));
            }
        }
    }

    /// Removes the requests that wait for a stuck transaction, if `gives_up` says so.
    pub fn give_up_stuck(&mut self, mut gives_up: impl FnMut(SessionId, &Obstacle) -> bool) {
        self.waiters.retain(|waiter| match (&waiter.owner, self.stuck.iter().find(|it| it.blocks(&waiter.wanted))) {
            (Owner::Session(session), Some(obstacle)) => !gives_up(*session, obstacle),
            _ => true,
        });
    }

    pub fn round_of(&self, id: TransactionId) -> Option<u32> {
        self.waiters.iter().find_map(|waiter| match waiter.owner {
            Owner::Transaction(own, round, _) if own == id => Some(round),
            _ => None,
        })
    }

    fn remove(&mut self, is_removed: impl Fn(&Waiter) -> bool) {
        self.is_due |= self.waiters.extract_if(.., |waiter| is_removed(waiter)).count() > 0;
    }

    pub fn remove_transaction(&mut self, id: TransactionId, up_to_round: u32) {
        self.remove(
            |waiter| matches!(waiter.owner, Owner::Transaction(own, round, _) if own == id && round <= up_to_round),
        );
    }

    pub fn remove_session(&mut self, session: SessionId) {
        self.remove(|waiter| waiter.is_of(session));
    }

    /// Whether a session has waited so long that it ignores reservations.
    pub fn is_overdue(&self, session: SessionId, now: Mono) -> bool {
        self.waiters.iter().any(|waiter| waiter.is_of(session) && now >= waiter.defers_until)
    }

    /// A coordinator repeats a request that has timed out here. A resumed request may have been refused without an evaluation.
    pub fn tick(&mut self, now: Mono) {
        self.remove(|waiter| now >= waiter.until || matches!(waiter.owner, Owner::Resumed(_)));
        self.is_due |= self.waiters.iter().any(|waiter| waiter.is_deferred && now >= waiter.defers_until);
    }

    pub fn wait<R>(&mut self, wanted: LockSet, owner: Owner, until: Mono, locks: &Locks, cx: &Context<'_, R>) {
        cx.handle().transactions.count(|counts| counts.lock_waits += 1);
        self.push(wanted, owner, until, locks, cx.now);
    }

    fn push(&mut self, wanted: LockSet, owner: Owner, until: Mono, locks: &Locks, now: Mono) {
        let is_stuck = self.stuck.iter().any(|stuck| stuck.blocks(&wanted));
        let waiter = Waiter { wanted, owner, until, is_stuck, is_deferred: false, defers_until: now + TURN_MAX };
        self.waiters.push(Waiter { is_deferred: waiter.must_defer(locks, now), ..waiter });
    }

    /// A locked key for each of the first transactions that wait here, and of the first `requests`.
    pub fn contended_keys<'a, R: 'a>(
        &'a self,
        requests: impl Iterator<Item = &'a Task<R>>,
        locks: &Locks,
    ) -> Vec<&'a Bytes> {
        let is_locked = |key: &&Bytes| locks.iter().any(|(_, held)| held.has_key(key));
        let of_transactions = self.waiters.iter().take(REPORTED_MAX).filter_map(|waiter| match &waiter.owner {
            Owner::Transaction(_, _, lock) => lock.needs.keys.iter().map(|key| &key.name).find(is_locked),
            _ => None,
        });
        let of_requests = requests
            .take(REPORTED_MAX)
            .filter_map(|task| task.request.work.commands().iter().flat_map(|command| command.keys()).find(is_locked));
        of_transactions.chain(of_requests).collect()
    }
}

impl Participant {
    /// Lets the waiters go on whose locks are free. Returns the sessions to resume, or `None` if nothing has changed.
    pub fn serve_lock_queue<R: Clone>(
        &mut self,
        mut sweep: impl FnMut(&mut Proposer<R>, &mut Context<'_, R>) -> Step,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Vec<SessionId>>, EngineError> {
        let queue = &mut self.queue;
        queue.is_due |= std::mem::take(&mut self.subscriptions.has_changed_reservations);
        if std::mem::take(&mut proposer.overlay.locks.has_stopped_backfill)
            && queue.waiters.iter().all(|waiter| !matches!(waiter.owner, Owner::Backfill))
        {
            queue.push(LockSet::whole(true), Owner::Backfill, cx.now + BACKFILL_WAIT, &proposer.overlay.locks, cx.now);
            queue.is_due = true;
        }
        if !std::mem::take(&mut queue.is_due) {
            return Ok(None);
        }
        let mut resumed = Vec::new();
        for mut waiter in std::mem::take(&mut queue.waiters) {
            let is_deferred = waiter.must_defer(&proposer.overlay.locks, cx.now);
            let was_deferred = std::mem::replace(&mut waiter.is_deferred, is_deferred);
            let is_free = !is_deferred && proposer.overlay.locks.admits(&waiter.wanted, None);
            match waiter.owner {
                // A session takes no lock, so it delays no earlier waiter.
                Owner::Session(session) if is_free => {
                    waiter.owner = Owner::Resumed(session);
                    resumed.push(session);
                }
                Owner::Backfill if is_free => {
                    sweep(proposer, cx)?;
                    continue;
                }
                Owner::Transaction(id, round, lock) if is_free && self.queue.admits(&waiter.wanted) => {
                    self.acquire(id, round, &lock, &waiter.wanted, &mut proposer.overlay.locks, cx);
                    mail.send(mail.shard, Message::of_round(id, round, Body::Lock(*lock)));
                    continue;
                }
                Owner::Transaction(id, round, _) if is_deferred && !was_deferred => {
                    mail.send(id.coordinator(), Message::of_round(id, round, Body::Deferred(())));
                }
                _ => {}
            }
            self.queue.waiters.push(waiter);
        }
        Ok(Some(resumed))
    }
}
