//! Spans and directions of walks, and the merge of memtables into one ordered run.

use super::keys::{PREFIX_BYTES, Prefix, join, prefix_end};
use super::table::{Slot, Table};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::iter::Peekable;

/// An owned bound of a span.
pub(super) type Key = SmallVec<[u8; 64]>;

/// Which way a walk goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    pub(super) fn order(self, ordering: Ordering) -> Ordering {
        match self {
            Direction::Ascending => ordering,
            Direction::Descending => ordering.reverse(),
        }
    }

    /// Turns the low and the high bound into the near and the far one, and back.
    pub(super) fn orient<T>(self, first: T, second: T) -> (T, T) {
        if self == Direction::Ascending { (first, second) } else { (second, first) }
    }

    /// The bound between a key and those that a walk meets before it.
    pub(super) fn before(self, key: &[u8]) -> Key {
        if self == Direction::Ascending { Key::from_slice(key) } else { after(key) }
    }

    /// The bound between a key and those that a walk meets after it.
    pub(super) fn behind(self, key: &[u8]) -> Key {
        if self == Direction::Ascending { after(key) } else { Key::from_slice(key) }
    }

    /// Walks ascending entries in this direction.
    pub(super) fn walk<'a>(
        self,
        entries: impl DoubleEndedIterator<Item = (&'a [u8], Slot<'a>)> + 'a,
    ) -> Peekable<Walk<'a>> {
        let walk: Walk<'a> = if self == Direction::Ascending { Box::new(entries) } else { Box::new(entries.rev()) };
        walk.peekable()
    }
}

/// The smallest key that is greater than `key`.
fn after(key: &[u8]) -> Key {
    let mut next = Key::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

/// The keys of a walk: `start..end`, unbounded above without an end.
#[derive(Clone, Copy)]
pub(crate) struct Span<'k> {
    pub(crate) start: &'k [u8],
    pub(crate) end: Option<&'k [u8]>,
}

impl Span<'_> {
    /// Every key.
    pub(crate) const ALL: Span<'static> = Span { start: &[], end: None };

    pub(crate) fn is_empty(&self) -> bool {
        self.end.is_some_and(|end| self.start >= end)
    }
}

/// Entries of a table in one direction.
pub(super) type Walk<'a> = Box<dyn Iterator<Item = (&'a [u8], Slot<'a>)> + 'a>;

/// The layer below a replica's memtables: its part of the engine.
pub(crate) trait Below {
    /// Visits the pairs of a span in this direction until `visit` breaks.
    ///
    /// # Errors
    /// Engine errors.
    fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError>;
}

/// The engine's keys with a prefix, which is stripped.
pub(crate) struct Part<'a> {
    pub(crate) engine: &'a dyn View,
    pub(crate) prefix: Prefix,
}

impl Below for Part<'_> {
    fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let from = join(self.prefix, span.start);
        let to = span.end.map_or_else(|| join(prefix_end(self.prefix), &[]), |end| join(self.prefix, end));
        // Keys of the engine begin with the prefix, because the range does.
        let mut see = |key: &[u8], value: &Bytes| visit(&key[PREFIX_BYTES..], value);
        match direction {
            Direction::Ascending => self.engine.scan(&from, &to, &mut see),
            Direction::Descending => self.engine.scan_reverse(&from, &to, &mut see),
        }
    }
}

/// The entries of several memtables as one ascending run. For equal keys, the newest memtable wins.
pub(crate) struct Layers<'a> {
    // Newest first.
    walks: Vec<Peekable<Walk<'a>>>,
}

impl<'a> Layers<'a> {
    /// The part of `tables`, which come newest first, that lies in `span`.
    pub(crate) fn new(tables: impl Iterator<Item = &'a Table>, span: Span<'_>) -> Layers<'a> {
        let up = Direction::Ascending;
        let both = |table: &'a Table| [up.walk(table.values(span)), up.walk(table.tombstones(span))];
        let mut walks = Vec::from_iter(tables.filter(|table| table.may_hold(span)).flat_map(both));
        walks.retain_mut(|walk| walk.peek().is_some());
        Layers { walks }
    }
}

impl<'a> Iterator for Layers<'a> {
    type Item = (&'a [u8], Slot<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        if let [only] = &mut self.walks[..] {
            return only.next();
        }
        let mut first: Option<(usize, &'a [u8])> = None;
        for (i, walk) in self.walks.iter_mut().enumerate() {
            if let Some((key, _)) = walk.peek()
                && first.is_none_or(|(_, best)| *key < best)
            {
                first = Some((i, key));
            }
        }
        let (newest, key) = first?;
        // Skip the hidden entries of this key in older memtables.
        for walk in &mut self.walks[newest + 1..] {
            walk.next_if(|(other, _)| *other == key);
        }
        self.walks[newest].next()
    }
}
