//! A replica's safe time: the latest moment for which it is known to have applied every acknowledged write. Bounded reads rest on it.
//!
//! ```text
//!   follower ── heartbeat, sent at t ──▶ leader
//!            ◀─ heartbeat: echoes t, "under my lease I have applied index i" ──
//!   once the follower has applied i, its safe time is t
//! ```
//!
//! `t` is read from the follower's own monotonic clock, so no two clocks are ever compared. That clock must count the follower's pauses.
//! A leader without lease reads sends no marks, so it serves all bounded reads itself, behind read barriers.
//!
//! Invariant: the safe time never decreases, except through `reset`.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};
use std::time::Duration;
use stdx::Mono;

/// Marks that wait for their index. A replica that is further behind skips newer ones.
const PENDING_MAX: usize = 32;
/// How long after a bounded read the shard is kept from hibernating, so that its safe time keeps advancing.
const INTEREST: Duration = Duration::from_secs(60);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct SafeTime {
    /// 0 while there is none.
    safe: AtomicU64,
    pending: Mutex<VecDeque<(Mono, u64)>>,
    wanted_until: AtomicU64,
}

impl SafeTime {
    /// Records that `index` covers every write acknowledged before `at`.
    pub fn mark(&self, at: Mono, index: u64, applied: u64) {
        let mut pending = self.pending.lock();
        self.promote(&mut pending, applied);
        if index <= applied {
            self.safe.fetch_max(at.0, Release);
        } else if pending.len() < PENDING_MAX {
            pending.push_back((at, index));
        }
    }

    fn promote(&self, pending: &mut VecDeque<(Mono, u64)>, applied: u64) {
        while let Some((at, _)) = pending.front().copied().filter(|(_, index)| *index <= applied) {
            self.safe.fetch_max(at.0, Release);
            pending.pop_front();
        }
    }

    /// Whether the safe time is at most `bound` before `now`.
    pub fn is_within(&self, bound: Duration, now: Mono, applied: u64) -> bool {
        let holds = || Some(self.safe.load(Acquire)).is_some_and(|safe| safe > 0 && now.since(Mono(safe)) <= bound);
        holds() || {
            self.promote(&mut self.pending.lock(), applied);
            holds()
        }
    }

    /// Discards the safe time, because the replica's state is replaced, possibly by an older state.
    pub fn reset(&self) {
        let mut pending = self.pending.lock();
        pending.clear();
        self.safe.store(0, Release);
    }

    /// Notes a bounded read. Writes to the shared cache line at most twice in `INTEREST`.
    pub fn want(&self, now: Mono) {
        if self.wanted_until.load(Acquire) < (now + INTEREST / 2).0 {
            self.wanted_until.store((now + INTEREST).0, Release);
        }
    }

    /// Whether there were bounded reads lately.
    pub fn is_wanted(&self, now: Mono) -> bool {
        now.0 < self.wanted_until.load(Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    #[test]
    fn a_mark_counts_once_its_index_is_applied_and_until_the_bound() {
        let (time, bound) = (SafeTime::default(), Duration::from_millis(500));
        assert!(!time.is_within(bound, at(100), 9), "without a mark nothing is known");
        time.mark(at(1000), 10, 9);
        assert!(!time.is_within(bound, at(1100), 9));
        assert!(time.is_within(bound, at(1500), 10));
        assert!(!time.is_within(bound, at(1501), 10));
        time.reset();
        assert!(!time.is_within(bound, at(1100), 10));
    }
}
