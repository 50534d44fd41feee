//! Scans through a replica's memtables and the engine beneath them.
//!
//! The cost follows the pairs that a scan visits, not the keys that were deleted. A memtable orders its tombstones apart from its values,
//! so a scan seeks over those that hide nothing. Long runs of hidden keys are crossed once, and then skipped (see `hidden`).

use super::merge::{Below, Direction, Key, Span, Walk};
use super::table::Table;
use crate::{EngineError, Visit};
use bytes::Bytes;
use smallvec::SmallVec;
use std::iter::Peekable;
use std::ops::ControlFlow;

/// Hidden keys in a row that cost more than the seek that skips them.
const HIDDEN_RUN_MIN: usize = if cfg!(test) { 2 } else { 24 };

/// Tombstones that are stepped over before a seek is cheaper.
const STEPS_BEFORE_SEEK: usize = 4;

/// Visits the visible pairs of `span` in `tables`, newest first, and in the layer below them.
pub(crate) fn scan_merged<'a>(
    tables: impl Iterator<Item = &'a Table>,
    below: &impl Below,
    span: Span<'_>,
    direction: Direction,
    visit: Visit<'_>,
) -> Result<(), EngineError> {
    if span.is_empty() {
        return Ok(());
    }
    let tables: SmallVec<[_; 6]> = tables.enumerate().filter(|(_, table)| table.may_hold(span)).collect();
    Stack { tables: &tables, below }.walk(span, direction, visit)
}

/// Memtables with their depths, newest first, over the engine.
struct Stack<'a> {
    tables: &'a [(usize, &'a Table)],
    below: &'a dyn Below,
}

impl Below for Stack<'_> {
    fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let Some((&(depth, table), tables)) = self.tables.split_first() else {
            return self.below.walk(span, direction, visit);
        };
        let scan = Scan {
            table,
            span,
            direction,
            values: direction.walk(table.values(span)),
            tombstones: direction.walk(table.tombstones(span)),
            // During a flush the engine is ahead of an older table, which a snapshot may read over an earlier engine.
            records_runs: depth == 0 && span.end.is_some(),
            run: None,
        };
        scan.over(&Stack { tables, below: self.below }, visit)
    }
}

/// Merges one memtable into the pairs beneath it.
struct Scan<'a> {
    table: &'a Table,
    span: Span<'a>,
    direction: Direction,
    values: Peekable<Walk<'a>>,
    tombstones: Peekable<Walk<'a>>,
    records_runs: bool,
    /// Where the current run of hidden keys began, and how many of them were read.
    run: Option<(Key, usize)>,
}

impl Scan<'_> {
    fn over(mut self, beneath: &Stack<'_>, visit: Visit<'_>) -> Result<(), EngineError> {
        let flow = match self.span.end {
            Some(end) if self.tombstones.peek().is_some() => self.merge_around_hidden(beneath, end, visit)?,
            _ => self.merge(beneath, self.span, visit)?,
        };
        if flow.is_continue() {
            let mut rest = self.values.filter_map(|(key, slot)| Some((key, slot.to_bytes()?)));
            let _ = rest.try_for_each(|(key, value)| visit(key, &value));
        }
        Ok(())
    }

    fn merge_around_hidden(
        &mut self,
        beneath: &Stack<'_>,
        end: &[u8],
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let direction = self.direction;
        let (mut near, far) = direction.orient(Key::from_slice(self.span.start), Key::from_slice(end));
        while direction.order(near.cmp(&far)).is_lt() {
            self.run.get_or_insert_with(|| (near.clone(), 0));
            let (from, to) = direction.orient(&near, &far);
            let hidden = self.table.hidden.first(from, to, direction).map(|(start, end)| direction.orient(start, end));
            let (start, end) = direction.orient(&near, hidden.as_ref().map_or(&far, |(entry, _)| entry));
            if start < end && self.merge(beneath, Span { start, end: Some(end) }, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            let Some((_, exit)) = hidden else { break };
            near = exit;
        }
        self.end_run(|| far);
        Ok(ControlFlow::Continue(()))
    }

    fn merge(&mut self, beneath: &Stack<'_>, span: Span<'_>, visit: Visit<'_>) -> Result<ControlFlow<()>, EngineError> {
        let (direction, mut flow) = (self.direction, ControlFlow::Continue(()));
        beneath.walk(span, direction, &mut |key, value| {
            flow = self.step(key, value, visit);
            if flow.is_break() {
                self.end_run(|| direction.before(key));
            }
            flow
        })?;
        Ok(flow)
    }

    /// Visits the table's values up to a key from beneath, and then that key unless the table hides it.
    fn step(&mut self, key: &[u8], value: &Bytes, visit: Visit<'_>) -> ControlFlow<()> {
        let direction = self.direction;
        while let Some((own, slot)) = self.values.next_if(|(own, _)| direction.order((*own).cmp(key)).is_le()) {
            visit(own, &slot.to_bytes().expect("the order of values holds no tombstone"))?;
            if own == key {
                return ControlFlow::Continue(());
            }
        }
        if self.has_tombstone(key) {
            self.run.get_or_insert_with(|| (direction.before(key), 0)).1 += 1;
            return ControlFlow::Continue(());
        }
        self.end_run(|| direction.before(key));
        visit(key, value)
    }

    /// Keys are asked for in the order of the scan.
    fn has_tombstone(&mut self, key: &[u8]) -> bool {
        let (direction, mut steps) = (self.direction, 0);
        while self.tombstones.next_if(|(own, _)| direction.order((*own).cmp(key)).is_lt()).is_some() {
            steps += 1;
            if steps == STEPS_BEFORE_SEEK {
                let bound = direction.before(key);
                let rest = match direction {
                    Direction::Ascending => Span { start: &bound, ..self.span },
                    Direction::Descending => Span { end: Some(&bound), ..self.span },
                };
                self.tombstones = direction.walk(self.table.tombstones(rest));
            }
        }
        self.tombstones.next_if(|(own, _)| *own == key).is_some()
    }

    fn end_run(&mut self, far: impl FnOnce() -> Key) {
        if let Some((near, HIDDEN_RUN_MIN..)) = self.run.take()
            && self.records_runs
        {
            let (start, end) = self.direction.orient(near, far());
            self.table.hidden.add(start, end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{Incoming, Probe, WALKED};
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    impl Below for BTreeSet<[u8; 4]> {
        fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
            use std::ops::Bound::{Excluded, Included};
            let keys = self.range::<[u8], _>((Included(span.start), Excluded(span.end.unwrap())));
            let mut keys = keys.inspect(|_| WALKED.set(WALKED.get() + 1));
            let _ = match direction {
                Direction::Ascending => keys.try_for_each(|key| visit(key, &Bytes::new())),
                Direction::Descending => keys.rev().try_for_each(|key| visit(key, &Bytes::new())),
            };
            Ok(())
        }
    }

    /// Numbers in memtables, oldest first, over an engine.
    struct Numbers(Vec<Table>, BTreeSet<[u8; 4]>);

    impl Numbers {
        fn over(stored: impl IntoIterator<Item = u32>) -> Numbers {
            Numbers(vec![Table::default()], stored.into_iter().map(u32::to_be_bytes).collect())
        }

        fn set(&mut self, number: u32, is_there: bool) {
            let value = is_there.then_some(Incoming::Short(b""));
            self.0.last_mut().unwrap().insert(Probe::new(&number.to_be_bytes(), 7), value);
        }

        fn scan(&self, from: u32, to: u32, direction: Direction, most: usize) -> Vec<u32> {
            let (span, mut found) = (Span { start: &from.to_be_bytes(), end: Some(&to.to_be_bytes()) }, Vec::new());
            scan_merged(self.0.iter().rev(), &self.1, span, direction, &mut |key, _| {
                found.push(u32::from_be_bytes(key.try_into().unwrap()));
                if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
            .unwrap();
            found
        }
    }

    #[test]
    fn keys_that_came_and_went_cost_a_scan_nothing() {
        let mut numbers = Numbers::over([10_000, 20_000]);
        for number in (1..30_000).step_by(2) {
            numbers.set(number, true);
            numbers.set(number, number % 10_000 == 1);
        }
        WALKED.set(0);
        assert_eq!(numbers.scan(0, u32::MAX, Direction::Ascending, 9), [1, 10_000, 10_001, 20_000, 20_001]);
        assert!(WALKED.get() < 20, "{} entries", WALKED.get());
    }

    #[test]
    fn a_queue_in_the_engine_drains_at_a_level_cost() {
        for direction in [Direction::Ascending, Direction::Descending] {
            let mut numbers = Numbers::over(0..5_000);
            for _ in 0..5_000 {
                WALKED.set(0);
                let first = numbers.scan(0, u32::MAX, direction, 1)[0];
                assert!(WALKED.get() < 20, "{} entries before {first}", WALKED.get());
                numbers.set(first, false);
            }
            assert!(numbers.scan(0, u32::MAX, direction, 1).is_empty());
        }
    }

    proptest! {
        #[test]
        fn hidden_spans_never_change_a_result(
            mut model in prop::collection::btree_set(0u32..60, 0..50),
            steps in prop::collection::vec((0u8..20, 0u32..60, 1u32..60, 1usize..20), 0..150),
        ) {
            let mut numbers = Numbers::over(model.clone());
            for (step, from, len, most) in steps {
                let inside = model.range(from..from + len).copied();
                match step {
                    0 => numbers.0.push(Table::default()),
                    1..8 => {
                        numbers.set(from, true);
                        model.insert(from);
                    }
                    8..12 => for number in from..from + len % 7 {
                        numbers.set(number, false);
                        model.remove(&number);
                    },
                    12..16 => prop_assert!(inside.take(most).eq(numbers.scan(from, from + len, Direction::Ascending, most))),
                    _ => prop_assert!(inside.rev().take(most).eq(numbers.scan(from, from + len, Direction::Descending, most))),
                }
            }
        }
    }
}
