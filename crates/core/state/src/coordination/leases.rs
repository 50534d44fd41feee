//! Lease deadlines. The leader keeps them in memory, so renewing a lease writes nothing.
//!
//! The lease clock runs only while the leader can serve renewals: a leader that was paused or partitioned expires no
//! lease that its holder had no chance to renew. A new leader resets every lease to its full TTL, so a lease never
//! expires early.
//!
//! Invariants, for every lease:
//! - `(due_ms, id)` is in `due`, and `due_ms` ≤ `until_ms`.
//! - A renewal never decreases `until_ms`.

use super::keyspace::Keyspace;
use super::lease;
use super::maintenance::STEP_MAX;
use std::collections::{BTreeMap, BTreeSet};
use storage::EngineError;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    now_ms: u64,
    held: BTreeMap<i64, Held>,
    /// When to check each lease next, never after its deadline. A renewal does not update this.
    due: BTreeSet<(u64, i64)>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    ttl_s: i64,
    until_ms: u64,
    /// Its time in `due`.
    due_ms: u64,
}

impl Leases {
    /// Loads every lease, each with its full TTL.
    pub(crate) fn load(space: &Keyspace<'_>) -> Result<Leases, EngineError> {
        let mut leases = Leases::default();
        lease::granted(space.view)?.into_iter().for_each(|(id, lease)| leases.insert(id, lease.ttl_s));
        Ok(leases)
    }

    /// A lease was granted.
    pub(crate) fn insert(&mut self, id: i64, ttl_s: i64) {
        let until_ms = end(self.now_ms, ttl_s);
        self.held.insert(id, Held { ttl_s, until_ms, due_ms: until_ms });
        self.due.insert((until_ms, id));
    }

    /// A lease was revoked.
    pub(crate) fn remove(&mut self, id: i64) {
        if let Some(held) = self.held.remove(&id) {
            let was_scheduled = self.due.remove(&(held.due_ms, id));
            debug_assert!(was_scheduled, "a lease is scheduled at its `due_ms`");
        }
    }

    /// Resets a lease to its full TTL, and returns the TTL in seconds.
    pub(crate) fn renew(&mut self, id: i64) -> Option<i64> {
        let held = self.held.get_mut(&id)?;
        let until_ms = end(self.now_ms, held.ttl_s);
        debug_assert!(until_ms >= held.until_ms, "a renewal never shortens a lease");
        held.until_ms = until_ms;
        Some(held.ttl_s)
    }

    /// Whole seconds that a lease has left.
    pub(crate) fn remaining_s(&self, id: i64) -> Option<i64> {
        self.held.get(&id).map(|held| (held.until_ms.saturating_sub(self.now_ms) / 1000) as i64)
    }

    /// Advances the lease clock by time in which renewals were possible.
    pub(crate) fn advance(&mut self, ms: u64) {
        assert!(self.held.len() <= self.due.len(), "every lease is scheduled for an expiry check");
        self.now_ms += ms;
    }

    /// The next expired lease. It is returned again until it is removed.
    pub(crate) fn expired(&mut self) -> Option<i64> {
        while let Some((at, id)) = self.due.first().copied().filter(|(at, _)| *at <= self.now_ms) {
            self.due.remove(&(at, id));
            if let Some(held) = self.held.get_mut(&id) {
                held.due_ms = held.until_ms;
                self.due.insert((held.due_ms, id));
                if held.until_ms <= self.now_ms {
                    return Some(id);
                }
            }
        }
        None
    }
}

/// The deadline of a lease that gets its full TTL now. The lease clock may lag by one step, which is added. A lease
/// with a TTL of 0 has already expired.
fn end(now_ms: u64, ttl_s: i64) -> u64 {
    const STEP_MS_MAX: u64 = STEP_MAX.as_millis() as u64;
    match u64::try_from(ttl_s) {
        Ok(0) | Err(_) => now_ms,
        Ok(ttl_s) => now_ms.saturating_add(STEP_MS_MAX).saturating_add(ttl_s.saturating_mul(1000)),
    }
}

#[cfg(test)]
mod tests {
    use super::Leases;

    #[test]
    fn a_lease_ends_when_its_last_renewal_ran_out() {
        let mut leases = Leases::default();
        leases.insert(7, 10);
        leases.insert(8, 5);
        leases.advance(4_999);
        assert_eq!((leases.expired(), leases.remaining_s(7)), (None, Some(5)));
        assert_eq!(leases.renew(8), Some(5));
        leases.advance(502);
        assert_eq!(leases.expired(), None, "it was renewed");
        leases.advance(4_999);
        assert_eq!(leases.expired(), Some(8));
        leases.remove(8);
        assert_eq!((leases.expired(), leases.renew(8)), (Some(7), None));
        leases.remove(7);
        assert_eq!((leases.expired(), leases.due.len()), (None, 0));
    }

    #[test]
    fn a_revoked_lease_frees_its_memory_at_once() {
        let mut leases = Leases::default();
        for id in 1..=100 {
            leases.insert(id, 1);
            leases.advance(1_000);
            leases.renew(id);
            leases.advance(1_000);
            assert_eq!(leases.expired(), None);
            leases.insert(-id, 1_000_000);
            leases.remove(id);
            leases.remove(-id);
        }
        assert_eq!((leases.held.len(), leases.due.len()), (0, 0));
    }
}
