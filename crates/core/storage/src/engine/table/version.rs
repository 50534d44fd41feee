//! A version: the tables that make up the engine at one moment. It is immutable, so it also serves as a snapshot.

use super::cursor::{Direction, Merge};
use super::filter::KeyHash;
use super::reader::{Caching, Summary, TableFile};
use super::records::{Records, is_record};
use crate::waiting::{Wanted, note_miss};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Levels below the first one.
pub(super) const LEVELS: usize = 6;

/// A table file, or the part of it that a compaction has not yet consumed.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) file: Arc<TableFile>,
    /// Entries below this key do not count.
    pub(super) first_key: Bytes,
    /// Whether the file may have such entries. A compaction has moved them into other tables.
    pub(super) is_trimmed: bool,
}

impl Table {
    pub(super) fn summary(&self) -> &Summary {
        &self.file.summary
    }

    pub(super) fn number(&self) -> u64 {
        self.summary().number
    }

    pub(super) fn bytes(&self) -> u64 {
        self.summary().bytes
    }

    pub(super) fn last_key(&self) -> &[u8] {
        &self.summary().last_key
    }

    /// The table without the keys below `start`; `None` if no key remains, or if `start` is `None`.
    pub(super) fn trimmed_to(&self, start: Option<&Bytes>) -> Option<Table> {
        let start = start.filter(|start| &start[..] <= self.last_key())?;
        if *start <= self.first_key {
            return Some(self.clone());
        }
        Some(Table { file: self.file.clone(), first_key: start.clone(), is_trimmed: true })
    }
}

/// Tables that do not overlap, in key order.
pub(super) type Run = Vec<Table>;

pub(super) fn bytes_of(run: &[Table]) -> u64 {
    run.iter().map(Table::bytes).sum()
}

/// The indexes of a run's tables that overlap `first..=last`.
pub(super) fn overlapping(run: &[Table], first: &[u8], last: &[u8]) -> Range<usize> {
    run.partition_point(|table| table.last_key() < first)..run.partition_point(|table| &table.first_key[..] <= last)
}

fn covering<'a>(run: &'a [Table], key: &[u8]) -> Option<&'a Table> {
    run.get(run.partition_point(|table| table.last_key() < key)).filter(|table| &table.first_key[..] <= key)
}

/// An entry hides those with the same key in all later runs.
#[derive(Clone, Default)]
pub(super) struct Version {
    /// The first level: ingested runs, newest first. None is empty.
    pub(super) ingested: Vec<Run>,
    /// The lower levels. They fill from the last one upwards.
    pub(super) levels: [Run; LEVELS],
    /// All records, once they are protected.
    pub(super) records: Option<Arc<Records>>,
}

impl Version {
    /// All runs that have tables, newest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.ingested.iter().chain(&self.levels).filter(|run| !run.is_empty())
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.runs().flatten()
    }

    /// Asserts the invariants of runs and tables that the engine's header states.
    pub(super) fn check_invariants(&self) {
        assert!(self.ingested.iter().all(|run| !run.is_empty()), "no ingested run is empty");
        assert!(self.runs().all(|run| is_disjoint(run)), "the tables of a run are sorted and disjoint");
        assert!(
            self.tables().all(|table| &table.first_key[..] <= table.last_key()),
            "a table that is trimmed beyond its last key leaves the version"
        );
        assert!(
            self.levels[LEVELS - 1].iter().all(|table| table.summary().tombstones == 0),
            "the last level has no tombstones"
        );
        let mut numbers = Vec::from_iter(self.tables().map(Table::number));
        numbers.sort_unstable();
        assert!(numbers.is_sorted_by(|a, b| a < b), "a table appears once in a version");
    }

    /// Adds an ingestion. It joins the oldest run that it reaches without passing a table that it overlaps, so the parts of a copy form one run.
    pub(super) fn add_ingested(&mut self, tables: Run) {
        let is_apart =
            |run: &&Run| tables.iter().all(|new| overlapping(run, &new.first_key, new.last_key()).is_empty());
        match self.ingested.iter().take_while(is_apart).count().checked_sub(1) {
            Some(oldest) => insert(&mut self.ingested[oldest], tables),
            None if tables.is_empty() => {}
            None => self.ingested.insert(0, tables),
        }
    }

    /// Applies a step of a compaction: `outputs` enter `level`, in place of all keys below `resume` of the tables that are inputs.
    pub(super) fn replace(
        &mut self,
        is_input: impl Fn(u64) -> bool,
        resume: Option<&Bytes>,
        level: usize,
        outputs: Run,
    ) {
        for run in self.ingested.iter_mut().chain(&mut self.levels) {
            let left = |table: Table| if is_input(table.number()) { table.trimmed_to(resume) } else { Some(table) };
            *run = run.drain(..).filter_map(left).collect();
        }
        self.ingested.retain(|run| !run.is_empty());
        insert(&mut self.levels[level], outputs);
    }

    /// See [`crate::Engine::approximate_bytes`].
    pub(super) fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let is_inside = |table: &Table| &table.first_key[..] >= start && table.last_key() < end;
        let tables = self.runs_between(start, end).flatten();
        tables.map(|table| if is_inside(table) { table.bytes() } else { table.bytes() / 2 }).sum()
    }

    /// See [`crate::Engine::measured_bytes`]. A table that cannot be read is left out.
    pub(super) fn measured_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let part = |table: &Table| {
            let is_from_top = !table.is_trimmed && &table.first_key[..] >= start;
            let from = if is_from_top { 0 } else { table.file.offset_of(start.max(&table.first_key[..])).ok()? };
            let to = if table.last_key() < end { table.bytes() } else { table.file.offset_of(end).ok()? };
            to.checked_sub(from)
        };
        self.runs_between(start, end).flatten().filter_map(part).sum()
    }

    /// Of each run, the tables that overlap `start..end`.
    fn runs_between<'a>(&'a self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &'a [Table]> {
        self.runs().filter(move |_| start < end).map(move |run| {
            let run = &run[run.partition_point(|table| table.last_key() < start)..];
            &run[..run.partition_point(|table| &table.first_key[..] < end)]
        })
    }

    fn visit(&self, start: &[u8], end: &[u8], direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let is_reverse = direction == Direction::Reverse;
        let wanted = || Wanted::Range { start: start.to_vec(), end: end.to_vec(), is_reverse };
        self.merge(start, end, direction, visit).inspect_err(|error| note_miss(error, wanted))
    }

    fn merge(&self, start: &[u8], end: &[u8], direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let is_forward = direction == Direction::Forward;
        let from = if is_forward { start } else { end };
        let mut merge = Merge::new(self.runs_between(start, end), from, direction, Caching::Cached)?;
        while let Some(top) = merge.top().filter(|top| if is_forward { top.key() < end } else { top.key() >= start }) {
            if top.value()?.is_some_and(|value| visit(top.key(), &value).is_break()) {
                break;
            }
            merge.advance()?;
        }
        Ok(())
    }
}

/// Whether each table ends before the next one begins.
fn is_disjoint(run: &[Table]) -> bool {
    run.is_sorted_by(|a, b| a.last_key() < &b.first_key[..])
}

fn insert(run: &mut Run, tables: Run) {
    run.extend(tables);
    run.sort_by(|a, b| a.first_key.cmp(&b.first_key));
    assert!(is_disjoint(run), "the tables of a run must not overlap");
}

impl View for Version {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if is_record(key)
            && let Some(records) = &self.records
        {
            return Ok(records.get(key).cloned());
        }
        let hash = KeyHash::of(key);
        for table in self.runs().filter_map(|run| covering(run, key)) {
            let found = table.file.get(key, hash).inspect_err(|error| note_miss(error, || Wanted::Key(key.to_vec())));
            if let Some(value) = found? {
                return Ok(value);
            }
        }
        Ok(None)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.visit(start, end, Direction::Forward, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.visit(start, end, Direction::Reverse, visit)
    }
}
