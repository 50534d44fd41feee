//! The part of the node's memory budget for requests and replies.
//!
//! Holders of memory keep a [`Reservation`] that follows their size. Reserving never fails: a thread that is about to admit large work
//! asks [`MemoryBudget::is_exhausted`] first, and waits or refuses. The budget is therefore exceeded by at most one piece of work per
//! admitting thread, and a request larger than the whole budget still runs, alone.
//!
//! A request that waits for admission, or for its sender, is *parked*. Waiting for it would not help, so parked bytes keep no work
//! waiting until they exceed the limit by themselves.
//!
//! Invariant: used = the sum of all live reservations, and parked = the sum of their parked parts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Requests and replies of at least this size wait for memory. Smaller ones are always served.
pub const LARGE_BYTES: usize = 64 * 1024;
/// Reservations are rounded down to this size, so that ordinary traffic never writes to the shared counter.
const GRANULE_BYTES: usize = 16 * 1024;
/// Copies of a write that exist together on its leader: the request, the log entry, the frames to followers, and the applied table.
pub const WRITE_COPIES: usize = 4;

/// The bytes that requests and replies may hold together.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: usize,
    used: AtomicUsize,
    /// The part of `used` that is replies which sockets have not taken yet.
    unread: AtomicUsize,
    /// The part of `used` that is parked requests.
    parked: AtomicUsize,
    under_pressure: AtomicBool,
}

/// No limit.
impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget::new(usize::MAX)
    }
}

impl MemoryBudget {
    /// A budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> MemoryBudget {
        MemoryBudget {
            limit,
            used: AtomicUsize::new(0),
            unread: AtomicUsize::new(0),
            parked: AtomicUsize::new(0),
            under_pressure: AtomicBool::new(false),
        }
    }

    /// The limit in bytes.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// The bytes that are reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Notes that a client's unread replies have changed in size.
    pub fn resize_unread(&self, before: usize, after: usize) {
        adjust(&self.unread, rounded(before), rounded(after));
    }

    /// The bytes that closing slow clients would free, up to the limit. Work that cannot wait for that is not refused because of them.
    #[must_use]
    pub fn reclaimable(&self) -> usize {
        self.unread.load(Relaxed).min(self.limit)
    }

    /// Whether new large work that cannot wait has to be refused, for a caller that holds `own` bytes.
    #[must_use]
    pub fn refuses_without(&self, own: usize) -> bool {
        self.is_exhausted_without(own + self.unread.load(Relaxed)) || self.is_overdrawn_without(own)
    }

    /// Reports whether the process as a whole is above its budget. While it is, large work runs one piece at a time.
    pub fn set_pressure(&self, under_pressure: bool) {
        self.under_pressure.store(under_pressure, Relaxed);
    }

    /// Whether new large work has to wait.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted_without(0)
    }

    /// The same for a caller that holds `own` bytes, and must not wait for itself.
    #[must_use]
    pub fn is_exhausted_without(&self, own: usize) -> bool {
        let (others, parked) = (self.used().saturating_sub(own), self.parked.load(Relaxed));
        self.leaves_no_room(others.saturating_sub(parked))
            || others.saturating_sub(parked.min(self.limit)) >= self.limit
    }

    /// Whether a parked request of `own` bytes must be admitted again before it grows. Other parked requests count, or together they
    /// would outgrow the limit, and then wait for each other.
    #[must_use]
    pub fn is_crowded_without(&self, own: usize) -> bool {
        self.leaves_no_room(self.used().saturating_sub(own))
    }

    fn leaves_no_room(&self, bytes: usize) -> bool {
        bytes >= self.limit || (bytes >= LARGE_BYTES && self.under_pressure.load(Relaxed))
    }

    /// Whether large work that is already under way has to be refused, too.
    #[must_use]
    pub fn is_overdrawn_without(&self, own: usize) -> bool {
        self.used().saturating_sub(own) / 2 >= self.limit
    }

    /// Reserves `bytes` until the result is dropped.
    #[must_use]
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        let mut reservation = Reservation { budget: self.clone(), bytes: 0, parked: 0 };
        reservation.resize(bytes);
        reservation
    }
}

#[inline]
fn rounded(bytes: usize) -> usize {
    bytes / GRANULE_BYTES * GRANULE_BYTES
}

/// Changes one holder's part of a sum.
#[inline]
fn adjust(sum: &AtomicUsize, before: usize, after: usize) {
    if after > before {
        sum.fetch_add(after - before, Relaxed);
    } else if after < before {
        let total = sum.fetch_sub(before - after, Relaxed);
        assert!(total >= before, "a budget counts every holder");
    }
}

/// Memory that counts against a budget.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
    parked: usize,
}

impl Reservation {
    /// Its size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The budget that it is part of.
    #[must_use]
    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// The part of it that can keep work waiting.
    #[must_use]
    pub fn blocking_bytes(&self) -> usize {
        self.bytes - self.parked.min(self.budget.limit)
    }

    /// Sets its size.
    pub fn resize(&mut self, bytes: usize) {
        self.resize_with_parked(bytes, 0);
    }

    /// Sets its size, of which `parked` bytes belong to a parked request.
    pub fn resize_with_parked(&mut self, bytes: usize, parked: usize) {
        let (bytes, parked) = (rounded(bytes), rounded(parked.min(bytes)));
        adjust(&self.budget.used, std::mem::replace(&mut self.bytes, bytes), bytes);
        adjust(&self.budget.parked, std::mem::replace(&mut self.parked, parked), parked);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn work_is_admitted_until_the_limit_and_memory_returns_on_drop() {
        let budget = Arc::new(MemoryBudget::new(10 * MIB));
        let small = budget.reserve(1000);
        let mut large = budget.reserve(9 * MIB);
        assert_eq!((small.bytes(), budget.used(), budget.is_exhausted()), (0, 9 * MIB, false));
        large.resize(30 * MIB);
        assert!(budget.is_exhausted() && budget.is_overdrawn_without(0));
        assert!(!budget.is_exhausted_without(large.bytes()), "nobody waits for itself");
        drop(large);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn unread_replies_delay_work_and_refuse_it_only_at_twice_the_limit() {
        let budget = Arc::new(MemoryBudget::new(10 * MIB));
        let mut replies = budget.reserve(12 * MIB);
        assert!(budget.refuses_without(0));
        budget.resize_unread(0, 12 * MIB);
        budget.set_pressure(true);
        assert!(budget.is_exhausted() && !budget.refuses_without(0));
        replies.resize(20 * MIB);
        budget.resize_unread(12 * MIB, 20 * MIB);
        assert!(budget.refuses_without(0));
        budget.resize_unread(20 * MIB, 0);
        assert_eq!(budget.reclaimable(), 0);
    }

    #[test]
    fn parked_requests_keep_work_waiting_only_at_twice_the_limit() {
        let budget = Arc::new(MemoryBudget::new(10 * MIB));
        let mut parked = budget.reserve(0);
        budget.set_pressure(true);
        parked.resize_with_parked(19 * MIB, 19 * MIB);
        assert!(!budget.is_exhausted() && budget.is_crowded_without(0));
        parked.resize_with_parked(30 * MIB, 30 * MIB);
        assert!(budget.is_exhausted());
        assert!(!budget.is_exhausted_without(parked.blocking_bytes()), "nobody waits for itself");
        parked.resize(MIB);
        assert!(budget.is_exhausted(), "it runs");
    }

    #[test]
    fn under_pressure_large_work_runs_one_at_a_time() {
        let budget = Arc::new(MemoryBudget::new(10 * MIB));
        budget.set_pressure(true);
        assert!(!budget.is_exhausted());
        let _first = budget.reserve(MIB);
        assert!(budget.is_exhausted());
    }
}
