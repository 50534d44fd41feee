//! Maps the positions of a spilled list to the indexes of its records: a piece table.
//!
//! ```text
//!   positions   0 1 2 | 3 | 4 5        three runs, after an insertion at position 3
//!   indexes     7 8 9 | 12 | 10 11
//! ```
//!
//! Invariants: no run is empty, no two overlap, and no run continues the one before it. The list has a record for each index in a
//! run and for no other, so the indexes below the lowest and above the highest are free.

use super::Side;
use crate::packed::take_varint;
use crate::records::damaged;
use smallvec::SmallVec;
use std::ops::Range;
use stdx::codec::Put;
use storage::EngineError;

/// Index of the first element; others follow in both directions.
const FIRST_INDEX: u64 = 1 << 63;

/// Runs that a list keeps. Each takes about four bytes of the META record, which every change rewrites.
const RUNS_MAX: usize = 128;

/// The ranges of indexes that hold a list's elements, from left to right.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Runs(SmallVec<[Range<u64>; 1]>);

fn size(run: &Range<u64>) -> u64 {
    run.end - run.start
}

impl Runs {
    pub(super) fn of(run: Range<u64>) -> Runs {
        if run.is_empty() { Runs::default() } else { Runs(SmallVec::from_buf([run])) }
    }

    /// The number of elements.
    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(size).sum()
    }

    /// Whether position `i` is at the lowest index plus `i`, the only layout that earlier releases read.
    pub(super) fn is_dense(&self) -> bool {
        self.0.len() <= 1
    }

    /// From the lowest index to one past the highest.
    pub(super) fn bounds(&self) -> Range<u64> {
        if let [only] = &self.0[..] {
            return only.clone();
        }
        let lowest = self.0.iter().map(|run| run.start).min().unwrap_or(FIRST_INDEX);
        lowest..self.0.iter().map(|run| run.end).max().unwrap_or(lowest)
    }

    /// The indexes of a range of positions, clipped to the list.
    pub(super) fn slice(&self, positions: Range<u64>) -> Runs {
        let mut before = 0;
        let part = |run: &Range<u64>| {
            let index = |at: u64| run.start + at.saturating_sub(before).min(size(run));
            let part = index(positions.start)..index(positions.end);
            before += size(run);
            part
        };
        self.0.iter().map(part).collect()
    }

    /// The index of a position.
    pub(super) fn index(&self, at: u64) -> Result<u64, EngineError> {
        let first = self.slice(at..at + 1).0.first().map(|run| run.start);
        first.ok_or_else(|| damaged("a list without one of its elements"))
    }

    /// The positions from an index to the end of its run; `None` if the list lacks it.
    pub(super) fn positions_from(&self, index: u64) -> Option<Range<u64>> {
        let at = self.0.iter().position(|run| run.contains(&index))?;
        let before: u64 = self.0[..at].iter().map(size).sum();
        Some(before + index - self.0[at].start..before + size(&self.0[at]))
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = Range<u64>> + '_ {
        self.0.iter().cloned()
    }

    /// These runs with `indexes` in place of a range of positions.
    pub(super) fn splice(&self, positions: Range<u64>, indexes: Range<u64>) -> Runs {
        let (left, right) = (self.slice(0..positions.start), self.slice(positions.end..u64::MAX));
        left.0.into_iter().chain([indexes]).chain(right.0).collect()
    }

    /// Adds a position at an end, and returns its index: the free one below the lowest, or above the highest.
    pub(super) fn grow(&mut self, side: Side) -> u64 {
        let bounds = self.bounds();
        if side == Side::Right {
            self.push(bounds.end..bounds.end + 1);
            return bounds.end;
        }
        let index = bounds.start - 1;
        match self.0.first_mut() {
            Some(first) if first.start == bounds.start => first.start = index,
            _ => self.0.insert(0, index..bounds.start),
        }
        index
    }

    /// Removes the position at an end, and returns its index.
    pub(super) fn shrink(&mut self, side: Side) -> Option<u64> {
        let at = if side == Side::Left { 0 } else { self.0.len().checked_sub(1)? };
        let run = self.0.get_mut(at)?;
        let index = if side == Side::Left { run.next() } else { run.next_back() };
        if run.is_empty() {
            self.0.remove(at);
        }
        index
    }

    /// These runs without some positions, which ascend.
    pub(super) fn without(&self, positions: &[u64]) -> Runs {
        let (mut kept, mut positions, mut before) = (Runs::default(), positions.iter().peekable(), 0);
        for run in self.iter() {
            let mut start = run.start;
            while let Some(at) = positions.next_if(|at| **at < before + size(&run)) {
                let index = run.start + (at - before);
                kept.push(start..index);
                start = index + 1;
            }
            kept.push(start..run.end);
            before += size(&run);
        }
        kept
    }

    /// If there are more than `RUNS_MAX` runs: the shortest range of positions whose merge into one run meets that limit.
    pub(super) fn range_to_merge(&self) -> Option<Range<u64>> {
        let width = self.0.len().checked_sub(RUNS_MAX).filter(|excess| *excess > 0)? + 1;
        let mut starts = vec![0];
        for run in &self.0 {
            starts.push(starts[starts.len() - 1] + size(run));
        }
        starts.iter().zip(&starts[width..]).map(|(start, end)| *start..*end).min_by_key(size)
    }

    /// Appends indexes on the right.
    pub(super) fn push(&mut self, run: Range<u64>) {
        match self.0.last_mut() {
            _ if run.is_empty() => {}
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.0.push(run),
        }
    }

    /// Appends each run as its distance from the lowest index and its length. A dense list needs none.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let lowest = self.bounds().start;
        for run in self.0.iter().filter(|_| !self.is_dense()) {
            out.put_varint(run.start - lowest);
            out.put_varint(size(run));
        }
    }

    /// Reads the rest of a body.
    pub(super) fn decode(bounds: Range<u64>, mut rest: &[u8]) -> Result<Runs, EngineError> {
        if rest.is_empty() {
            return Ok(Runs::of(bounds));
        }
        let mut runs = Runs::default();
        while !rest.is_empty() {
            let numbers = take_varint(&mut rest).zip(take_varint(&mut rest));
            let (offset, length) = numbers.ok_or_else(|| damaged("a list cut inside a run"))?;
            if offset.saturating_add(length) > size(&bounds) {
                return Err(damaged("a list with a run beyond its ends"));
            }
            runs.push(bounds.start + offset..bounds.start + offset + length);
        }
        Ok(runs)
    }
}

impl FromIterator<Range<u64>> for Runs {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(parts: I) -> Runs {
        let mut runs = Runs::default();
        parts.into_iter().for_each(|part| runs.push(part));
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_at_an_end_equals_a_splice() {
        let (mut runs, mut rng) = (Runs::default(), stdx::Rng::new(1));
        for _ in 0..2_000 {
            let (old, len, bounds) = (runs.clone(), runs.len(), runs.bounds());
            let (below, above) = (bounds.start - 1..bounds.start, bounds.end..bounds.end + 1);
            match rng.below(7) {
                0 => assert_eq!((runs.grow(Side::Left), &runs), (below.start, &old.splice(0..0, below))),
                1 => assert_eq!((runs.grow(Side::Right), &runs), (above.start, &old.splice(len..len, above))),
                _ if len == 0 => assert_eq!([runs.shrink(Side::Left), runs.shrink(Side::Right)], [None; 2]),
                2 => assert_eq!((runs.shrink(Side::Left), &runs), (old.index(0).ok(), &old.slice(1..len))),
                3 | 4 => {
                    assert_eq!((runs.shrink(Side::Right), &runs), (old.index(len - 1).ok(), &old.slice(0..len - 1)))
                }
                _ => runs = old.splice(len / 2..len / 2, above),
            }
        }
    }

    #[test]
    fn golden_bytes() {
        let dense = Runs::of(7..12);
        for (runs, bytes) in [(dense.splice(3..3, 12..13), &[0, 3, 5, 1, 3, 2][..]), (dense, &[])] {
            let mut out = Vec::new();
            runs.encode(&mut out);
            assert_eq!(out, bytes);
            assert_eq!(Runs::decode(runs.bounds(), &out), Ok(runs));
        }
        for bad in [&[0][..], &[3, 3]] {
            assert!(Runs::decode(7..12, bad).is_err());
        }
    }
}
