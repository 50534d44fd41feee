//! Changing the order of a larger sorted set.
//!
//! Which run an entry belongs to would take a search in ordered records on each level. So the leader keeps an outline of sets that it
//! changes: their sections, and the blocks of those sections that it came by. A command counts there, and writes the counts that are
//! others than before when it is done.

use super::order::{BLOCKS, ENTRIES, ENTRIES_MAX, Order, SECTIONS, fence};
use super::span::Span;
use crate::ctx::{Ctx, owned};
use crate::records::{KeyBuf, damaged};
use crate::reply::Outcome;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Memory that a shard's outlines take at most, in bytes, but for the sections of the set that was changed last, one for some thousand
/// members. It is enough for the blocks of a million members.
const OUTLINES_BYTES_MAX: usize = 2 << 20;

/// The outlines of the sets that were changed lately, as of the last proposal. When they take too
/// much, all are forgotten: they are read again as they are needed.
#[derive(Debug, Default)]
pub(crate) struct Outlines {
    /// Not by their versions alone: shards that were merged have given out the same ones.
    by_set: BTreeMap<Order, Outline>,
    bytes: usize,
}

/// What is known of the runs of one set.
#[derive(Debug, Default)]
pub(crate) struct Outline {
    sections: Vec<Run>,
    /// Levels and fences of runs that may count something else than their records say.
    changed: Vec<(usize, KeyBuf)>,
    /// Memory that it takes at most.
    bytes: usize,
}

/// The entries from a place to the next run of the level.
#[derive(Debug)]
struct Run {
    fence: KeyBuf,
    count: u64,
    /// What its record says; 0 if it has none.
    stored: u64,
    /// The runs of the level below in it. None are there when they are not known.
    below: Vec<Run>,
}

impl Run {
    fn bytes(&self) -> usize {
        size_of::<Run>() + self.fence.len()
    }
}

impl Outlines {
    fn take(&mut self, set: &Order) -> Option<Outline> {
        let outline = self.by_set.remove(set)?;
        self.bytes -= outline.bytes;
        Some(outline)
    }

    fn keep(&mut self, set: &Order, mut outline: Outline) {
        if self.bytes + outline.bytes > OUTLINES_BYTES_MAX {
            *self = Outlines::default();
        }
        if outline.bytes > OUTLINES_BYTES_MAX {
            outline.forget_blocks();
        }
        self.bytes += outline.bytes;
        self.by_set.insert(set.clone(), outline);
    }
}

impl Outline {
    /// The outline of a set that is about to be changed. It is nobody else's until `close`, so a command that fails leaves none that
    /// is wrong.
    pub(super) fn open(ctx: &mut Ctx<'_>, order: &Order) -> Outcome<Outline> {
        if let Some(known) = ctx.txn()?.overlay.numbers.outlines.take(order) {
            // A miss would lose it.
            storage::allow_waiting();
            return Ok(known);
        }
        let mut sections = read(ctx, order, SECTIONS, &Span::all())?;
        if sections.is_empty() {
            // Nobody has summed up the blocks yet.
            let below = read(ctx, order, BLOCKS, &Span::all())?;
            let count = below.iter().map(|run| run.count).sum();
            if let Some(fence) = below.first().map(|run| run.fence.clone()) {
                sections.push(Run { fence, count, stored: 0, below });
            }
        }
        let runs = sections.iter().flat_map(|section| std::iter::once(section).chain(&section.below));
        let bytes = runs.map(Run::bytes).sum();
        Ok(Outline { sections, changed: Vec::new(), bytes })
    }

    /// Writes the counts that changed, and keeps the outline for the next command.
    pub(super) fn close(mut self, ctx: &mut Ctx<'_>, order: &Order) -> Outcome<()> {
        for (level, fence) in std::mem::take(&mut self.changed) {
            let Some(run) = self.run(level, &fence).filter(|run| run.count != run.stored) else { continue };
            run.stored = run.count;
            order.put_run(ctx, level, &fence, run.count)?;
        }
        ctx.txn()?.overlay.numbers.outlines.keep(order, self);
        Ok(())
    }

    /// Writes the record of an entry that has none.
    pub(super) fn insert(&mut self, ctx: &mut Ctx<'_>, order: &Order, place: &[u8]) -> Outcome<()> {
        ctx.put_part(order.key(ENTRIES, place), &[])?;
        let mut change = Change { ctx, order, place, changed: &mut self.changed, bytes: &mut self.bytes };
        change.insert(&mut self.sections, &[], &Span::all().to, SECTIONS)
    }

    /// Deletes the record of an entry.
    pub(super) fn remove(&mut self, ctx: &mut Ctx<'_>, order: &Order, place: &[u8]) -> Outcome<()> {
        ctx.txn()?.delete(owned(&order.key(ENTRIES, place)));
        let mut change = Change { ctx, order, place, changed: &mut self.changed, bytes: &mut self.bytes };
        change.remove(&mut self.sections, &Span::all().to, SECTIONS)
    }

    /// The known run of a level that begins at `fence`.
    fn run(&mut self, level: usize, fence: &[u8]) -> Option<&mut Run> {
        let mut runs = &mut self.sections;
        for _ in level..SECTIONS {
            let at = holder(runs, fence)?;
            runs = &mut runs[at].below;
        }
        let at = holder(runs, fence)?;
        runs.get_mut(at).filter(|run| run.fence[..] == *fence)
    }

    fn forget_blocks(&mut self) {
        self.sections.iter_mut().for_each(|section| section.below = Vec::new());
        self.bytes = self.sections.iter().map(Run::bytes).sum();
    }
}

/// The runs of a level that begin inside a span.
fn read(ctx: &Ctx<'_>, order: &Order, level: usize, span: &Span) -> Outcome<Vec<Run>> {
    let mut runs = Vec::new();
    order.scan(ctx, level, span, false, |fence, count| {
        runs.push(Run { fence: KeyBuf::from_slice(fence), count, stored: count, below: Vec::new() });
        ControlFlow::Continue(())
    })?;
    Ok(runs)
}

/// Which of neighbouring runs holds a place: the last one that does not begin behind it.
fn holder(runs: &[Run], place: &[u8]) -> Option<usize> {
    runs.partition_point(|run| run.fence[..] <= *place).checked_sub(1)
}

/// One of neighbouring runs and where it ends, when all of them end at `end`.
fn with_end<'r>(runs: &'r mut [Run], at: usize, end: &'r KeyBuf) -> (&'r mut Run, &'r KeyBuf) {
    let (before, behind) = runs.split_at_mut(at + 1);
    (&mut before[at], behind.first().map_or(end, |next| &next.fence))
}

/// An entry that comes or goes, on its way through the levels.
struct Change<'c, 'a> {
    ctx: &'c mut Ctx<'a>,
    order: &'c Order,
    place: &'c [u8],
    changed: &'c mut Vec<(usize, KeyBuf)>,
    bytes: &'c mut usize,
}

impl Change<'_, '_> {
    /// Counts the entry in one of `runs`, which are all between `start` and `end`.
    fn insert(&mut self, runs: &mut Vec<Run>, start: &[u8], end: &KeyBuf, level: usize) -> Outcome<()> {
        let place = self.place;
        let first = || KeyBuf::from_slice(fence(&[], place).max(start));
        if runs.is_empty() {
            runs.push(self.created(first(), 0, Vec::new()));
        }
        let at = holder(runs, self.place).unwrap_or(0);
        if self.place < &runs[at].fence[..] {
            // There is none before it, so it begins earlier from here on.
            self.erase(&runs[at], level)?;
            (runs[at].fence, runs[at].stored) = (first(), 0);
            *self.bytes += runs[at].fence.len();
        }
        let (run, end) = with_end(runs, at, end);
        if level > BLOCKS {
            self.know_below(run, end, level)?;
            self.insert(&mut run.below, &run.fence, end, level - 1)?;
        }
        run.count += 1;
        self.changed.push((level, run.fence.clone()));
        if run.count > ENTRIES_MAX[level] {
            let upper = self.split(run, end, level)?;
            self.changed.push((level, upper.fence.clone()));
            runs.insert(at + 1, upper);
        }
        Ok(())
    }

    /// Subtracts the entry from the one of `runs` that holds it.
    fn remove(&mut self, runs: &mut Vec<Run>, end: &KeyBuf, level: usize) -> Outcome<()> {
        let Some(at) = holder(runs, self.place) else { return Err(damaged("an entry in no block").into()) };
        let (run, end) = with_end(runs, at, end);
        if level > BLOCKS {
            self.know_below(run, end, level)?;
            self.remove(&mut run.below, end, level - 1)?;
        }
        run.count = run.count.saturating_sub(1);
        if run.count > 0 {
            self.changed.push((level, run.fence.clone()));
            return Ok(());
        }
        let gone = runs.remove(at);
        self.erase(&gone, level)
    }

    /// Gives the upper half of a run to a new one.
    fn split(&mut self, run: &mut Run, end: &KeyBuf, level: usize) -> Outcome<Run> {
        let half = run.count / 2;
        let (mut upper, mut begins) = (0, None);
        let mut see = |place: &[u8], count: u64| {
            if let Some(first) = &mut begins {
                // This is the last entry of the lower half.
                let first: &mut KeyBuf = first;
                first.truncate(fence(place, first).len());
                first.shrink_to_fit();
                return ControlFlow::Break(());
            }
            upper += count;
            if upper < half {
                return ControlFlow::Continue(());
            }
            begins = Some(KeyBuf::from_slice(place));
            // A section begins exactly where one of its blocks does.
            if level > BLOCKS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if level > BLOCKS {
            let _ = run.below.iter().rev().try_for_each(|below| see(&below.fence, below.count));
        } else {
            let inside = Span { from: run.fence.clone(), to: end.clone() };
            self.order.scan(self.ctx, ENTRIES, &inside, true, see)?;
        }
        let lower = run.count.checked_sub(upper).filter(|lower| *lower > 0);
        let Some((fence, lower)) = begins.zip(lower) else {
            return Err(damaged("a run with fewer entries than it counts").into());
        };
        run.count = lower;
        let below = run.below.split_off(run.below.partition_point(|below| below.fence < fence));
        Ok(self.created(fence, upper, below))
    }

    /// Reads the runs of the next level in a run that ends at `end`, unless they are known.
    fn know_below(&mut self, run: &mut Run, end: &KeyBuf, level: usize) -> Outcome<()> {
        if run.below.is_empty() && run.count > 0 {
            run.below = read(self.ctx, self.order, level - 1, &Span { from: run.fence.clone(), to: end.clone() })?;
            *self.bytes += run.below.iter().map(Run::bytes).sum::<usize>();
            if run.below.is_empty() {
                return Err(damaged("a section without blocks").into());
            }
        }
        Ok(())
    }

    fn created(&mut self, fence: KeyBuf, count: u64, below: Vec<Run>) -> Run {
        let run = Run { fence, count, stored: 0, below };
        *self.bytes += run.bytes();
        run
    }

    /// Deletes the record of a run, if it has one.
    fn erase(&mut self, run: &Run, level: usize) -> Outcome<()> {
        if run.stored > 0 {
            self.ctx.txn()?.delete(owned(&self.order.key(level, &run.fence)));
        }
        Ok(())
    }
}
