//! The locks of one attempt, which asks all shards at once. If it must wait at one, it gives up those with higher slots until then.
//!
//! Invariants:
//! - `fetched` has the records of exactly the parts with a grant.
//! - While it waits at `gate`, it asks no other shard, and has no suspended run.

use super::RESEND;
use super::message::{Body, Granted, Lock, Message, Watch, Watcher};
use super::transfer::Copying;
use super::votes::Vote;
use crate::memory::Reservation;
use command::{SessionId, SlotRange};
use state::cross_shard::{Evaluation, Fetched, Key, LockSet, Needs, TRANSACTION_BYTES_MAX, TransactionId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// Messages to send.
pub(super) type Sends = Vec<(ShardId, Message)>;
/// A namespace's shards.
pub(super) type Shards = Arc<[(ShardId, SlotRange)]>;

/// Repeats are at most this far apart.
const RESEND_MAX: Duration = Duration::from_millis(1_600);

/// An attempt that was deferred so often takes reserved keys, or a stream of jobs could starve it.
const DEFERRALS_MAX: u32 = 8;

/// What an attempt is to do.
pub(super) struct Batch {
    /// The sessions, each with the number of its requests that take part.
    pub members: Vec<(SessionId, usize)>,
    /// The keys that are known to be needed.
    pub needs: Needs,
    /// What all its `Lock` messages have in common. `watch` and `awaited` have the keys of all shards.
    pub template: Lock,
    pub is_long: bool,
    /// Whether it was begun for pipelines of brief commands.
    pub is_of_pipelines: bool,
    pub seed: u64,
}

impl Batch {
    /// Whether it has several requests, and takes exclusive locks.
    pub fn is_shared_write(&self) -> bool {
        self.template.is_exclusive && !matches!(self.members[..], [(_, 1)])
    }
}

/// One shard's part in an attempt.
pub(super) struct Part {
    pub shard: ShardId,
    pub slots: SlotRange,
    round: u32,
    /// The message that it has not answered yet.
    pub unanswered: Option<Message>,
    /// Whether that message waits in the shard's lock queue.
    is_queued: bool,
    /// Without its records.
    pub grant: Option<Granted>,
    /// As in `Prepare`.
    pub oldest_waiter: Option<u64>,
}

/// The times of a run that is suspended again and again. For deadlines it counts as one long script.
pub(super) struct Suspension {
    pub began: Mono,
    pub announced_at: Mono,
}

pub(super) struct Attempt {
    pub id: TransactionId,
    pub began: Mono,
    pub batch: Batch,
    /// The locks of `batch.needs`.
    pub locks: LockSet,
    shards: Shards,
    /// By first slot.
    pub parts: BTreeMap<u16, Part>,
    gate: Option<u16>,
    /// Whether it waits at `gate` for a blocked command's turn, without any lock.
    pub is_deferred: bool,
    deferrals: u32,
    /// The shards without a leader, which are not searched for a script.
    pub leaderless: Vec<ShardId>,
    /// The last search that has left out such a shard.
    skipped: Option<(ShardId, Needs)>,
    rounds: u32,
    pub fetched: Fetched,
    pub evaluation: Evaluation,
    /// Of the latest run.
    pub suspension: Option<Suspension>,
    /// How many of the keys in `batch.needs` its requests declare, and whether they declare all shards.
    declared: (usize, bool),
    pub memory: Reservation,
    /// The same in consecutive runs, because a script may derive keys from it.
    time_ms: Option<u64>,
    pub copying: Option<Copying>,
    pub vote: Option<Vote>,
    /// Awaited keys that may have changed since their grant, each with its latest wake.
    pub woken: BTreeMap<Key, TransactionId>,
    /// When it last asked for something, and how long it waits before it asks again.
    pub asked_at: Mono,
    resend_after: Duration,
}

impl Attempt {
    pub fn begin(
        id: TransactionId,
        mut batch: Batch,
        shards: Shards,
        memory: Reservation,
        now: Mono,
    ) -> (Attempt, Sends) {
        let declared = std::mem::take(&mut batch.needs);
        let (locks, parts, fetched) = Default::default();
        let mut attempt = Attempt {
            id,
            began: now,
            batch,
            locks,
            shards,
            parts,
            gate: None,
            is_deferred: false,
            deferrals: 0,
            leaderless: Vec::new(),
            skipped: None,
            rounds: 0,
            fetched,
            evaluation: Evaluation::default(),
            suspension: None,
            declared: (declared.keys.len(), declared.is_whole),
            memory,
            time_ms: None,
            copying: None,
            vote: None,
            woken: BTreeMap::new(),
            asked_at: now,
            resend_after: RESEND,
        };
        let sends = attempt.ask(&declared, now);
        (attempt, sends)
    }

    /// Asks for `more`, and for the known keys of the shards without a grant.
    pub fn ask(&mut self, more: &Needs, now: Mono) -> Sends {
        self.batch.needs.keep_locks(more);
        self.locks.extend(&more.locks(self.batch.template.is_exclusive));
        self.asked_at = now;
        let shards = self.shards.clone();
        shards.iter().filter_map(|(shard, slots)| self.ask_shard(*shard, *slots, more)).collect()
    }

    fn ask_shard(&mut self, shard: ShardId, slots: SlotRange, more: &Needs) -> Option<(ShardId, Message)> {
        let (part, is_own) = (self.parts.get(&slots.start), shard == self.id.coordinator());
        if part.is_some_and(|part| part.unanswered.is_some()) || self.gate.is_some_and(|gate| gate != slots.start) {
            return None;
        }
        let extends = part.and_then(|part| Some(part.grant.as_ref()?.grant));
        let mut needs = more.within(slots, if extends.is_some() { more } else { &self.batch.needs });
        if needs.is_empty() && (extends.is_some() || !(is_own || self.gate.is_some())) {
            return None;
        }
        let is_search = extends.is_none() && needs.keys.is_empty() && !needs.is_whole && self.gate.is_none();
        if is_search && self.leaderless.contains(&shard) {
            self.skipped = Some((shard, more.clone()));
            return None;
        }
        needs.has_values = self.batch.needs.has_values;
        self.rounds += 1;
        let message = Message::of_round(self.id, self.rounds, Body::Lock(self.lock_for(slots, is_own, extends, needs)));
        let new = Part { shard, slots, round: 0, unanswered: None, is_queued: false, grant: None, oldest_waiter: None };
        let part = self.parts.entry(slots.start).or_insert(new);
        (part.round, part.unanswered) = (self.rounds, Some(message.clone()));
        Some((shard, message))
    }

    fn lock_for(&self, slots: SlotRange, is_own: bool, extends: Option<u64>, needs: Needs) -> Lock {
        let (template, is_first) = (&self.batch.template, extends.is_none());
        let here = |keys: &[Key]| Vec::from_iter(keys.iter().filter(|key| key.is_in(slots)).cloned());
        let watch = template.watch.as_ref().filter(|_| is_first).map(|watch| {
            let (session, _) = self.batch.members[0];
            let watcher = if is_own { Watcher { node: session.node.0, client: session.client } } else { watch.watcher };
            Watch { watcher, keys: here(&watch.keys), is_check: watch.is_check }
        });
        let is_locked = |key: &&Key| !is_own && needs.keys.binary_search(key).is_ok();
        let awaited = template.awaited.iter().filter(is_locked).cloned().collect();
        Lock {
            needs,
            extends,
            first_slot: slots.start.into(),
            last_slot: slots.end.into(),
            follows_proposals: template.follows_proposals && is_own && is_first,
            watch: watch.filter(|watch| is_own || !watch.keys.is_empty()),
            awaited,
            ignores_reservations: template.ticket.is_some() || self.deferrals >= DEFERRALS_MAX,
            ..*template
        }
    }

    /// A shard without a leader that may have what a run has missed, after all others were asked for it.
    pub fn unsearched(&self, missed: &Needs) -> Option<ShardId> {
        let (shard, asked) = self.skipped.as_ref()?;
        (asked == missed && self.leaderless.contains(shard)).then_some(*shard)
    }

    /// The first slot of the part that waits for the answer to this round.
    pub fn awaiting(&self, shard: ShardId, round: u32) -> Option<u16> {
        let part =
            self.part_of(shard).filter(|part| part.round == round && part.unanswered.is_some() && !self.has_run());
        part.map(|part| part.slots.start)
    }

    /// Whether its result is known, so that it asks for no more locks and gives none up.
    pub fn has_run(&self) -> bool {
        self.copying.is_some() || self.vote.is_some()
    }

    /// A message under the grant of a slot's shard. It is repeated until `take_answer`.
    pub fn ask_owner(&mut self, slot: u16, body: impl FnOnce(u64) -> Body, now: Mono) -> (ShardId, Message) {
        let (_, part) = self.parts.range_mut(..=slot).next_back().expect("a run uses only slots that it has locked");
        self.rounds += 1;
        let grant = part.grant.as_ref().expect("a run has all its grants").grant;
        let message = Message::of_round(self.id, self.rounds, body(grant));
        (part.round, part.unanswered) = (self.rounds, Some(message.clone()));
        (self.asked_at, self.resend_after) = (now, RESEND);
        (part.shard, message)
    }

    /// Returns whether it has waited for the answer to this round.
    pub fn take_answer(&mut self, shard: ShardId, round: u32) -> bool {
        let part = self.parts.values_mut().find(|part| part.shard == shard && part.round == round);
        part.is_some_and(|part| part.unanswered.take().is_some())
    }

    pub fn part_of(&self, shard: ShardId) -> Option<&Part> {
        self.parts.values().find(|part| part.shard == shard)
    }

    /// Keeps a wake that its records may not show. A participant may unlock before the commands are in the wait queue, and a wake may
    /// overtake a grant.
    pub fn note_wake(&mut self, key: &Key, wake: TransactionId) {
        let covered = self.part_of(wake.coordinator()).and_then(|part| part.grant.as_ref()?.covers_wakes);
        if covered < Some(wake) && self.batch.template.awaited.binary_search(key).is_ok() {
            self.woken.entry(key.clone()).and_modify(|latest| *latest = wake.max(*latest)).or_insert(wake);
        }
    }

    pub fn granted(&mut self, at: u16, mut granted: Granted, now: Mono) -> Sends {
        let part = self.parts.get_mut(&at).expect("it awaits this answer");
        self.fetched.add(part.slots, std::mem::take(&mut granted.records));
        self.woken.retain(|_, wake| wake.coordinator() != part.shard || granted.covers_wakes < Some(*wake));
        granted.is_unapplied |= part.grant.as_ref().is_some_and(|earlier| earlier.is_unapplied);
        (part.grant, part.unanswered, part.is_queued) = (Some(granted), None, false);
        self.is_deferred = false;
        if self.fetched.bytes() > TRANSACTION_BYTES_MAX && self.evaluation.shun_guesses() {
            return self.start_over(now);
        }
        if self.evaluation.is_suspended() && self.has_all_answers() {
            // The script's own time between two misses is no sign of an unresponsive shard.
            self.resend_after = RESEND;
        }
        if self.gate.take_if(|gate| *gate == at).is_some() { self.ask(&Needs::default(), now) } else { Sends::new() }
    }

    /// Gives up all records, and the keys that runs have named.
    fn start_over(&mut self, now: Mono) -> Sends {
        self.batch.needs.keys.truncate(self.declared.0);
        self.batch.needs.is_whole = self.declared.1;
        self.locks = self.batch.needs.locks(self.batch.template.is_exclusive);
        self.lost(*self.parts.keys().next().expect("the coordinator takes part"), now)
    }

    /// Waits at one shard, and gives up the parts with higher slots.
    pub fn queued(&mut self, at: u16) -> Sends {
        self.gate = Some(at);
        self.parts.entry(at).and_modify(|part| part.is_queued = true);
        self.give_up(|other| other > at)
    }

    /// Waits at one shard for a blocked command's turn, and gives up all other parts.
    pub fn deferred(&mut self, at: u16) -> Sends {
        self.deferrals += u32::from(!std::mem::replace(&mut self.is_deferred, true));
        [self.queued(at), self.give_up(|other| other != at)].concat()
    }

    /// Asks anew for all its keys at a shard that has dropped them.
    pub fn lost(&mut self, at: u16, now: Mono) -> Sends {
        self.gate = Some(at);
        [self.give_up(|other| other >= at), self.ask(&Needs::default(), now)].concat()
    }

    fn give_up(&mut self, is_given_up: impl Fn(u16) -> bool) -> Sends {
        (self.time_ms, self.skipped) = (None, None);
        self.evaluation.interrupt();
        self.release(is_given_up)
    }

    /// Unlocks the parts with these first slots, and forgets them.
    pub fn release(&mut self, is_given_up: impl Fn(u16) -> bool) -> Sends {
        let mut sends = Sends::new();
        self.parts.retain(|at, part| {
            if is_given_up(*at) {
                self.fetched.forget(part.slots);
                sends.push((part.shard, Message::of_round(self.id, part.round, Body::Release(()))));
            }
            !is_given_up(*at)
        });
        sends
    }

    /// Repeats the unanswered messages. From the second time on, it frees its other keys while it waits for a shard's locks.
    pub fn tick(&mut self, now: Mono) -> Sends {
        let unanswered = self.parts.values().find(|part| part.unanswered.is_some()).map(|part| part.slots.start);
        let Some(unanswered) = unanswered.filter(|_| now.since(self.asked_at) >= self.resend_after) else {
            return Sends::new();
        };
        let mut sends = Sends::new();
        if !self.has_run() && self.resend_after > RESEND {
            self.gate = Some(unanswered);
            sends = self.give_up(|other| other != unanswered);
        }
        (self.asked_at, self.resend_after) = (now, RESEND_MAX.min(self.resend_after * 2));
        sends.extend(self.parts.values().filter_map(|part| Some((part.shard, part.unanswered.clone()?))));
        sends
    }

    /// Whether it has waited so long that other requests should not wait for it.
    pub fn is_stalled(&self) -> bool {
        self.gate.is_some() && self.resend_after > RESEND * 2
    }

    /// Whether it has had to repeat messages, and waits for a shard that has not queued it for a lock.
    pub fn awaits_silent_shard(&self) -> bool {
        self.resend_after > RESEND && self.parts.values().any(|part| part.unanswered.is_some() && !part.is_queued)
    }

    pub fn has_all_answers(&self) -> bool {
        self.parts.values().all(|part| part.unanswered.is_none())
    }

    pub fn grants(&self) -> impl Iterator<Item = &Granted> {
        self.parts.values().filter_map(|part| part.grant.as_ref())
    }

    /// The transaction's time: the latest of its first grants.
    pub fn time_ms(&mut self) -> u64 {
        let latest = self.grants().map(|grant| grant.time_ms).max().unwrap_or(0);
        *self.time_ms.get_or_insert(latest)
    }

    pub fn check_invariants(&self) {
        assert!(
            self.parts.values().all(|part| part.grant.is_some() || part.unanswered.is_some()),
            "a part is granted or asked"
        );
        if self.copying.is_some() {
            let unanswered = self.parts.values().filter(|part| part.unanswered.is_some());
            assert!(unanswered.count() == 1 && self.vote.is_none(), "a copying attempt has one page under way");
        }
        if let Some(gate) = self.gate {
            assert!(self.parts[&gate].unanswered.is_some(), "an attempt waits only for an answer");
            assert!(self.parts.keys().all(|at| *at <= gate), "a waiting attempt holds nothing at higher slots");
            assert!(!self.evaluation.is_suspended(), "a waiting attempt has returned the shard's interpreter");
        }
    }
}
