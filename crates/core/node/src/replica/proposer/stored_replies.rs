//! The leader's half of exactly-once forwarding: it stores replies with their effects, replays them to resends, and fences off the attempts
//! that their sender has abandoned. The other half is `dispatch::sequences`.
//!
//! This is an index of the shard's `Kind::Replies` records. It is loaded when a term first needs it, and dropped with
//! the overlay. The
//! replies of one log entry and one sender share a record. A record whose replies are acknowledged is overwritten by a later one, so a
//! steady load leaves no tombstones.
//!
//! Invariants:
//! - A forwarded request with effects has its reply in the same log entry.
//! - A resend is evaluated in the same log entry as a fence for its epoch, or behind one.
//! - A reply is deleted only when it is acknowledged or `REPLY_RETENTION` old. An erasure may empty it once it is `RESEND_WINDOW` old.
//! - For each sender, `deferred_bytes <= DEFERRED_BYTES_MAX.1` is the size of its deferred replies.

mod scrub;

use bytes::Bytes;
use cluster::{Request, Work};
use command::{Fault, Forwarding, REPLY_RETENTION, Reply};
use state::records::replies::{KEY_BYTES, RANGE, Sender, StoredReply, Value};
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;
use stdx::Mono;
use storage::{EngineError, View};

/// A larger reply is not stored, so the outcome of its resend is unknown.
const REPLY_BYTES_MAX: usize = 8 << 20;
/// The limits on deferred replies: of one, and of all those of a sender.
const DEFERRED_BYTES_MAX: (usize, usize) = (64 << 10, 4 << 20);
/// A fence outlives any attempt that is delayed in the network.
const FENCE_RETENTION: Duration = Duration::from_hours(1);
/// Acknowledged records that a sender keeps for reuse. Further ones are deleted.
const SPARE_RECORDS_MAX: usize = 16;

/// The replies to a pipeline of some dozen short writes.
const BATCH_BYTES_EXPECTED: usize = 512;

/// Puts (`Some`) and deletes of records.
pub type Changes = Vec<(Bytes, Option<Bytes>)>;

/// What to do with a forwarded request.
#[derive(Debug, PartialEq)]
pub enum Admission {
    /// Evaluate it.
    Run,
    /// Its sender has abandoned this attempt.
    Fenced,
    /// Answer it with this, once the entry under construction is committed.
    Replay(Reply),
}

/// The stored replies of one shard.
#[derive(Debug, Default)]
pub struct StoredReplies {
    senders: BTreeMap<Sender, Replies>,
    /// The bytes of replies for the entry under construction.
    unwritten_bytes: usize,
    /// When the latest of them was noted.
    noted_at: Mono,
    /// When the records were indexed. Those of earlier leaders count as written then.
    loaded_at: Mono,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Record {
    key: Bytes,
    written_at: Mono,
}

/// The replies and the fence of one sender.
#[derive(Debug, Default)]
struct Replies {
    acknowledged: u64,
    fence: u64,
    fence_record: Option<Record>,
    /// In the order written, each with its highest sequence.
    batches: VecDeque<(u64, Record)>,
    waits: BTreeMap<u64, Record>,
    /// Acknowledged or superseded records, for reuse.
    spare: Vec<Record>,
    next_number: u64,
    unwritten: Unwritten,
    /// By client, the replies of requests without effects, and the highest sequence among them. They are stored only if a later request of
    /// the client has effects, which a second evaluation must not see.
    deferred: BTreeMap<u64, (u64, Vec<u8>)>,
    deferred_bytes: usize,
    /// The stored replies by client and sequence. Only resends need it. It is complete for all epochs below `fence`, which cannot add to it.
    index: Option<BTreeMap<(u64, u64), StoredReply>>,
    heard_at: Mono,
}

/// The changes that the entry under construction will write for a sender.
#[derive(Debug, Default)]
struct Unwritten {
    batch: Vec<u8>,
    highest: u64,
    waits: Vec<(u64, Bytes)>,
    has_fence: bool,
    expired: Vec<Bytes>,
    /// Records whose replies were emptied.
    emptied: Vec<(Bytes, Bytes)>,
}

impl Unwritten {
    #[inline]
    fn is_empty(&self) -> bool {
        let Unwritten { batch, highest, waits, has_fence, expired, emptied } = self;
        batch.len() + waits.len() + expired.len() + emptied.len() == 0 && *highest == 0 && !has_fence
    }
}

fn sender(request: &Request, forwarding: &Forwarding) -> Sender {
    Sender { node: request.session.node, incarnation: forwarding.incarnation }
}

impl StoredReplies {
    /// Indexes the records of `view`. Their retention starts anew.
    pub fn load(view: &dyn View, now: Mono) -> Result<StoredReplies, EngineError> {
        let (mut loaded, mut result) = (StoredReplies { loaded_at: now, ..StoredReplies::default() }, Ok(()));
        view.scan(&RANGE.0, &RANGE.1, &mut |key, value| {
            result = loaded.load_record(key, value, now);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for replies in loaded.senders.values_mut() {
            replies.batches.make_contiguous().sort_by_key(|(highest, _)| *highest);
        }
        result.map(|()| loaded)
    }

    fn load_record(&mut self, key: &[u8], value: &Bytes, now: Mono) -> Result<(), EngineError> {
        let ((sender, number), value) = (Sender::of_key(key)?, Value::decode(value)?);
        let replies = self.senders.entry(sender).or_default();
        replies.next_number = replies.next_number.max(number + 1);
        let record = Record { key: Bytes::copy_from_slice(key), written_at: now };
        let highest = value.replies()?.iter().map(|stored| stored.sequence).max().unwrap_or(0);
        // A merge may have brought a second fence, or a second copy of a record.
        let superseded = match value {
            Value::Batch(_) => {
                replies.batches.push_back((highest, record));
                None
            }
            Value::Wait(_) => replies.waits.insert(highest, record),
            Value::Fence(epoch) if epoch > replies.fence => {
                replies.fence = epoch;
                replies.fence_record.replace(record)
            }
            Value::Fence(_) => Some(record),
        };
        replies.spare.extend(superseded);
        Ok(())
    }

    /// Whether the sender has abandoned this attempt.
    pub fn is_fenced(&self, request: &Request) -> bool {
        let Some(forwarding) = &request.forwarding else { return false };
        self.senders.get(&sender(request, forwarding)).is_some_and(|replies| forwarding.epoch < replies.fence)
    }

    /// Processes the acknowledgements of a request. Returns `false` if its sender has abandoned this attempt.
    pub fn admit_attempt(&mut self, request: &Request, now: Mono) -> bool {
        let Some(forwarding) = &request.forwarding else { return true };
        let replies = self.senders.entry(sender(request, forwarding)).or_default();
        if forwarding.epoch < replies.fence {
            return false;
        }
        (replies.heard_at, self.noted_at) = (now, now);
        replies.acknowledge(forwarding);
        true
    }

    /// Like `admit_attempt`, and decides whether a resend runs. `view` includes pending proposals. After a resend, an entry must be
    /// proposed.
    pub fn admit(&mut self, request: &Request, view: &dyn View, now: Mono) -> Result<Admission, EngineError> {
        if !self.admit_attempt(request, now) {
            return Ok(Admission::Fenced);
        }
        let Some(forwarding) = request.forwarding.as_ref().filter(|it| it.is_resend) else { return Ok(Admission::Run) };
        let replies = self.senders.entry(sender(request, forwarding)).or_default();
        if forwarding.epoch > replies.fence {
            (replies.fence, replies.unwritten.has_fence, replies.index) = (forwarding.epoch, true, None);
        }
        let (client, sequence) = (request.session.client, forwarding.sequence);
        Ok(match replies.index(view)?.range((client, sequence)..=(client, u64::MAX)).next() {
            None => Admission::Run,
            Some((_, stored)) if stored.sequence == sequence => {
                Admission::Replay(stored.reply()?.unwrap_or_else(|| Fault::OutcomeUnknown.into()))
            }
            // It had no effects, and it is too late for any: a later request of its session has run.
            Some(_) => Admission::Replay(Fault::Overwritten.into()),
        })
    }

    /// Notes the reply to a request that was evaluated. With `has_effects` it is written with the entry under construction.
    pub fn note(&mut self, request: &Request, reply: &Reply, has_effects: bool, now: Mono) {
        let Some(forwarding) = &request.forwarding else { return };
        self.noted_at = now;
        let replies = self.senders.entry(sender(request, forwarding)).or_default();
        assert!(forwarding.epoch >= replies.fence, "an abandoned attempt is not evaluated");
        let (client, sequence) = (request.session.client, forwarding.sequence);
        let earlier = replies.take_deferred(client).filter(|(highest, _)| *highest >= replies.acknowledged);
        let mut earlier = earlier.filter(|_| forwarding.follows).unwrap_or_default();
        let (size, is_wait) = (reply.size_bytes(), matches!(request.work, Work::Blocking { .. }));
        if !has_effects {
            // No request follows a blocking command.
            let may_be_followed = !is_wait && !request.work.is_alone();
            if may_be_followed && size <= DEFERRED_BYTES_MAX.0 {
                StoredReply::put(sequence, client, Some(reply), &mut self.scratch, &mut earlier.1);
                earlier.0 = sequence;
            }
            return replies.defer(client, earlier);
        }
        let (unwritten, reply) = (&mut replies.unwritten, (size <= REPLY_BYTES_MAX).then_some(reply));
        self.unwritten_bytes += earlier.1.len() + reply.map_or(0, |_| size);
        if unwritten.batch.is_empty() {
            unwritten.batch.reserve(BATCH_BYTES_EXPECTED);
        }
        unwritten.batch.extend_from_slice(&earlier.1);
        unwritten.highest = unwritten.highest.max(earlier.0);
        if is_wait {
            let mut stored = Vec::new();
            StoredReply::put(sequence, client, reply, &mut self.scratch, &mut stored);
            unwritten.waits.push((sequence, stored.into()));
        } else {
            StoredReply::put(sequence, client, reply, &mut self.scratch, &mut unwritten.batch);
            unwritten.highest = unwritten.highest.max(sequence);
        }
        if size > DEFERRED_BYTES_MAX.0 {
            self.scratch = Vec::new();
        }
    }

    /// About how much `take_changes` will add to the entry under construction.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    /// The changes of records for the entry that is being sealed.
    pub fn take_changes(&mut self) -> Changes {
        let (mut changes, now) = (Changes::new(), self.noted_at);
        self.senders.iter_mut().for_each(|(sender, replies)| replies.write(*sender, now, &mut changes));
        self.unwritten_bytes = 0;
        changes
    }

    /// Drops the records that have outlived their retention. Returns whether an entry is needed to delete them.
    pub fn expire(&mut self, now: Mono) -> bool {
        self.senders.retain(|_, replies| {
            replies.expire(now);
            !replies.is_empty() || now.since(replies.heard_at) < REPLY_RETENTION
        });
        self.senders.values().any(|replies| !replies.unwritten.expired.is_empty())
    }

    /// Checks the accounting of deferred replies.
    pub fn check_invariants(&self) {
        for replies in self.senders.values() {
            let bytes: usize = replies.deferred.values().map(|(_, stored)| stored.len()).sum();
            assert_eq!(replies.deferred_bytes, bytes, "`deferred_bytes` is the size of a sender's deferred replies");
            assert!(bytes <= DEFERRED_BYTES_MAX.1, "a sender's deferred replies are bounded");
        }
    }
}

impl Replies {
    fn acknowledge(&mut self, forwarding: &Forwarding) {
        self.acknowledged = self.acknowledged.max(forwarding.acknowledged);
        while self.batches.front().is_some_and(|(highest, _)| *highest < self.acknowledged) {
            self.spare.extend(self.batches.pop_front().map(|(_, record)| record));
        }
        for sequence in &forwarding.finished_waits {
            self.spare.extend(self.waits.remove(sequence));
        }
    }

    #[inline]
    fn take_deferred(&mut self, client: u64) -> Option<(u64, Vec<u8>)> {
        if self.deferred.is_empty() {
            return None;
        }
        let deferred = self.deferred.remove(&client)?;
        self.deferred_bytes -= deferred.1.len();
        Some(deferred)
    }

    fn defer(&mut self, client: u64, deferred: (u64, Vec<u8>)) {
        if !deferred.1.is_empty() && self.deferred_bytes + deferred.1.len() <= DEFERRED_BYTES_MAX.1 {
            self.deferred_bytes += deferred.1.len();
            self.deferred.insert(client, deferred);
        }
    }

    fn index(&mut self, view: &dyn View) -> Result<&BTreeMap<(u64, u64), StoredReply>, EngineError> {
        if self.index.is_none() {
            let mut all = StoredReply::read_all(Bytes::copy_from_slice(&self.unwritten.batch))?;
            for (_, stored) in &self.unwritten.waits {
                all.extend(StoredReply::read_all(stored.clone())?);
            }
            for record in self.batches.iter().map(|(_, record)| record).chain(self.waits.values()) {
                let value = view.get(&record.key)?;
                let value = value.ok_or_else(|| EngineError::Damaged("a stored reply is missing".to_owned()))?;
                all.extend(Value::decode(&value)?.replies()?);
            }
            self.index = Some(all.into_iter().map(|stored| ((stored.client, stored.sequence), stored)).collect());
        }
        Ok(self.index.get_or_insert_default())
    }

    fn write(&mut self, sender: Sender, now: Mono, changes: &mut Changes) {
        if self.unwritten.is_empty() && self.spare.len() <= SPARE_RECORDS_MAX {
            return;
        }
        let Unwritten { batch, highest, waits, has_fence, expired, emptied } = std::mem::take(&mut self.unwritten);
        changes.extend(emptied.into_iter().map(|(key, value)| (key, Some(value))));
        changes.extend(expired.into_iter().map(|key| (key, None)));
        if !batch.is_empty() {
            let record = self.put(sender, &Value::Batch(batch.into()), now, changes);
            self.batches.push_back((highest, record));
        }
        for (sequence, stored) in waits {
            let record = self.put(sender, &Value::Wait(stored), now, changes);
            assert!(self.waits.insert(sequence, record).is_none(), "a blocking command takes effect once");
        }
        if has_fence {
            self.spare.extend(self.fence_record.take());
            self.fence_record = Some(self.put(sender, &Value::Fence(self.fence), now, changes));
        }
        changes.extend(self.spare.drain(self.spare.len().min(SPARE_RECORDS_MAX)..).map(|record| (record.key, None)));
    }

    fn put(&mut self, sender: Sender, value: &Value, now: Mono, changes: &mut Changes) -> Record {
        // Keys that a merge has lengthened are not reused, or they could grow without bound.
        let reusable = self.spare.iter().rposition(|record| record.key.len() == KEY_BYTES);
        let key = reusable.map_or_else(
            || {
                self.next_number += 1;
                sender.key(self.next_number - 1)
            },
            |at| self.spare.remove(at).key,
        );
        changes.push((key.clone(), Some(value.encode())));
        Record { key, written_at: now }
    }

    fn expire(&mut self, now: Mono) {
        let is_old = |record: &Record| now.since(record.written_at) >= REPLY_RETENTION;
        let mut old: Vec<Record> = self.spare.extract_if(.., |record| is_old(record)).collect();
        while self.batches.front().is_some_and(|(_, record)| is_old(record)) {
            old.extend(self.batches.pop_front().map(|(_, record)| record));
        }
        self.waits.retain(|_, record| {
            old.extend(is_old(record).then(|| Record { key: record.key.clone(), ..*record }));
            !is_old(record)
        });
        old.extend(self.fence_record.take_if(|record| now.since(record.written_at) >= FENCE_RETENTION));
        self.unwritten.expired.extend(old.into_iter().map(|record| record.key));
        // It is rebuilt for a later resend.
        self.index = None;
        let is_idle = now.since(self.heard_at) >= REPLY_RETENTION;
        self.deferred.retain(|_, (highest, _)| *highest >= self.acknowledged && !is_idle);
        self.deferred_bytes = self.deferred.values().map(|(_, stored)| stored.len()).sum();
    }

    fn is_empty(&self) -> bool {
        let Unwritten { batch, waits, expired, has_fence, .. } = &self.unwritten;
        (batch.is_empty() && waits.is_empty() && expired.is_empty() && !has_fence)
            && (self.batches.is_empty() && self.waits.is_empty() && self.spare.is_empty())
            && self.fence_record.is_none()
    }
}

#[cfg(test)]
mod tests;
