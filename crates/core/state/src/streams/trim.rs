//! XTRIM, and the options by which XADD trims.

use super::groups::{References, acknowledge_up_to, check_effects, is_referenced};
use super::id::Id;
use super::stream::Stream;
use crate::ctx::Ctx;
use crate::parse::{int_arg, is};
use crate::reply::{Outcome, SYNTAX, fail};
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::ControlFlow;

/// Most entries that `~` removes without a LIMIT, as in Redis with its default node size.
const APPROXIMATE_LIMIT: u64 = 10_000;

/// `~` removes entries in units of a Redis radix-tree node, so most XADDs with `~` remove nothing.
pub(super) const NODE_ENTRIES: u64 = 100;

/// A node of Redis also ends before it reaches this size, so a `~` keeps fewer large entries than small ones.
const NODE_BYTES: usize = 4096;

/// Approximate overhead of an entry in a node, in bytes.
const ENTRY_BYTES: usize = 8;

/// IDs that `ACKED` reads at once.
const STEP: usize = 256;

/// Up to this many entries are deleted one by one; more are left to background deletion as a span.
const DELETED_AT_ONCE_MAX: u64 = 128;

/// Which entries to trim.
#[derive(Clone, Copy, Debug)]
enum Strategy {
    /// All but the newest so many.
    MaxLen(u64),
    /// All before an ID.
    MinId(Id),
}

/// A request to trim at most `limit` entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    strategy: Strategy,
    limit: u64,
    /// Whether only whole nodes are removed.
    approximate: bool,
    references: References,
}

/// Reads the options of trimming one by one.
#[derive(Default)]
pub(super) struct Options {
    strategy: Option<Strategy>,
    approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl Options {
    /// Consumes a leading trim option and returns the remaining arguments; `None` if `words` does not start with one.
    pub(super) fn take<'w>(&mut self, words: &'w [Bytes]) -> Outcome<Option<&'w [Bytes]>> {
        let [option, rest @ ..] = words else { return Ok(None) };
        if let Some(references) = References::named(option).filter(|_| self.references.is_none()) {
            self.references = Some(references);
            return Ok(Some(rest));
        }
        if rest.is_empty() {
            return Ok(None);
        }
        if is(option, "limit") {
            let limit = int_arg(&rest[0])?;
            let Ok(limit) = u64::try_from(limit) else { return fail("ERR The LIMIT argument must be >= 0.") };
            self.limit = Some(limit);
            return Ok(Some(&rest[1..]));
        }
        let by_length = is(option, "maxlen");
        if !by_length && !is(option, "minid") {
            return Ok(None);
        }
        if self.strategy.is_some() {
            return fail("ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
        }
        let (approximate, rest) = match rest {
            [mark, rest @ ..] if mark == "~" && !rest.is_empty() => (true, rest),
            [mark, rest @ ..] if mark == "=" && !rest.is_empty() => (false, rest),
            rest => (false, rest),
        };
        self.approximate = approximate;
        self.strategy = Some(if by_length {
            match u64::try_from(int_arg(&rest[0])?) {
                Ok(length) => Strategy::MaxLen(length),
                Err(_) => return fail("ERR The MAXLEN argument must be >= 0."),
            }
        } else {
            Strategy::MinId(Id::arg(&rest[0])?)
        });
        Ok(Some(&rest[1..]))
    }

    /// The combined request; `None` for no trimming, which is an error if `mandatory`.
    pub(super) fn finish(self, mandatory: bool) -> Outcome<Option<Trim>> {
        if self.strategy.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            return fail("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
        }
        if self.strategy.is_none() && mandatory {
            return fail("ERR syntax error, XTRIM must be called with a trimming strategy");
        }
        if self.limit.is_some() && !self.approximate {
            return fail("ERR syntax error, LIMIT cannot be used without the special ~ option");
        }
        let limit = match self.limit {
            Some(0) => u64::MAX,
            Some(limit) => limit,
            None if self.approximate => APPROXIMATE_LIMIT,
            None => u64::MAX,
        };
        let references = self.references.unwrap_or_default();
        // As in Redis, the other choices look at each entry, and so trim exactly.
        let approximate = self.approximate && references == References::Keep;
        Ok(self.strategy.map(|strategy| Trim { strategy, limit, approximate, references }))
    }
}

pub(super) fn xtrim(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut options = Options::default();
    let mut rest = &cmd.args[2..];
    while !rest.is_empty() {
        rest = match options.take(rest)? {
            Some(rest) => rest,
            None => return fail(SYNTAX),
        };
    }
    let trim = options.finish(true)?;
    let Some(mut stream) = Stream::open(ctx, &cmd.args[1])? else { return Ok(Reply::Integer(0)) };
    let removed = undo_if_refused(ctx, trim, |ctx| trim.map_or(Ok(0), |trim| trim.run(ctx, &mut stream, None)))?;
    stream.commit(ctx)?;
    if removed > 0 {
        stream.notify(ctx, "xtrim")?;
    }
    Ok(Reply::Integer(removed as i64))
}

/// Runs a command that trims. With `DELREF` or `ACKED` it may exceed the limit of effects after its first change.
pub(super) fn undo_if_refused<T>(
    ctx: &mut Ctx<'_>,
    trim: Option<Trim>,
    run: impl FnOnce(&mut Ctx<'_>) -> Outcome<T>,
) -> Outcome<T> {
    if trim.is_none_or(|trim| trim.references == References::Keep) {
        return run(ctx);
    }
    ctx.staging()?.save();
    let outcome = run(ctx);
    let staging = ctx.staging()?;
    if outcome.is_ok() {
        staging.keep()
    } else {
        staging.undo()
    }
    outcome
}

impl Trim {
    /// Removes old entries, and returns how many. `appended` is the size of the entry that XADD has just added.
    pub(super) fn run(&self, ctx: &mut Ctx<'_>, stream: &mut Stream, appended: Option<usize>) -> Outcome<u64> {
        if self.references == References::Respect {
            return self.remove_unreferenced(ctx, stream);
        }
        let too_many = match self.strategy {
            Strategy::MaxLen(length) => stream.meta.count.saturating_sub(length).min(self.limit),
            Strategy::MinId(min) => from_front(ctx, stream, |id, seen| id < min && seen < self.limit)?.0,
        };
        let by_count = self.round_to_nodes(stream, too_many);
        self.remove_front(ctx, stream, by_count)?;
        let by_size = full_nodes(ctx, stream, too_many - by_count, appended)?;
        self.remove_front(ctx, stream, by_size)?;
        Ok(by_count + by_size)
    }

    fn remove_front(&self, ctx: &mut Ctx<'_>, stream: &mut Stream, removed: u64) -> Outcome<()> {
        if removed == 0 {
            return Ok(());
        }
        let kept = stream.meta.count - removed;
        let (first, ids) = if removed > DELETED_AT_ONCE_MAX && kept < removed {
            // The end is nearer than the front.
            (from_end(ctx, stream, kept)?, Vec::new())
        } else {
            let (_, first, ids) = from_front(ctx, stream, |_, seen| seen < removed)?;
            (first, ids)
        };
        if self.references == References::Delete {
            acknowledge_up_to(ctx, stream, first.and_then(Id::prev).unwrap_or(Id::MAX))?;
        }
        stream.drop_front(ctx, removed, first, (removed <= DELETED_AT_ONCE_MAX).then_some(&ids[..]))
    }

    /// Removes the oldest entries that no group refers to, skipping the others.
    fn remove_unreferenced(&self, ctx: &mut Ctx<'_>, stream: &mut Stream) -> Outcome<u64> {
        let groups = stream.groups(ctx)?;
        let delivered = groups.iter().map(|(_, group)| group.last).min().unwrap_or(Id::MAX);
        let (wanted, last) = match self.strategy {
            Strategy::MaxLen(length) => (stream.meta.count.saturating_sub(length).min(self.limit), delivered),
            Strategy::MinId(min) => (self.limit, delivered.min(min.prev().unwrap_or(Id::MIN))),
        };
        let (mut leading, mut scattered, mut has_gap) = (0, Vec::new(), false);
        let mut next = Some(Id::MIN);
        while let Some(from) = next {
            let step = (wanted - leading - scattered.len() as u64).min(STEP as u64) as usize;
            if step == 0 {
                break;
            }
            let mut ids = Vec::new();
            stream.each(ctx, (from, last), false, |id, _| {
                ids.push(id);
                if ids.len() < step { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            next = ids.last().filter(|_| ids.len() == step).and_then(|id| id.next());
            for id in ids {
                match is_referenced(ctx, stream, groups.iter().map(|(_, group)| group), id)? {
                    true => has_gap = true,
                    false if has_gap => scattered.push(id),
                    false => leading += 1,
                }
            }
            check_effects(scattered.len() as u64, b"")?;
        }
        self.remove_front(ctx, stream, leading)?;
        stream.drop_read(ctx, &scattered)?;
        Ok(leading + scattered.len() as u64)
    }

    /// Rounds `too_many` down to a node boundary for `~`. Nodes begin at every hundredth entry ever added, and the last
    /// node ends with the stream.
    fn round_to_nodes(&self, stream: &Stream, too_many: u64) -> u64 {
        if too_many == stream.meta.count {
            return too_many;
        }
        let gone = stream.meta.added.saturating_sub(stream.meta.count);
        let begun = if self.approximate { gone.saturating_add(too_many) % NODE_ENTRIES } else { 0 };
        too_many.saturating_sub(begun)
    }
}

/// How many of the first `spare` entries fill nodes by their size.
fn full_nodes(ctx: &Ctx<'_>, stream: &Stream, spare: u64, appended: Option<usize>) -> Outcome<u64> {
    // Reading them for each XADD would slow down streams of small entries. It suffices when entries like the new one
    // would fill a node, and each time their number has doubled.
    let may_fill = |bytes: usize| (spare as usize + 1).saturating_mul(bytes + ENTRY_BYTES) >= NODE_BYTES;
    if spare == 0 || !(spare.is_power_of_two() || appended.is_none_or(may_fill)) {
        return Ok(0);
    }
    let (mut seen, mut full, mut bytes) = (0, 0, 0);
    stream.each(ctx, (Id::MIN, Id::MAX), false, |_, entry| {
        let size = entry.len() + ENTRY_BYTES;
        if bytes + size >= NODE_BYTES {
            (full, bytes) = (seen, 0);
        }
        (seen, bytes) = (seen + 1, bytes + size);
        if seen <= spare { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(full)
}

/// The `count`th entry from the end.
fn from_end(ctx: &Ctx<'_>, stream: &Stream, count: u64) -> Outcome<Option<Id>> {
    let (mut seen, mut found) = (0, None);
    if count > 0 {
        stream.each(ctx, (Id::MIN, Id::MAX), true, |id, _| {
            (seen, found) = (seen + 1, Some(id));
            if seen < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    Ok(found)
}

/// Scans the leading entries that `goes` selects for removal. Returns their number, the ID of the first entry that
/// stays, and their IDs up to `DELETED_AT_ONCE_MAX`.
fn from_front(ctx: &Ctx<'_>, stream: &Stream, goes: impl Fn(Id, u64) -> bool) -> Outcome<(u64, Option<Id>, Vec<Id>)> {
    let (mut seen, mut first, mut ids) = (0, None, Vec::new());
    stream.each(ctx, (Id::MIN, Id::MAX), false, |id, _| {
        if !goes(id, seen) {
            first = Some(id);
            return ControlFlow::Break(());
        }
        seen += 1;
        if seen <= DELETED_AT_ONCE_MAX {
            ids.push(id);
        }
        ControlFlow::Continue(())
    })?;
    Ok((seen, first, ids))
}
