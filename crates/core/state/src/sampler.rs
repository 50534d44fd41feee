//! Even samples of a range of records, however their keys cluster.
//!
//! A seek to a random position favours the records behind large gaps, and hash tags and TTLs leave huge ones. So a pass
//! scans the range, a little with each draw, and keeps a reservoir sample of positions (Vitter's algorithm R). These
//! become the cursors that draws read from. A draw advances its cursor, so that all records are reached.
//!
//! Invariants: memory is constant, and a draw reads a bounded amount. A sampler is local to a replica, and only ever a hint.

use crate::ctx::Ctx;
use crate::records::KeyBuf;
use bytes::Bytes;
use smallvec::SmallVec;
use std::ops::ControlFlow;
use stdx::Rng;
use storage::EngineError;

/// With this many cursors, the share of draws that a cluster of keys gets has a standard error of at most 3 %.
const CURSORS: usize = 256;

/// The scan credit, in records, that each draw and each millisecond adds.
const SCAN_RATE: u64 = 4;
/// The credit needed for a step, because a seek costs more than a record.
const STEP_MIN: u64 = 256;
/// The largest step, of about a millisecond. Every draw takes one until the first pass is complete.
const STEP_MAX: u64 = 4096;
/// Bytes that count as one more record.
const RECORD_BYTES: usize = 1024;

/// A record's key up to its hash, also in the expiry index. User keys can be very long.
type Position = SmallVec<[u8; POSITION_BYTES]>;
const POSITION_BYTES: usize = 24;

fn position(key: &[u8]) -> Position {
    Position::from_slice(&key[..key.len().min(POSITION_BYTES)])
}

/// The records that are drawn from.
pub(crate) struct Population<'a> {
    pub(crate) range: (KeyBuf, KeyBuf),
    /// A measure of its size. When that doubles or halves, the cursors are out of date.
    pub(crate) size: u64,
    /// Whether a cursor may start at a record.
    pub(crate) includes: &'a dyn Fn(&[u8]) -> bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    range: (KeyBuf, KeyBuf),
    size: u64,
    /// The sample of the last complete pass, and the number of records that it saw.
    cursors: Vec<Position>,
    counted: u64,
    pass: Pass,
    /// Records that the current pass may read.
    credit: u64,
    drawn_at_ms: u64,
}

#[derive(Debug, Default)]
struct Pass {
    /// Where the pass resumes; `None` at the start of the range.
    next: Option<KeyBuf>,
    seen: u64,
    reservoir: Vec<Position>,
}

/// The start of a draw.
pub(crate) struct Cursor<'a> {
    position: &'a mut Position,
    range: &'a (KeyBuf, KeyBuf),
    /// Whether the sample covers the whole range, rather than the part that the first pass has reached.
    pub(crate) is_even: bool,
}

impl Sampler {
    /// About how many records the population has.
    pub(crate) fn records(&self) -> u64 {
        self.counted.max(self.pass.seen)
    }

    /// A random cursor; `None` while no record was found.
    pub(crate) fn draw(
        &mut self,
        ctx: &Ctx<'_>,
        population: &Population<'_>,
        rng: &mut Rng,
    ) -> Result<Option<Cursor<'_>>, EngineError> {
        if self.range != population.range || !(self.size / 2..=self.size * 2).contains(&population.size) {
            *self = Sampler { range: population.range.clone(), size: population.size, ..Sampler::default() };
        }
        let elapsed_ms = ctx.env.now_ms.abs_diff(std::mem::replace(&mut self.drawn_at_ms, ctx.env.now_ms));
        let earned = if self.cursors.is_empty() { STEP_MAX } else { SCAN_RATE * (1 + elapsed_ms.min(STEP_MAX)) };
        self.credit = STEP_MAX.min(self.credit + earned);
        if self.credit >= STEP_MIN && self.pass.step(ctx, population, std::mem::take(&mut self.credit), rng)? {
            self.counted = self.pass.seen;
            (self.cursors, self.size) = (std::mem::take(&mut self.pass).reservoir, population.size);
        }
        let is_even = !self.cursors.is_empty();
        let cursors = if is_even { &mut self.cursors } else { &mut self.pass.reservoir };
        let chosen = rng.below(cursors.len().max(1) as u64) as usize;
        Ok(cursors.get_mut(chosen).map(|position| Cursor { position, range: &self.range, is_even }))
    }
}

impl Pass {
    /// Reads up to `credit` records. Returns whether the pass is complete.
    fn step(
        &mut self,
        ctx: &Ctx<'_>,
        population: &Population<'_>,
        mut credit: u64,
        rng: &mut Rng,
    ) -> Result<bool, EngineError> {
        let ((start, end), mut next) = (&population.range, None);
        ctx.scan(self.next.as_ref().unwrap_or(start), end, &mut |key, value| {
            if credit == 0 {
                next = Some(KeyBuf::from_slice(key));
                return ControlFlow::Break(());
            }
            credit = credit.saturating_sub(1 + ((key.len() + value.len()) / RECORD_BYTES) as u64);
            if (population.includes)(key) {
                self.seen += 1;
                if self.reservoir.len() < CURSORS {
                    self.reservoir.push(position(key));
                } else if let Some(replaced) = self.reservoir.get_mut(rng.below(self.seen) as usize) {
                    *replaced = position(key);
                }
            }
            ControlFlow::Continue(())
        })?;
        self.next = next;
        Ok(self.next.is_none())
    }
}

impl Cursor<'_> {
    pub(crate) fn position(&self) -> &[u8] {
        self.position
    }

    /// Moves past a record that the caller has read.
    pub(crate) fn pass(self, key: &[u8]) {
        *self.position = position(&crate::records::successor(&position(key)));
    }

    /// Visits the records from here on, as [`scan_around`] does, and moves past the record at which `visit` breaks.
    pub(crate) fn advance(
        self,
        ctx: &Ctx<'_>,
        mut visit: impl FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let mut last = None;
        scan_around(ctx, self.range, self.position, |key, value| {
            visit(key, value).map_break(|()| last = Some(position(key)))
        })?;
        if let Some(last) = last {
            self.pass(&last);
        }
        Ok(())
    }
}

/// Visits each record of a range once, starting at `from` and wrapping around.
pub(crate) fn scan_around(
    ctx: &Ctx<'_>,
    (start, end): &(KeyBuf, KeyBuf),
    from: &[u8],
    mut visit: impl FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> Result<(), EngineError> {
    let (from, mut flow) = (from.clamp(start, end), ControlFlow::Continue(()));
    for (from, to) in [(from, &end[..]), (&start[..], from)] {
        if flow.is_continue() {
            ctx.scan(from, to, &mut |key, value| {
                flow = visit(key, value);
                flow
            })?;
        }
    }
    Ok(())
}
