//! Those that wait for locks of a shard. None holds a lock there, and none overtakes an earlier one that it conflicts with.

use super::super::Shard;
use super::message::{Body, Lock, Message};
use crate::worker::state_side::context::Context;
use bytes::Bytes;
use command::SessionId;
use state::cross_shard::{LockSet, TransactionId};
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
    /// Such a request is back in the queue of tasks. It keeps its turn until it is evaluated.
    Resumed(SessionId),
    Backfill,
}

struct Waiter {
    wanted: LockSet,
    owner: Owner,
    until: Mono,
}

#[derive(Default)]
pub(super) struct LockQueue {
    waiters: Vec<Waiter>,
    /// Whether a waiter may be able to go on.
    pub is_due: bool,
}

impl LockQueue {
    /// Whether no waiter conflicts with `wanted`.
    pub fn admits(&self, wanted: &LockSet) -> bool {
        self.waiters.iter().all(|waiter| !waiter.wanted.conflicts_with(wanted))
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
        self.remove(|waiter| matches!(waiter.owner, Owner::Session(own) | Owner::Resumed(own) if own == session));
    }

    /// A coordinator repeats a request that has timed out here. A resumed request may have been refused without an evaluation.
    pub fn tick(&mut self, now: Mono) {
        self.remove(|waiter| now >= waiter.until || matches!(waiter.owner, Owner::Resumed(_)));
    }
}

impl<R: Clone> Shard<R> {
    pub(super) fn wait_for_locks(&mut self, wanted: LockSet, owner: Owner, until: Mono) {
        self.handle.transactions.count(|counts| counts.lock_waits += 1);
        self.transactions.queue.waiters.push(Waiter { wanted, owner, until });
    }

    /// Lets the waiters go on whose locks are free. Returns whether it has looked.
    pub(super) fn serve_lock_queue(&mut self, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let queue = &mut self.transactions.queue;
        if std::mem::take(&mut self.overlay.locks.has_stopped_backfill)
            && queue.waiters.iter().all(|waiter| !matches!(waiter.owner, Owner::Backfill))
        {
            queue.waiters.push(Waiter {
                wanted: LockSet::whole(true),
                owner: Owner::Backfill,
                until: cx.now + BACKFILL_WAIT,
            });
            queue.is_due = true;
        }
        if !std::mem::take(&mut queue.is_due) {
            return Ok(false);
        }
        let mut resumed = Vec::new();
        for mut waiter in std::mem::take(&mut queue.waiters) {
            let is_free = self.overlay.locks.admits(&waiter.wanted, None);
            match waiter.owner {
                // It takes no lock, so it delays no earlier waiter.
                Owner::Session(session) if is_free => {
                    waiter.owner = Owner::Resumed(session);
                    resumed.push(session);
                }
                Owner::Backfill if is_free => {
                    self.sweep_data(cx)?;
                    continue;
                }
                Owner::Transaction(id, round, lock) if is_free && self.transactions.queue.admits(&waiter.wanted) => {
                    self.acquire(id, round, &lock, &waiter.wanted, cx);
                    self.send(self.handle.id, Message::of_round(id, round, Body::Lock(*lock)));
                    continue;
                }
                _ => {}
            }
            self.transactions.queue.waiters.push(waiter);
        }
        resumed.into_iter().rev().for_each(|session| self.resume_session(session));
        Ok(true)
    }

    /// A locked key for each of the first requests that wait here.
    pub(super) fn contended_keys(&self) -> Vec<&Bytes> {
        let is_locked = |key: &&Bytes| self.overlay.locks.iter().any(|(_, held)| held.has_key(key));
        let of_transactions =
            self.transactions.queue.waiters.iter().take(REPORTED_MAX).filter_map(|waiter| match &waiter.owner {
                Owner::Transaction(_, _, lock) => lock.needs.keys.iter().map(|key| &key.name).find(is_locked),
                _ => None,
            });
        let waiting = self.transactions.sessions.waiting().take(REPORTED_MAX);
        let of_requests = waiting
            .filter_map(|task| task.request.work.commands().iter().flat_map(|command| command.keys()).find(is_locked));
        of_transactions.chain(of_requests).collect()
    }
}
