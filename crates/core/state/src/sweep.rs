//! The leader's background work: active expiry, and garbage collection of dropped collections and flushed databases.
//! Both are proposed like any write, in bounded steps.

use crate::cross_shard::owner_of_copy;
use crate::ctx::{Ctx, owned};
use crate::env::Env;
use crate::eviction;
use crate::hashes;
use crate::merge::Received;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::privacy::{Tag, tagged_key};
use crate::records::{self, Garbage, KeyBuf, Kind, Name, Record, expiry_key};
use crate::reply::{Outcome, Stop};
use crate::subjects::Matcher;
use crate::{sites, split};
use bytes::Bytes;
use command::{Reply, SlotRange};
use std::ops::ControlFlow;
use storage::EngineError;

/// A record counts once more for every so many bytes.
const RECORD_BYTES: usize = 8 * 1024;

/// A step of expiry ends early once it has added this many bytes to its entry.
const EXPIRY_STEP_BYTES: usize = 4 << 20;

/// A key that is logged to mark a position is cut to this many bytes.
pub(crate) const POSITION_BYTES: usize = 1024;

/// The result of one step of expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expired {
    /// Keys and fields deleted, and expiry records of flushed keys: at most the number asked for.
    pub removed: usize,
    /// When the next key expires, milliseconds since the epoch; in the past when more is due; `None`: nothing expires.
    pub next_due_ms: Option<u64>,
}

/// An entry of the expiry index: a key, or the next fields of a hash.
#[derive(Debug)]
pub struct Deadline {
    /// When it expires, in milliseconds since the epoch.
    pub at_ms: u64,
    index: Bytes,
}

/// The result of one step of garbage collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Collected {
    /// Records deleted, about at most the number asked for. A large one counts as several.
    pub removed: usize,
    /// Whether more is known to be left.
    pub more: bool,
}

impl ProposalBuilder {
    /// Proposes the deletion of at most `max` keys and fields that have expired.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn expire_due(&mut self, on: &mut LeaderContext<'_>, env: Env, max: usize) -> Result<Expired, EngineError> {
        let mut done = Expired { removed: 0, next_due_ms: None };
        self.run(on, env, |ctx| {
            done = expire_due(ctx, max)?;
            Ok(Reply::Null)
        })?;
        Ok(done)
    }

    /// The deadlines from the present until `until_ms`, in order, as far as they fit into `bytes_max`.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn deadlines(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        until_ms: u64,
        bytes_max: usize,
    ) -> Result<Vec<Deadline>, EngineError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        self.run(on, env, |ctx| {
            ctx.scan(&records::expiry_start(env.now_ms), &records::expiry_start(until_ms), &mut |key, _| {
                found.extend(
                    records::locator_of_expiry(key)
                        .map(|(at_ms, _)| Deadline { at_ms, index: Bytes::copy_from_slice(key) }),
                );
                bytes += size_of::<Deadline>() + key.len();
                if bytes < bytes_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            Ok(Reply::Null)
        })?;
        Ok(found)
    }

    /// Proposes the deletions that are due at a deadline, up to `max` fields, unless the deadline has changed since.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn expire_at(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        deadline: &Deadline,
        max: usize,
    ) -> Result<(), EngineError> {
        self.run(on, Env { now_ms: deadline.at_ms + 1, proven_ms: u64::MAX, ..env }, |ctx| {
            if ctx.get(&deadline.index)?.is_some() {
                expire_one(ctx, &deadline.index, max)?;
            }
            Ok(Reply::Null)
        })?;
        Ok(())
    }

    /// Proposes the deletion of about `max` garbage records. If there are none, evicts keys while the shard is over its
    /// limit.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn collect_garbage(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        max: usize,
    ) -> Result<Collected, EngineError> {
        let mut done = Collected { removed: 0, more: false };
        self.run(on, env, |ctx| {
            done = collect(ctx, max)?;
            Ok(Reply::Null)
        })?;
        Ok(done)
    }
}

fn expire_due(ctx: &mut Ctx<'_>, max: usize) -> Outcome<Expired> {
    let end = records::expiry_start(u64::MAX);
    let start = ctx.staging()?.overlay.numbers.expiry_head.clone();
    let start = if start.is_empty() { owned(&records::expiry_start(0)) } else { start };
    let now_ms = ctx.env.now_ms;
    let now_ms = ctx.staging()?.overlay.sweep_limit(now_ms);
    let mut due: Vec<Bytes> = Vec::new();
    let (mut next, mut taken) = (owned(&end), 0);
    ctx.scan(&start, &end, &mut |key, _| {
        let at = records::locator_of_expiry(key).map_or(0, |(at, _)| at);
        if at < now_ms && taken < max {
            taken += weight(key.len());
            due.push(Bytes::copy_from_slice(key));
            return ControlFlow::Continue(());
        }
        next = Bytes::copy_from_slice(key);
        ControlFlow::Break(())
    })?;
    ctx.staging()?.overlay.numbers.expiry_head = next;
    // A key that lapses writes its string again.
    let (mut removed, full) = (0, ctx.effects_bytes() + EXPIRY_STEP_BYTES);
    let has_copy = !due.is_empty() && Received::read(ctx.staging()?)?.is_some();
    let held = if has_copy { ctx.held()? } else { None };
    for key in due {
        // The keys of a merge's copy expire at their source. The scan starts over when they are absorbed.
        if held.zip(records::slot_of_record(&key)).is_some_and(|(held, slot)| !held.contains(slot)) {
            continue;
        }
        if removed < max && ctx.effects_bytes() < full {
            removed += expire_one(ctx, &key, max - removed)?;
            sites::record(ctx)?;
        }
        // Other keys, or other fields of this one, are left for the next step.
        if ctx.get(&key)?.is_some() {
            let head = &mut ctx.staging()?.overlay.numbers.expiry_head;
            *head = key.min(head.clone());
        }
    }
    let head = ctx.staging()?.overlay.numbers.expiry_head.clone();
    let next_due_ms = records::locator_of_expiry(&head).map(|(at, _)| at);
    Ok(Expired { removed, next_due_ms })
}

/// Deletes an expired key, or at most `max` expired fields of a hash. Returns how many.
fn expire_one(ctx: &mut Ctx<'_>, index: &Bytes, max: usize) -> Outcome<usize> {
    if let Some((at, locator)) = records::locator_of_expiry(index)
        && let Some(name) = living(ctx, locator)?
        && let Some(value) = ctx.get(name.record())?
    {
        if ctx.is_locked(&name) {
            return Ok(0);
        }
        let record = Record::decode(&value)?;
        if record.head.due_ms() == Some(at) {
            if !record.expired(ctx.env.now_ms) {
                return hashes::remove_expired_fields(ctx, name, record, max);
            }
            ctx.remove_expired(&name, &record)?;
            let now_ms = ctx.env.now_ms;
            if at < ctx.staging()?.overlay.expiry_horizon(now_ms) {
                ctx.journal.deleted(&name);
            }
            return Ok(1);
        }
    }
    // The key is of a flushed database or in a slot that was given away: background deletion removes it.
    ctx.staging()?.delete(index.clone());
    Ok(1)
}

/// The name for a locator, if its keyspace still belongs to a database and its slot to the shard.
pub(crate) fn living(ctx: &mut Ctx<'_>, locator: &[u8]) -> Outcome<Option<Name>> {
    let name = records::meta_of_locator(0, locator);
    if !split::holds(ctx.held()?, &name) {
        return Ok(None);
    }
    for db in ctx.databases()? {
        if ctx.keyspace(db)? == name.keyspace() {
            return Ok(Some(records::meta_of_locator(db, locator)));
        }
    }
    Ok(None)
}

fn collect(ctx: &mut Ctx<'_>, max: usize) -> Outcome<Collected> {
    eviction::count_adopted(ctx)?;
    let mut removed = 0;
    while removed < max {
        let Some((task, value)) = next_task(ctx)? else {
            let done = eviction::step(ctx, max - removed)?;
            return Ok(Collected { removed: removed + done, more: done > 0 });
        };
        if is_suspended(ctx, &task, &value)? {
            return Ok(Collected { removed, more: false });
        }
        let left = max - removed;
        let (step, rest) = match Garbage::of_key(&task) {
            Some(Garbage::Collection(prefix)) => {
                let end = Bytes::copy_from_slice(&records::successor(&prefix));
                let step = sweep(ctx, &prefix, &end, left)?;
                let rest = step.reached.as_ref().map(|reached| (records::garbage_span(reached), end));
                (step, rest)
            }
            Some(Garbage::Span(start)) => {
                let step = sweep(ctx, &start, &value, left)?;
                let rest = step.reached.as_ref().map(|reached| (records::garbage_span(reached), value));
                (step, rest)
            }
            Some(Garbage::Keyspace(keyspace)) => {
                let ranges = [
                    records::meta_range(keyspace, 0),
                    records::sub_range(keyspace),
                    records::count_range(keyspace),
                    records::slots_range(Kind::Tag, keyspace, SlotRange::ALL),
                ];
                let step = sweep_ranges(ctx, &ranges, &value, left)?;
                let rest = step.reached.as_ref().map(|reached| (task.clone(), reached.clone()));
                (step, rest)
            }
            Some(Garbage::Slots(keyspace, slots)) => {
                let ranges = [Kind::Meta, Kind::Sub, Kind::Count, Kind::Tag]
                    .map(|kind| records::slots_range(kind, keyspace, slots));
                let step = sweep_ranges(ctx, &ranges, &value, left)?;
                let rest = step.reached.as_ref().map(|reached| (task.clone(), reached.clone()));
                (step, rest)
            }
            None => return Err(Stop::Engine(records::damaged("a garbage record does not decode"))),
        };
        // The task itself counts, so that a thousand empty ones are as bounded as one large one.
        removed += step.records + usize::from(rest.is_none());
        let staging = ctx.staging()?;
        staging.delete(task);
        if let Some((task, value)) = rest {
            staging.put_garbage_until(task, value);
        }
    }
    Ok(Collected { removed, more: true })
}

/// Whether the garbage may be a copy that is still being made. Slots come last among the garbage records.
fn is_suspended(ctx: &mut Ctx<'_>, task: &[u8], value: &[u8]) -> Outcome<bool> {
    if owner_of_copy(task, value).is_some_and(|owner| ctx.is_locked(&records::meta_of_locator(0, &owner[1..]))) {
        return Ok(true);
    }
    let (staging, is_slots) = (ctx.staging()?, matches!(Garbage::of_key(task), Some(Garbage::Slots(..))));
    Ok(staging.overlay.numbers.relocation.is_some() || (is_slots && Received::read(staging)?.is_some()))
}

/// Whether any garbage awaits deletion.
pub(crate) fn has_garbage(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    Ok(next_task(ctx)?.is_some())
}

/// The first garbage record, and its value.
fn next_task(ctx: &mut Ctx<'_>) -> Outcome<Option<(Bytes, Bytes)>> {
    let (start, end) = records::garbage_range();
    let head = ctx.staging()?.overlay.numbers.garbage_head.clone();
    let start = if head.is_empty() { &start[..] } else { &head[..] };
    let mut first: Option<(Bytes, Bytes)> = None;
    ctx.scan(start, &end, &mut |key, value| {
        first = Some((Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Break(())
    })?;
    let head = first.as_ref().map_or_else(|| Bytes::copy_from_slice(&end), |(key, _)| key.clone());
    ctx.staging()?.overlay.numbers.garbage_head = head;
    Ok(first)
}

/// The result of one range delete.
pub(crate) struct Step {
    records: usize,
    /// Where to resume; `None` when the range is empty. It is stored in the garbage record, so that neither the next
    /// step nor the next leader scans the new tombstones.
    reached: Option<Bytes>,
}

/// Deletes up to `max` records of these ranges, resuming at `reached`.
fn sweep_ranges(ctx: &mut Ctx<'_>, ranges: &[(KeyBuf, KeyBuf); 4], reached: &[u8], max: usize) -> Outcome<Step> {
    let begun = ranges.iter().position(|(start, end)| &start[..] <= reached && reached <= &end[..]);
    let mut records = 0;
    for (at, (start, end)) in ranges.iter().enumerate().skip(begun.unwrap_or(0)) {
        let from = if begun == Some(at) { reached } else { start };
        let step = sweep(ctx, from, end, max - records)?;
        records += step.records;
        if step.reached.is_some() {
            return Ok(Step { records, ..step });
        }
    }
    Ok(Step { records, reached: None })
}

/// Deletes the first `max` records of a range with one range delete, and their records in indexes.
pub(crate) fn sweep(ctx: &mut Ctx<'_>, start: &[u8], end: &[u8], max: usize) -> Outcome<Step> {
    let mut records = 0;
    let mut reached = None;
    let mut index: Vec<Bytes> = Vec::new();
    let mut bad = None;
    let budget = ctx.staging()?.budget()?.clone();
    let matcher = ctx.staging()?.matcher()?.clone();
    let mut counted = 0;
    ctx.scan(start, end, &mut |key, value| {
        if records == max {
            reached = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        records = max.min(records + weight(key.len() + value.len()));
        if budget.counts(key) {
            counted += (key.len() + value.len()) as u64;
        }
        match index_keys(&matcher, key, value) {
            Ok(keys) => index.extend(keys.into_iter().flatten()),
            Err(e) => bad = Some(e),
        }
        ControlFlow::Continue(())
    })?;
    if let Some(e) = bad {
        return Err(Stop::Engine(e));
    }
    let staging = ctx.staging()?;
    if records > 0 {
        let stop = reached.clone().unwrap_or_else(|| Bytes::copy_from_slice(end));
        staging.delete_range(Bytes::copy_from_slice(start), stop);
    }
    for key in index {
        staging.delete(key);
    }
    if counted > 0 {
        staging.change_budget()?.swept(counted);
    }
    // Everything before it is deleted, so the next step may begin a little earlier.
    let reached = reached.map(|key| Bytes::copy_from_slice(&key[..key.len().min(POSITION_BYTES)]));
    Ok(Step { records, reached })
}

/// The records of indexes that point to a record.
pub(crate) fn index_keys(matcher: &Matcher, key: &[u8], value: &Bytes) -> Result<[Option<Bytes>; 2], EngineError> {
    Ok(if key[0] == Kind::Meta as u8 {
        [Record::decode(value)?.head.due_ms().map(|at| owned(&expiry_key(at, &key[1..]))), matcher.index_key(key)]
    } else if key[0] == Kind::Tag as u8 {
        [Some(tagged_key(&Tag::decode(value)?.subject, key)), None]
    } else {
        [None, None]
    })
}

/// How many records one of `bytes` counts as, so that a step that is bounded in records is bounded in bytes, too.
pub(crate) fn weight(bytes: usize) -> usize {
    1 + bytes / RECORD_BYTES
}
