//! Members chosen at random.

use super::{Members, Names, Pair};
use crate::ctx::Ctx;
use crate::parse::{REPLY_ELEMENT_BYTES, REPLY_LIMIT_BYTES, ReplyMeter, is, magnitude_arg};
use crate::reply::{OUT_OF_RANGE, Outcome, REPLY_TOO_LARGE, SYNTAX, fail};
use bytes::Bytes;
use command::{Command, Reply};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Collections up to this size are read in full, so that sampling is exactly uniform.
const READ_ALL_MAX: u64 = 128;

/// Members after a random position among which one draw chooses.
const WINDOW: u64 = 32;

/// The cost of one seek, in members read sequentially: half a window, plus the seek itself.
const SEEK_COST: u64 = WINDOW;

/// Most neighbours taken per seek when many members are wanted. They are in hash order, so they are unrelated.
const RUN_MAX: usize = 8;

const _: () = assert!(WINDOW + RUN_MAX as u64 <= READ_ALL_MAX, "a window wraps around at most once");

/// HRANDFIELD and ZRANDMEMBER: one name, or `count` names. The option named by `with` adds each name's value, formatted by `show`.
pub(crate) fn random<M: Members>(
    ctx: &mut Ctx<'_>,
    cmd: &Command,
    open: impl FnOnce(&mut Ctx<'_>, &[u8]) -> Outcome<Option<M>>,
    with: &str,
    show: impl Fn(Bytes) -> Reply,
) -> Outcome {
    let Some(count) = cmd.args.get(2) else {
        let Some(members) = open(ctx, &cmd.args[1])? else { return Ok(Reply::Null) };
        let drawn = draw(ctx, &Names(&members), 1, false)?;
        return Ok(drawn.into_iter().next().map(|(name, _)| name).into());
    };
    let count = magnitude_arg(count)?;
    let with_values = match &cmd.args[3..] {
        [] => false,
        [word] if is(word, with) => true,
        _ => return fail(SYNTAX),
    };
    if with_values && !(-(i64::MAX / 2)..=i64::MAX / 2).contains(&count) {
        return fail(OUT_OF_RANGE);
    }
    let Some(members) = open(ctx, &cmd.args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let (count, repeat) = (count.unsigned_abs(), count < 0);
    let drawn =
        if with_values { draw(ctx, &members, count, repeat)? } else { draw(ctx, &Names(&members), count, repeat)? };
    let mut out = Vec::with_capacity(drawn.len() * (1 + usize::from(with_values)));
    for (name, value) in drawn {
        match (with_values, ctx.env.resp3) {
            (false, _) => out.push(Reply::Bulk(name)),
            (true, false) => out.extend([Reply::Bulk(name), show(value)]),
            (true, true) => out.push(Reply::Array(vec![Reply::Bulk(name), show(value)])),
        }
    }
    Ok(Reply::Array(out))
}

/// Samples `count` members: with replacement if `repeat`, else distinct members, at most all.
pub(crate) fn draw(ctx: &mut Ctx<'_>, members: &impl Members, count: u64, repeat: bool) -> Outcome<Vec<Pair>> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let is_sought = |len: u64| !members.is_inline() && len > READ_ALL_MAX && count < len / SEEK_COST;
    let len = if members.is_counted() { members.count()? } else { visited(ctx, members, is_sought)? };
    if !repeat && count >= len {
        return members.all(ctx);
    }
    if count > (REPLY_LIMIT_BYTES / REPLY_ELEMENT_BYTES) as u64 {
        return fail(REPLY_TOO_LARGE);
    }
    if is_sought(len) { seek(ctx, members, count as usize, repeat) } else { pick(ctx, members, len, count, repeat) }
}

/// Counts the members by scanning, and stops once `enough` accepts the count.
fn visited(ctx: &Ctx<'_>, members: &impl Members, enough: impl Fn(u64) -> bool) -> Outcome<u64> {
    let mut len = 0;
    members.each(ctx, 0, &mut |_, _, _| {
        len += 1;
        if enough(len) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(len)
}

/// Draws indexes below `len`, collects those members in one scan, and shuffles them.
fn pick(ctx: &mut Ctx<'_>, members: &impl Members, len: u64, count: u64, repeat: bool) -> Outcome<Vec<Pair>> {
    let mut indexes = if repeat { (0..count).map(|_| ctx.rng.below(len)).collect() } else { distinct(ctx, len, count) };
    indexes.sort_unstable();
    let mut indexes = indexes.into_iter().peekable();
    let mut meter = ReplyMeter::default();
    let mut fits = true;
    let mut index = 0;
    let mut out = Vec::new();
    members.each(ctx, 0, &mut |_, name, value| {
        while fits && indexes.next_if_eq(&index).is_some() {
            fits = meter.fits(name.len() + value.len());
            out.push((name.clone(), value.clone()));
        }
        index += 1;
        if fits && indexes.peek().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if !fits {
        return fail(REPLY_TOO_LARGE);
    }
    Ok(shuffled(ctx, out))
}

fn shuffled(ctx: &mut Ctx<'_>, mut pairs: Vec<Pair>) -> Vec<Pair> {
    for last in (1..pairs.len()).rev() {
        pairs.swap(last, ctx.rng.below(last as u64 + 1) as usize);
    }
    pairs
}

/// A uniform sample of `count` distinct numbers below `len` (selection sampling).
fn distinct(ctx: &mut Ctx<'_>, len: u64, count: u64) -> Vec<u64> {
    debug_assert!(count <= len, "a sample without replacement is no larger than its population");
    let mut wanted = count;
    let taken = |n: &u64| {
        let taken = ctx.rng.below(len - n) < wanted;
        wanted -= u64::from(taken);
        taken
    };
    (0..len).filter(taken).collect()
}

/// Samples a large collection by seeking to random positions. It is only as uniform as the names' hashes are spaced.
fn seek(ctx: &mut Ctx<'_>, members: &impl Members, count: usize, repeat: bool) -> Outcome<Vec<Pair>> {
    /// Draws per wanted member, repetitions included, before the search ends.
    const ATTEMPTS: usize = 32;
    let mut meter = ReplyMeter::default();
    let mut out = Vec::new();
    let mut seen: BTreeSet<Bytes> = BTreeSet::new();
    let run = (count / WINDOW as usize).clamp(1, RUN_MAX);
    for _ in 0..count * ATTEMPTS {
        if out.len() == count {
            break;
        }
        let found = seek_run(ctx, members, run.min(count - out.len()))?;
        if found.is_empty() {
            break;
        }
        for pair in found.into_iter().filter(|pair| repeat || seen.insert(pair.0.clone())) {
            if !meter.fits(pair.0.len() + pair.1.len()) {
                return fail(REPLY_TOO_LARGE);
            }
            out.push(pair);
        }
    }
    Ok(if run > 1 { shuffled(ctx, out) } else { out })
}

/// `len` neighbours, starting in the window after a random position. Wraps around at the end.
fn seek_run(ctx: &mut Ctx<'_>, members: &impl Members, len: usize) -> Outcome<Vec<Pair>> {
    let (mut skip, mut found) = (ctx.rng.below(WINDOW), Vec::with_capacity(len));
    for from in [ctx.rng.next_u64() as u32, 0] {
        members.each(ctx, from, &mut |_, name, value| {
            match skip.checked_sub(1) {
                Some(rest) => skip = rest,
                None => found.push((name, value)),
            }
            if found.len() == len { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if found.len() == len {
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::{Members, draw};
    use crate::ctx::Ctx;
    use crate::directory::Directory;
    use crate::env::{Env, Layout};
    use crate::read::reader;
    use crate::reply::Outcome;
    use bytes::Bytes;
    use std::cell::Cell;
    use std::collections::BTreeSet;
    use std::ops::ControlFlow;
    use stdx::Rng;
    use storage::{EngineError, View, Visit};

    /// `len` evenly spaced members.
    struct Many {
        len: u64,
        is_counted: bool,
        visits: Cell<u64>,
    }

    impl Many {
        fn new(len: u64) -> Many {
            Many { len, is_counted: true, visits: Cell::new(0) }
        }
    }

    impl Members for Many {
        fn count(&self) -> Outcome<u64> {
            Ok(self.len)
        }

        fn is_counted(&self) -> bool {
            self.is_counted
        }

        fn is_inline(&self) -> bool {
            false
        }

        fn each(
            &self,
            _: &Ctx<'_>,
            from: u32,
            visit: &mut dyn FnMut(u32, Bytes, Bytes) -> ControlFlow<()>,
        ) -> Outcome<()> {
            let step = u64::from(u32::MAX) / self.len;
            let _ = (u64::from(from).div_ceil(step)..self.len).try_for_each(|n| {
                self.visits.set(self.visits.get() + 1);
                visit((n * step) as u32, Bytes::copy_from_slice(&n.to_be_bytes()), Bytes::new())
            });
            Ok(())
        }
    }

    struct Nothing;

    impl View for Nothing {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(None)
        }

        fn scan(&self, _: &[u8], _: &[u8], _: Visit<'_>) -> Result<(), EngineError> {
            Ok(())
        }

        fn scan_reverse(&self, _: &[u8], _: &[u8], _: Visit<'_>) -> Result<(), EngineError> {
            Ok(())
        }
    }

    const ENV: Env = Env::at(0, Layout::Colocated);

    #[test]
    fn a_choice_costs_what_is_chosen_and_one_look_at_the_members_at_most() {
        let (directory, mut rng) = (Directory::new(), Rng::new(1));
        let mut ctx = reader(&Nothing, &directory, ENV, &mut rng);
        // All members are more than a reply holds.
        for (len, count, repeat, visits) in [
            (5_000_000, 600, false, 600 * 40),
            (5_000_000, 500, true, 500 * 40),
            (5_000_000, 100_000, false, 5_000_000),
            (5_000_000, 100_000, true, 5_000_000),
            (100_000, 600, true, 600 * 4),
            (4_000, 1, false, 32),
            (5_000, 4_000, false, 5_000),
            (100, 1_000, true, 100),
        ] {
            let members = Many::new(len);
            let Ok(drawn) = draw(&mut ctx, &members, count, repeat) else { panic!("{count} of {len} are refused") };
            assert_eq!(drawn.len() as u64, count);
            let visited = members.visits.get();
            assert!(visited <= visits, "{visited} visits for {count} of {len}");
            let different: BTreeSet<_> = drawn.iter().map(|(name, _)| name).collect();
            assert!(repeat || different.len() as u64 == count);
            assert!(count == 1 || !drawn.is_sorted(), "in random order");
        }
        assert!(draw(&mut ctx, &Many::new(5_000_000), 4_999_999, false).is_err());
    }

    #[test]
    fn members_that_are_not_counted_are_looked_at_until_they_are_enough() {
        let (directory, mut rng) = (Directory::new(), Rng::new(1));
        let mut ctx = reader(&Nothing, &directory, ENV, &mut rng);
        for (count, visits) in [(1, 128 + 100), (500, 501 * 32 + 500 * 40)] {
            let members = Many { is_counted: false, ..Many::new(5_000_000) };
            assert!(draw(&mut ctx, &members, count, false).is_ok_and(|drawn| drawn.len() as u64 == count));
            assert!(members.visits.get() <= visits, "{} visits for {count}", members.visits.get());
        }
    }

    #[test]
    fn the_first_and_the_last_members_come_as_often_as_others() {
        const LEN: u64 = 5_000;
        let (directory, mut rng) = (Directory::new(), Rng::new(1));
        let mut ctx = reader(&Nothing, &directory, ENV, &mut rng);
        let (mut first, mut last) = (0, 0);
        for _ in 0..40_000 {
            let Ok(drawn) = draw(&mut ctx, &Many::new(LEN), 1, false) else { panic!("one is refused") };
            let place = u64::from_be_bytes(drawn[0].0[..].try_into().expect("eight bytes"));
            first += u64::from(place < 32);
            last += u64::from(place >= LEN - 32);
        }
        // 256 are expected.
        assert!((190..=320).contains(&first) && (190..=320).contains(&last), "{first} and {last}");
    }
}
