//! Adds and removes the elements of a spilled list. A change that is refused for its size has written nothing.

use super::runs::Runs;
use super::{Side, Spilled};
use crate::ctx::{Ctx, EFFECT_BYTES, EFFECTS_LIMIT_BYTES, owned};
use crate::env::Formats;
use crate::records::damaged;
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, fail};
use bytes::Bytes;
use std::ops::{ControlFlow, Range};

/// A dense list stays dense if that moves no more elements than this, and no more bytes than `SHIFTED_BYTES_MAX`.
const SHIFTED_MAX: u64 = 16;
const SHIFTED_BYTES_MAX: u64 = 16 << 10;

impl Spilled {
    /// Adds an element at an end. A push is never refused, so it merges no runs; it starts a run only after a change in the middle.
    pub(super) fn push(&mut self, ctx: &mut Ctx<'_>, side: Side, element: Bytes) -> Outcome<()> {
        let index = self.runs.grow(side);
        self.write(ctx, index, [element])
    }

    /// Takes the element at an end; `None` when the list is empty.
    pub(super) fn pop(&mut self, ctx: &mut Ctx<'_>, side: Side) -> Outcome<Option<Bytes>> {
        let Some(index) = self.runs.shrink(side) else { return Ok(None) };
        let key = self.key(index);
        let element = ctx.get(&key)?.ok_or_else(|| damaged("a list without one of its elements"))?;
        // An emptied list's key is deleted, and its sub-records become garbage.
        if self.len() > 0 {
            ctx.staging()?.delete(owned(&key));
        }
        Ok(Some(element))
    }

    /// Inserts an element before position `at`, which may be the end.
    pub(super) fn insert(&mut self, ctx: &mut Ctx<'_>, at: u64, element: &Bytes) -> Outcome<()> {
        let (len, bounds) = (self.len(), self.runs.bounds());
        if !self.shifts(ctx, at.min(len - at)) {
            // Merge first: a merge can read only elements that already have a record.
            self.merge_runs(ctx, self.runs.clone())?;
            if (1..len).contains(&at) {
                // A Redis replica can insert only beside an element that the entry has (`replicate`).
                let neighbour = self.read(ctx, &self.runs.slice(at..at + 1))?;
                self.write(ctx, self.runs.index(at)?, neighbour)?;
            }
            let index = self.runs.bounds().end;
            self.runs = self.runs.splice(at..at, index..index + 1);
            return self.write(ctx, index, [element.clone()]);
        }
        if at < len / 2 {
            let moved = self.read(ctx, &self.runs.slice(0..at))?;
            self.runs = Runs::of(bounds.start - 1..bounds.end);
            self.write(ctx, bounds.start - 1, moved.into_iter().chain([element.clone()]))
        } else {
            let moved = self.read(ctx, &self.runs.slice(at..len))?;
            self.runs = Runs::of(bounds.start..bounds.end + 1);
            self.write(ctx, bounds.start + at, [element.clone()].into_iter().chain(moved))
        }
    }

    /// Removes the elements at `positions`, which ascend.
    pub(super) fn remove(&mut self, ctx: &mut Ctx<'_>, positions: &[u64]) -> Outcome<()> {
        let (Some(&first), Some(&last)) = (positions.first(), positions.last()) else { return Ok(()) };
        let (len, count, bounds) = (self.len(), positions.len() as u64, self.runs.bounds());
        let kept = self.runs.without(positions);
        if count == len {
            // An emptied list's key is deleted, and its sub-records become garbage.
            self.runs = kept;
            return Ok(());
        }
        // The elements that stay between the farthest position and the nearer end.
        let is_left = last < len - first;
        let moved = if is_left { 0..last + 1 - count } else { first..len - count };
        // A merge deletes and writes each element, where a shift only writes it.
        let merge_costs_more = kept.range_to_merge().is_some_and(|merged| 2 * size(&merged) >= size(&moved));
        if self.shifts(ctx, size(&moved)) || (self.runs.is_dense() && merge_costs_more) {
            let elements = self.read(ctx, &kept.slice(moved.clone()))?;
            let Range { start, end } = bounds;
            let (stays, gone) = if is_left {
                (start + count..end, start..start + count)
            } else {
                (start..end - count, end - count..end)
            };
            self.write(ctx, stays.start + moved.start, elements)?;
            self.runs = Runs::of(stays);
            return self.delete(ctx, gone);
        }
        let gone = positions.iter().map(|at| self.runs.index(*at)).collect::<Result<Vec<u64>, _>>()?;
        self.merge_runs(ctx, kept)?;
        self.delete(ctx, gone)
    }

    /// Deletes the records at some indexes.
    pub(super) fn delete(&self, ctx: &mut Ctx<'_>, indexes: impl IntoIterator<Item = u64>) -> Outcome<()> {
        for index in indexes {
            ctx.staging()?.delete(owned(&self.key(index)));
        }
        Ok(())
    }

    /// Whether to shift `moved` elements rather than split a run.
    fn shifts(&self, ctx: &Ctx<'_>, moved: u64) -> bool {
        let is_cheap = moved <= SHIFTED_MAX && moved * (self.bytes / self.len().max(1)) <= SHIFTED_BYTES_MAX;
        self.runs.is_dense() && (is_cheap || !ctx.env.allows(Formats::Extended))
    }

    /// Adopts `runs`, a subset of the current indexes. If there are too many, the shortest neighbours move to unused indexes.
    fn merge_runs(&mut self, ctx: &mut Ctx<'_>, mut runs: Runs) -> Outcome<()> {
        if let Some(positions) = runs.range_to_merge() {
            let (old, start) = (runs.slice(positions.clone()), self.runs.bounds().end);
            let elements = self.read(ctx, &old)?;
            self.delete(ctx, old.iter().flatten())?;
            self.write(ctx, start, elements)?;
            runs = runs.splice(positions, start..start + old.len());
        }
        self.runs = runs;
        Ok(())
    }

    /// Reads elements for rewriting. Fails if they exceed the effects limit of a log entry.
    fn read(&self, ctx: &Ctx<'_>, runs: &Runs) -> Outcome<Vec<Bytes>> {
        let (mut bytes, mut elements) = (0, Vec::new());
        self.each(ctx, runs, false, |element| {
            bytes += element.len() + EFFECT_BYTES as usize;
            elements.push(element.clone());
            if bytes > EFFECTS_LIMIT_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if bytes > EFFECTS_LIMIT_BYTES { fail(EFFECTS_TOO_LARGE) } else { Ok(elements) }
    }

    fn write(&self, ctx: &mut Ctx<'_>, start: u64, elements: impl IntoIterator<Item = Bytes>) -> Outcome<()> {
        for (index, element) in (start..).zip(elements) {
            ctx.staging()?.put(owned(&self.key(index)), element);
        }
        Ok(())
    }
}

fn size(range: &Range<u64>) -> u64 {
    range.end - range.start
}
