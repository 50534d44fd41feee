//! Cursors over a run, and the merge of several runs.

use super::block::{Block, Entry, Kind};
use super::readahead::Readahead;
use super::reader::Caching;
use super::version::Table;
use crate::EngineError;
use bytes::Bytes;
use std::cmp::Ordering;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    Forward,
    Reverse,
}

impl Direction {
    /// Takes the next table of a run.
    fn take<'a>(self, tables: &mut &'a [Table]) -> Option<&'a Table> {
        match self {
            Direction::Forward => tables.split_off_first(),
            Direction::Reverse => tables.split_off_last(),
        }
    }
}

/// An entry of a block.
struct Position {
    block: Arc<Block>,
    index: usize,
}

impl Position {
    /// Moves to the neighbouring entry, if the block has one.
    #[inline]
    fn step(&mut self, direction: Direction) -> bool {
        let next = match direction {
            Direction::Forward => Some(self.index + 1).filter(|next| *next < self.block.len()),
            Direction::Reverse => self.index.checked_sub(1),
        };
        next.map(|next| self.index = next).is_some()
    }
}

/// The positions in the root, in an index partition and in a data block.
type Path = [Position; 3];
const DATA: usize = 2;

/// Moves a path to the next entry of its table, if there is one.
#[inline]
fn step(path: &mut Path, table: &Table, course: Course<'_>, ahead: &mut Readahead) -> Result<bool, EngineError> {
    let Course { direction, caching, .. } = course;
    let Some(moved) = (0..=DATA).rev().find(|depth| path[*depth].step(direction)) else { return Ok(false) };
    for depth in moved..DATA {
        let (file, handle) = (&table.file, table.file.child_handle(&path[depth].block, path[depth].index)?);
        let block = if depth + 1 == DATA { ahead.block(file, handle, caching) } else { file.block(handle, caching) }?;
        let index = if direction == Direction::Forward { 0 } else { block.len() - 1 };
        path[depth + 1] = Position { block, index };
    }
    Ok(true)
}

/// The path to the first entry from `key` on, or in reverse to the last one below `key`.
fn seek(table: &Table, key: &[u8], course: Course<'_>) -> Result<Option<Path>, EngineError> {
    let (file, Course { direction, caching, .. }) = (&table.file, course);
    let floor = |block: Arc<Block>| file.well_formed(block.floor(key)).map(|index| Position { block, index });
    let root = floor(file.block(file.root, caching)?)?;
    let partition = floor(file.child(&root.block, root.index, caching)?)?;
    let block = file.child(&partition.block, partition.index, caching)?;
    let (Ok(below) | Err(below)) = file.well_formed(block.search(key))?;
    // If the entry is in the neighbouring block, the path starts at this block's edge and takes one step.
    let (index, is_here) = match direction {
        Direction::Forward => (below.min(block.len() - 1), below < block.len()),
        Direction::Reverse => (below.saturating_sub(1), below > 0),
    };
    let mut path = [root, partition, Position { block, index }];
    Ok((is_here || step(&mut path, table, course, &mut Readahead::default())?).then_some(path))
}

/// A position in a run. It always stands on an entry.
pub(super) struct Cursor<'a> {
    table: &'a Table,
    /// The tables that are still to come.
    rest: &'a [Table],
    path: Path,
    ahead: Readahead,
    entry: Entry,
    key: Vec<u8>,
    /// Whether it has not moved since it entered `table`.
    is_at_entrance: bool,
}

/// The start key, direction and caching that the cursors of a merge share.
#[derive(Clone, Copy)]
struct Course<'a> {
    from: &'a [u8],
    direction: Direction,
    caching: Caching,
}

impl<'a> Cursor<'a> {
    fn open(mut rest: &'a [Table], course: Course<'_>) -> Result<Option<Cursor<'a>>, EngineError> {
        while let Some(table) = course.direction.take(&mut rest) {
            let from = course.from.max(&table.first_key);
            let Some(path) = seek(table, from, course)? else { continue };
            let entry = table.file.well_formed(path[DATA].block.entry(path[DATA].index))?;
            let (ahead, key) = Default::default();
            let mut cursor = Cursor { table, rest, path, ahead, entry, key, is_at_entrance: true };
            if cursor.load_key() {
                return Ok(Some(cursor));
            }
        }
        Ok(None)
    }

    /// Returns false if the entry was trimmed off.
    #[inline]
    fn load_key(&mut self) -> bool {
        self.path[DATA].block.copy_key(&self.entry, &mut self.key);
        !self.table.is_trimmed || self.key[..] >= self.table.first_key[..]
    }

    /// Returns false at the end of the run.
    fn advance(&mut self, course: Course<'_>) -> Result<bool, EngineError> {
        if step(&mut self.path, self.table, course, &mut self.ahead)? {
            self.entry = self.table.file.well_formed(self.path[DATA].block.entry(self.path[DATA].index))?;
            self.is_at_entrance = false;
            if self.load_key() {
                return Ok(true);
            }
        }
        self.leave_table(course)
    }

    fn leave_table(&mut self, course: Course<'_>) -> Result<bool, EngineError> {
        Ok(Cursor::open(self.rest, course)?.map(|next| *self = next).is_some())
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn kind(&self) -> Kind {
        self.entry.kind
    }

    /// The entry's bytes in its block: the value itself if the kind is `Inline`.
    pub(super) fn stored(&self) -> &[u8] {
        self.path[DATA].block.value(&self.entry)
    }

    /// The value; `None` for a tombstone.
    pub(super) fn value(&self) -> Result<Option<Bytes>, EngineError> {
        self.table.file.value(&self.path[DATA].block, &self.entry)
    }
}

/// The newest entry of each key in several runs, tombstones included.
pub(super) struct Merge<'a> {
    /// Newest run first.
    cursors: Vec<Cursor<'a>>,
    /// The indexes of the cursors that have not ended, by key and then by age.
    order: Vec<usize>,
    course: Course<'a>,
}

impl<'a> Merge<'a> {
    /// Starts at `from`, or in reverse just below it. `runs` come newest first.
    pub(super) fn new(
        runs: impl Iterator<Item = &'a [Table]>,
        from: &'a [u8],
        direction: Direction,
        caching: Caching,
    ) -> Result<Merge<'a>, EngineError> {
        let course = Course { from, direction, caching };
        let cursors = runs.filter_map(|run| Cursor::open(run, course).transpose()).collect::<Result<Vec<_>, _>>()?;
        let mut merge = Merge { order: (0..cursors.len()).collect(), cursors, course };
        (0..merge.order.len()).rev().for_each(|rank| merge.sink(rank));
        Ok(merge)
    }

    /// The cursor on the current entry.
    #[inline]
    pub(super) fn top(&self) -> Option<&Cursor<'a>> {
        self.ranked(0)
    }

    #[inline]
    fn ranked(&self, rank: usize) -> Option<&Cursor<'a>> {
        self.order.get(rank).map(|index| &self.cursors[*index])
    }

    /// Moves to the next key. There must be a current one.
    pub(super) fn advance(&mut self) -> Result<(), EngineError> {
        while self.ranked(1).map(Cursor::key) == Some(self.cursors[self.order[0]].key()) {
            self.move_cursor(1, Cursor::advance)?;
        }
        self.move_cursor(0, Cursor::advance)
    }

    /// The table that begins with the current entry, if no other run has a key in its range. For a forward merge of complete runs.
    pub(super) fn undisturbed_table(&self) -> Option<&'a Table> {
        let table = self.top().filter(|top| top.is_at_entrance)?.table;
        self.ranked(1).is_none_or(|next| next.key() > table.last_key()).then_some(table)
    }

    /// Moves past [`Merge::undisturbed_table`].
    pub(super) fn skip_table(&mut self) -> Result<(), EngineError> {
        self.move_cursor(0, Cursor::leave_table)
    }

    #[inline]
    fn move_cursor(
        &mut self,
        rank: usize,
        by: impl FnOnce(&mut Cursor<'a>, Course<'a>) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        if by(&mut self.cursors[self.order[rank]], self.course)? {
            self.sink(rank);
        } else {
            self.order.remove(rank);
        }
        Ok(())
    }

    /// Moves a cursor back to its place in `order`. There are few runs and one usually dominates, so this beats a heap.
    #[inline]
    fn sink(&mut self, mut rank: usize) {
        while let Some(&[this, next]) = self.order.get(rank..rank + 2) {
            let keys = self.cursors[this].key().cmp(self.cursors[next].key());
            let keys = if self.course.direction == Direction::Forward { keys } else { keys.reverse() };
            if keys.then(this.cmp(&next)) == Ordering::Less {
                break;
            }
            self.order.swap(rank, rank + 1);
            rank += 1;
        }
    }
}
