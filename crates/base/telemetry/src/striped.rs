//! Counters that many threads update at once. Each thread writes its own cache lines, and a reader adds them up.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Threads beyond this many share stripes.
const STRIPES: usize = 8;

thread_local! {
    /// This thread's stripe; `STRIPES` until it has one.
    static STRIPE: Cell<usize> = const { Cell::new(STRIPES) };
}

/// Several copies of a set of atomics.
#[derive(Debug, Default)]
pub struct Striped<T>([Padded<T>; STRIPES]);

#[derive(Debug, Default)]
#[repr(align(64))]
struct Padded<T>(T);

/// A striped counter.
pub type Counter = Striped<AtomicU64>;

impl<T> Striped<T> {
    /// The copy that this thread updates.
    #[inline]
    pub fn local(&self) -> &T {
        &self.0.get(STRIPE.get()).unwrap_or_else(|| &self.0[assign_stripe()]).0
    }

    /// All copies.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

impl Counter {
    /// Increases the count.
    #[inline]
    pub fn add(&self, n: u64) {
        self.local().fetch_add(n, Relaxed);
    }

    /// The count of all threads.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.all().map(|count| count.load(Relaxed)).sum()
    }
}

#[cold]
fn assign_stripe() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    STRIPE.set(NEXT.fetch_add(1, Relaxed) % STRIPES);
    STRIPE.get()
}
