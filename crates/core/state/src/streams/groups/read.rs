//! XREADGROUP.

use super::editor::pending_changes_max;
use super::{Editor, Pending, editor, no_group};
use crate::ctx::Ctx;
use crate::parse::{REPLY_ELEMENT_BYTES, ReplyMeter};
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, REPLY_TOO_LARGE, fail};
use crate::streams::entry::{self, Entry};
use crate::streams::id::Id;
use crate::streams::read::{Request, by_stream};
use crate::streams::stream::Stream;
use crate::wait::Wait;
use bytes::Bytes;
use command::{Command, Reply};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

const IN_XREADGROUP: &str = " in XREADGROUP with GROUP option";

/// Which entries of a stream to read.
#[derive(Clone, Copy, Debug)]
enum From {
    /// Entries that the group has not delivered.
    New,
    /// The consumer's pending entries after an ID.
    History(Id),
}

/// The state of one XREADGROUP across its streams.
struct Delivery<'w> {
    request: Request<'w>,
    consumer: &'w Bytes,
    meter: ReplyMeter,
    /// How many more pending entries fit into the effects limit.
    changes_left: u64,
    /// When the first entry becomes due that a delay or CLAIM's idle time held back, in milliseconds since the epoch.
    due_ms: Option<u64>,
}

/// Reading a consumer's history stops after this many entries that have reached their delivery limit.
const EXHAUSTED_MAX: usize = 10_000;

/// The shortest interval at which a blocked CLAIM looks for entries that became pending while it waited.
const CLAIM_RECHECK_MIN_MS: u64 = 1_000;

pub(super) fn xreadgroup(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let request = Request::parse(cmd)?;
    let Some((group, consumer)) = request.group else { return fail("ERR Missing GROUP option for XREADGROUP") };
    let mut plan = Vec::with_capacity(request.keys.len());
    for (place, (key, word)) in request.keys.iter().zip(request.after).enumerate() {
        let stream = Stream::open(ctx, key)?;
        let Some(found) = stream.map(|stream| stream.group(ctx, group)).transpose()?.flatten() else {
            return no_group(key, group, IN_XREADGROUP);
        };
        let from = from_arg(word)?;
        if matches!(from, From::History(_)) || request.claim_idle_ms.is_some() {
            found.policy.check(ctx, key)?;
        }
        plan.push((place, key, from));
    }
    // Read histories first: they may exceed the reply limit, and a failed command must not have consumed new entries.
    plan.sort_by_key(|(_, _, from)| matches!(from, From::New));
    let changes_left = pending_changes_max(consumer);
    let mut delivery = Delivery { request, consumer, meter: ReplyMeter::default(), changes_left, due_ms: None };
    // If one history exceeds a limit, none counts as delivered.
    let may_undo = plan.iter().filter(|(_, _, from)| matches!(from, From::History(_))).count() > 1;
    if may_undo {
        ctx.staging()?.save();
    }
    let found = delivery.read(ctx, plan, group);
    if may_undo {
        let staging = ctx.staging()?;
        if found.is_ok() { staging.keep() } else { staging.undo() }
    }
    let found = found?;
    if let Some(wait) = delivery.request.wait().filter(|_| found.is_empty()) {
        // Deleting the stream deletes the group, which ends the wait with an error.
        ctx.wait(Wait { ends_without_key: true, due_ms: delivery.due_ms, ..wait });
    }
    Ok(by_stream(ctx, found))
}

fn from_arg(word: &[u8]) -> Outcome<From> {
    match word {
        b">" => Ok(From::New),
        b"$" => fail(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
             result set.",
        ),
        // The greatest ID is what > stands for in Redis.
        word => Ok(match Id::arg(word)? {
            Id::MAX => From::New,
            id => From::History(id),
        }),
    }
}

impl Delivery<'_> {
    /// Reads each stream. The results are in argument order.
    fn read(
        &mut self,
        ctx: &mut Ctx<'_>,
        plan: Vec<(usize, &Bytes, From)>,
        group: &Bytes,
    ) -> Outcome<Vec<(Bytes, Vec<Reply>)>> {
        let mut found = Vec::new();
        for (place, key, from) in plan {
            let Some(stream) = Stream::open(ctx, key)? else { continue };
            let mut group = editor(&stream, ctx, key, group, IN_XREADGROUP)?;
            group.mark_seen(ctx, self.consumer)?;
            let entries = match from {
                From::New => {
                    Some(self.claim_and_deliver(ctx, &stream, &mut group)?).filter(|entries| !entries.is_empty())
                }
                From::History(after) => Some(self.repeat(ctx, &stream, &mut group, after)?),
            };
            group.commit(ctx)?;
            found.extend(entries.map(|entries| (place, (key.clone(), entries))));
        }
        found.sort_by_key(|(place, _)| *place);
        Ok(found.into_iter().map(|(_, stream)| stream).collect())
    }

    /// With CLAIM, idle pending entries come first, and every entry has its idle time and its earlier deliveries.
    fn claim_and_deliver(&mut self, ctx: &mut Ctx<'_>, stream: &Stream, group: &mut Editor<'_>) -> Outcome<Vec<Reply>> {
        let Some(idle_ms) = self.request.claim_idle_ms else {
            return Ok(self.deliver(ctx, stream, group, self.request.count)?.into_iter().map(entry::shown).collect());
        };
        let mut entries = self.claim(ctx, stream, group, idle_ms)?;
        let new = self.deliver(ctx, stream, group, self.request.count - entries.len() as u64)?;
        entries.extend(new.into_iter().map(|entry| with_deliveries(entry, 0, 0)));
        Ok(entries)
    }

    /// Takes over the group's entries that have been idle for `idle_ms`, longest idle first. Deleted entries stay pending.
    /// Stops at the effects or reply limit.
    fn claim(
        &mut self,
        ctx: &mut Ctx<'_>,
        stream: &Stream,
        group: &mut Editor<'_>,
        idle_ms: u64,
    ) -> Outcome<Vec<Reply>> {
        let now_ms = ctx.env.now_ms;
        // No waiter is woken when another consumer's entry becomes pending, so a blocked one looks again.
        let (mut idle, mut due_ms) = (Vec::new(), now_ms.saturating_add(idle_ms.max(CLAIM_RECHECK_MIN_MS)));
        // Pending entries are stored by ID, so the longest idle one can be anywhere.
        stream.each_pending(ctx, &group.group, (Id::MIN, Id::MAX), false, |id, pending| {
            if pending.idle_ms(now_ms) >= idle_ms {
                idle.push(Reverse((pending.delivered_ms, id)));
            } else {
                due_ms = due_ms.min(pending.delivered_ms.saturating_add(idle_ms));
            }
            ControlFlow::Continue(())
        })?;
        self.due_ms = self.due_ms.into_iter().chain([due_ms]).min();
        let (mut idle, mut claimed) = (BinaryHeap::from(idle), Vec::new());
        while (claimed.len() as u64) < self.request.count && self.changes_left > 0 {
            let Some(Reverse((_, id))) = idle.pop() else { break };
            let (Some(old), Some(words)) = (group.pending(ctx, id)?, stream.entry(ctx, id)?) else { continue };
            let count = old.count.saturating_add(1);
            if !group.group.policy.allows(count) {
                group.dead_letter(ctx, id, &old)?;
            } else if entry::fits(&mut self.meter, &words) {
                let pending = Pending { delivered_ms: now_ms, count, consumer: self.consumer.clone() };
                group.put_pending(ctx, id, Some(&old), &pending)?;
                claimed.push(with_deliveries((id, words), old.idle_ms(now_ms), old.count));
            } else {
                break;
            }
            self.changes_left -= 1;
        }
        if !claimed.is_empty() {
            group.mark_active(ctx, self.consumer)?;
        }
        Ok(claimed)
    }

    /// Delivers up to `count` new entries, which become pending. Stops at the effects or reply limit; the next call
    /// delivers the rest.
    fn deliver(
        &mut self,
        ctx: &mut Ctx<'_>,
        stream: &Stream,
        group: &mut Editor<'_>,
        count: u64,
    ) -> Outcome<Vec<Entry>> {
        let Some(from) = group.group.last.next().filter(|_| count > 0) else { return Ok(Vec::new()) };
        let to = group.group.policy.due_up_to(ctx.env.now_ms);
        let keeps = !self.request.no_ack;
        let count = if keeps { count.min(self.changes_left) } else { count };
        let (entries, _) = entry::up_to(stream, ctx, (from, to), false, count, &mut self.meter)?;
        if entries.is_empty() && to < Id::MAX && self.request.block.is_some() {
            let held_back = stream.first_from(ctx, from)?.map(|id| group.group.policy.due_ms(id));
            self.due_ms = self.due_ms.into_iter().chain(held_back).min();
        }
        for (id, _) in &entries {
            // The counter is only good while no entry was skipped. At the end of the stream it is known exactly, which
            // also repairs one that Redis 7.0 or an earlier release let drift.
            let skips = group.group.last < stream.meta.first || stream.meta.has_holes_from(group.group.last);
            if group.group.read.is_some() && !skips && *id != stream.meta.last {
                group.group.read = group.group.read.map(|n| n.saturating_add(1));
            } else {
                group.group.read = stream.meta.added_up_to(*id);
            }
            group.group.last = *id;
            if keeps {
                let old = group.pending(ctx, *id)?;
                let pending = Pending { delivered_ms: ctx.env.now_ms, count: 1, consumer: self.consumer.clone() };
                group.put_pending(ctx, *id, old.as_ref(), &pending)?;
            }
        }
        if keeps && !entries.is_empty() {
            self.changes_left -= entries.len() as u64;
            group.mark_active(ctx, self.consumer)?;
        }
        Ok(entries)
    }

    /// Redelivers the consumer's pending entries after an ID. Deleted entries are returned as IDs only.
    fn repeat(&mut self, ctx: &mut Ctx<'_>, stream: &Stream, group: &mut Editor<'_>, after: Id) -> Outcome<Vec<Reply>> {
        let History { found, exhausted } = self.history(ctx, stream, group, after)?;
        let Some(changes_left) = self.changes_left.checked_sub(found.len() as u64) else {
            return fail(EFFECTS_TOO_LARGE);
        };
        self.changes_left = changes_left;
        for (id, old) in exhausted {
            group.dead_letter(ctx, id, &old)?;
        }
        for (id, old, entry) in &found {
            if entry.is_some() {
                let now = Pending { delivered_ms: ctx.env.now_ms, count: old.count.saturating_add(1), ..old.clone() };
                group.put_pending(ctx, *id, Some(old), &now)?;
            }
        }
        let shown = found.into_iter().map(|(id, _, entry)| match entry {
            Some(words) => entry::shown((id, words)),
            None => Reply::Array(vec![id.reply(), Reply::NullArray]),
        });
        Ok(shown.collect())
    }

    /// The consumer's pending entries after an ID: up to COUNT, and at most one more than the effects limit allows.
    fn history(&mut self, ctx: &Ctx<'_>, stream: &Stream, group: &mut Editor<'_>, after: Id) -> Outcome<History> {
        let mut history = History { found: Vec::new(), exhausted: Vec::new() };
        let Some(consumer) = group.consumer(ctx, self.consumer)?.copied() else { return Ok(history) };
        let count = self.request.count.min(self.changes_left + 1);
        let mut next = after.next();
        while let Some(from) = next.take().filter(|_| history.exhausted.len() < EXHAUSTED_MAX) {
            let missing = count - history.found.len() as u64;
            let ids = stream.owned(ctx, &group.group, &consumer, (from, Id::MAX), missing)?;
            // Entries at their delivery limit do not count, so read on.
            next = ids.last().filter(|_| missing > 0 && ids.len() as u64 == missing).and_then(|id| id.next());
            for id in ids {
                let Some(old) = group.pending(ctx, id)? else { continue };
                let entry = stream.entry(ctx, id)?;
                let fits = match &entry {
                    Some(_) if !group.group.policy.allows(old.count.saturating_add(1)) => {
                        history.exhausted.push((id, old));
                        continue;
                    }
                    Some(words) => entry::fits(&mut self.meter, words),
                    None => self.meter.fits(2 * REPLY_ELEMENT_BYTES),
                };
                if !fits {
                    return fail(REPLY_TOO_LARGE);
                }
                history.found.push((id, old, entry));
            }
        }
        Ok(history)
    }
}

/// An entry as CLAIM returns it.
fn with_deliveries((id, words): Entry, idle_ms: u64, deliveries: u64) -> Reply {
    let number = |n: u64| Reply::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    let words = Reply::Array(words.into_iter().map(Reply::Bulk).collect());
    Reply::Array(vec![id.reply(), words, number(idle_ms), number(deliveries)])
}

/// A consumer's pending entries, read for redelivery.
struct History {
    /// To be delivered, with their fields and values unless they were deleted.
    found: Vec<(Id, Pending, Option<Vec<Bytes>>)>,
    /// Delivered as often as the group's policy allows.
    exhausted: Vec<(Id, Pending)>,
}
