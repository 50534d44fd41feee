//! A coordinator asks the other shards of a complete run for their votes, at the least cost that its outcome allows.
//!
//! | outcome of the run | the other shards |
//! |---|---|
//! | Every request blocks | Unlock without a vote |
//! | Nothing to log | Confirm their locks under their leases |
//! | Changes at other shards only | Those shards prepare. The others then confirm as above. |
//! | Anything else | Prepare, also if they were only read |
//!
//! Lease reads ignore locks in memory. A write that follows the transaction could otherwise be acknowledged while they still miss the
//! transaction's own writes.
//!
//! Invariant: a shard unlocks only once all changes of the transaction are applied, or behind prepare records.

use super::attempt::{Attempt, Part, Sends};
use super::coordinator::{Coordinator, TOO_LARGE};
use super::mail::Mail;
use super::message::{Body, Message, NO_WAITER, Prepare};
use crate::io::Task;
use crate::replica::proposer::{WaitQueue, has_timed_out};
use crate::replica::{Context, Proposer};
use bytes::Bytes;
use prost::Message as _;
use state::Evaluated;
use state::cross_shard::{Finished, TRANSACTION_BYTES_MAX, TransactionId};
use std::collections::BTreeSet;
use stdx::{Mono, ShardId};

/// The state of an attempt that has run, and collects votes.
pub(super) struct Vote {
    pub finished: Finished,
    pub is_logged: bool,
    /// The shards that were asked to log a prepare record.
    pub prepared: BTreeSet<ShardId>,
    /// The first slots of the shards that are asked to confirm their locks once those records are applied.
    pub readers: Vec<u16>,
}

impl Part {
    /// Whether its records depend on proposals that are not applied yet.
    fn is_unapplied(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.is_unapplied)
    }

    fn ask_vote(&mut self, id: TransactionId, time_ms: u64, changes: Option<Bytes>) -> (ShardId, Message) {
        let grant = self.grant.as_ref().expect("a run has all its grants").grant;
        let prepare = Prepare { grant, time_ms, changes, oldest_waiter: self.oldest_waiter };
        let message = Message::new(id, Body::Prepare(prepare));
        (self.shard, self.unanswered.insert(message).clone())
    }
}

impl Attempt {
    fn own_part(&self) -> &Part {
        self.part_of(self.id.coordinator()).expect("the coordinator takes part")
    }

    /// Notes for each shard which commands go on waiting for its keys, once those of this attempt are answered.
    fn note_waiters<R>(&mut self, blocked: &WaitQueue<R>) {
        for key in &self.batch.template.awaited {
            let oldest = blocked.next_of(key.db(), &key.name, 0, |_| true).unwrap_or(NO_WAITER);
            if let Some(part) = self.parts.values_mut().find(|part| key.is_in(part.slots)) {
                part.oldest_waiter = Some(part.oldest_waiter.map_or(oldest, |other| other.min(oldest)));
            }
        }
    }

    /// Asks for the first votes.
    fn begin_vote(&mut self, finished: Finished, now: Mono) -> Sends {
        let Finished { changes, evaluated, notices, .. } = &finished;
        let is_unproven = evaluated.iter().any(|evaluated| evaluated.unproven);
        let is_logged = !changes.is_empty()
            || is_unproven
            || evaluated.iter().any(|evaluated| evaluated.effects)
            || self.parts.values().any(Part::is_unapplied);
        let own = self.own_part();
        // The coordinator has no prepare record, and publishes only with its decision.
        let is_logged_here = changes.contains_key(&own.slots.start) || own.is_unapplied() || !notices.is_empty();
        let all_prepare = is_logged_here || is_unproven;
        let (id, time_ms, mut sends) = (self.id, self.time_ms(), Sends::new());
        let mut vote = Vote { finished, is_logged, prepared: BTreeSet::new(), readers: Vec::new() };
        for (at, part) in self.parts.iter_mut().filter(|(_, part)| part.shard != id.coordinator()) {
            let changes = vote.finished.changes.remove(at);
            if is_logged && (changes.is_some() || part.is_unapplied() || all_prepare) {
                vote.prepared.insert(part.shard);
                sends.push(part.ask_vote(id, time_ms, Some(changes.unwrap_or_default().encode_to_vec().into())));
            } else {
                vote.readers.push(*at);
            }
        }
        (self.vote, self.asked_at) = (Some(vote), now);
        sends
    }

    /// Asks the shards without a prepare record to confirm their locks, if all others have voted.
    fn ask_readers(&mut self, now: Mono) -> Sends {
        if !self.has_all_answers() {
            return Sends::new();
        }
        let (id, time_ms) = (self.id, self.time_ms());
        let readers = std::mem::take(&mut self.vote.as_mut().expect("the attempt collects votes").readers);
        self.asked_at = now;
        let parts = self.parts.iter_mut().filter(|(at, _)| readers.contains(at));
        parts.map(|(_, part)| part.ask_vote(id, time_ms, None)).collect()
    }

    /// Unlocks the other shards. Their subscriptions report every later change, and a wait that times out is evaluated again.
    fn skip_votes(&mut self, finished: Finished) -> Sends {
        let own = self.own_part().slots.start;
        self.vote = Some(Vote { finished, is_logged: false, prepared: BTreeSet::new(), readers: Vec::new() });
        self.release(|at| at != own)
    }
}

/// Whether a request enters the wait queue with nothing that depends on what it has read.
fn only_blocks<R>(task: &Task<R>, evaluated: &Evaluated, now: Mono) -> bool {
    let wait = evaluated.wait.as_ref().filter(|wait| wait.again.is_none() && !evaluated.effects);
    wait.zip(task.blocking.as_ref()).is_some_and(|(wait, blocking)| !has_timed_out(blocking.since, wait, now))
}

impl<R: Clone> Coordinator<R> {
    /// Asks the other shards of an attempt that has run for their votes. Returns `false` if the attempt was refused instead.
    pub fn ask_votes(
        &mut self,
        id: TransactionId,
        mut finished: Finished,
        mail: &mut Mail,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> bool {
        if finished.changes.values().map(|changes| changes.encoded_len()).sum::<usize>() > TRANSACTION_BYTES_MAX {
            self.refuse_attempt(id, TOO_LARGE, mail, proposer, cx);
            return false;
        }
        let attempt = self.attempts.get_mut(&id).expect("it has just run");
        if let [(writer, _)] = attempt.batch.members[..] {
            finished.changes.values_mut().for_each(|changes| changes.set_writer(writer));
        }
        if finished.evaluated.iter().all(|evaluated| evaluated.wait.is_none()) {
            attempt.note_waiters(&proposer.blocked);
        }
        let all_block = finished.changes.is_empty()
            && (self.sessions.of_batch(&attempt.batch.members).zip(&finished.evaluated))
                .all(|(task, evaluated)| only_blocks(task, evaluated, cx.now));
        mail.send_all(if all_block { attempt.skip_votes(finished) } else { attempt.begin_vote(finished, cx.now) });
        true
    }

    /// Counts a vote. Once the outcome is known, returns what this shard must confirm of its own locks.
    pub fn voted(
        &mut self,
        id: TransactionId,
        from: ShardId,
        is_yes: bool,
        mail: &mut Mail,
        now: Mono,
    ) -> Option<Prepare> {
        let attempt = self.attempts.get_mut(&id)?;
        let is_logged = attempt.vote.as_ref().expect("only `Prepare` leads to a vote").is_logged;
        attempt.parts.values_mut().filter(|part| part.shard == from).for_each(|part| part.unanswered = None);
        if is_yes {
            mail.send_all(attempt.ask_readers(now));
        }
        if is_yes && !attempt.has_all_answers() {
            return None;
        }
        let grant = attempt.own_part().grant.as_ref().expect("a run has all its grants").grant;
        Some(Prepare { grant, time_ms: attempt.time_ms(), changes: is_logged.then(Bytes::new), oldest_waiter: None })
    }
}
