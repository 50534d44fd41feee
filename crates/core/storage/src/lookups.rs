//! Counting the hits and misses of a cache.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The lookups of a cache since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lookups {
    /// Lookups that found their entry.
    pub hits: u64,
    /// Lookups that did not.
    pub misses: u64,
}

/// Counts [`Lookups`] without a lock.
#[derive(Debug, Default)]
pub(crate) struct LookupCounter {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl LookupCounter {
    /// Counts the result of a lookup, and returns it.
    #[inline]
    pub(crate) fn count<T>(&self, found: Option<T>) -> Option<T> {
        if found.is_some() { &self.hits } else { &self.misses }.fetch_add(1, Relaxed);
        found
    }

    /// Adds its counts to `sum`.
    pub(crate) fn add_to(&self, sum: Lookups) -> Lookups {
        Lookups { hits: sum.hits + self.hits.load(Relaxed), misses: sum.misses + self.misses.load(Relaxed) }
    }
}
