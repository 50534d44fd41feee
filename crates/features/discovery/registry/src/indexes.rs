//! The revision at which each result last changed, in bounded memory.
//!
//! Any revision from a result's last change up to the present is a valid index for it. So old entries can be dropped by raising a
//! common floor. The cost is that a blocking query may return once with an unchanged result.

use std::collections::BTreeMap;
use std::ops::Bound;

/// The memory of one table, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// The memory of an entry besides its name.
const ENTRY_BYTES: usize = 64;

/// The last changes, by name.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    changed: BTreeMap<String, i64>,
    /// The index of every name without an entry.
    floor: i64,
    bytes: usize,
}

impl Indexes {
    /// A table that knows no change before this revision.
    pub fn starting_at(floor: i64) -> Indexes {
        Indexes { floor, ..Indexes::default() }
    }

    pub fn set(&mut self, name: &str, revision: i64) {
        if let Some(known) = self.changed.get_mut(name) {
            *known = revision.max(*known);
            return;
        }
        self.changed.insert(name.to_owned(), revision);
        self.bytes += name.len() + ENTRY_BYTES;
        if self.bytes > BYTES_MAX {
            self.drop_older_half();
        }
    }

    fn drop_older_half(&mut self) {
        let mut revisions: Vec<i64> = self.changed.values().copied().collect();
        let middle = revisions.len() / 2;
        self.floor = self.floor.max(*revisions.select_nth_unstable(middle).1);
        self.changed.retain(|_, revision| *revision > self.floor);
        self.bytes = self.changed.keys().map(|name| name.len() + ENTRY_BYTES).sum();
    }

    pub fn get(&self, name: &str) -> i64 {
        self.changed.get(name).map_or(self.floor, |revision| self.floor.max(*revision))
    }

    /// The last change of any name with a prefix.
    pub fn under(&self, prefix: &str) -> i64 {
        let from = self.changed.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(|(name, _)| name.starts_with(prefix)).fold(self.floor, |last, (_, at)| last.max(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_entries_never_lowers_an_index() {
        let mut indexes = Indexes::starting_at(1);
        let name = |n: i64| format!("{n:01000}");
        (2..10_000).for_each(|n| indexes.set(&name(n), n));
        assert!(indexes.bytes <= BYTES_MAX && indexes.floor > 2);
        assert!((2..10_000).all(|n| indexes.get(&name(n)) >= n));
        assert_eq!((indexes.get(&name(9_999)), indexes.under("0"), indexes.under("1")), (9_999, 9_999, indexes.floor));
    }
}
