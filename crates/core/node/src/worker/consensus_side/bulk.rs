//! Lets a follower apply its entries in bulk.
//!
//! A round of the state side costs more than applying a small entry, and no write waits for a follower to apply. So while a leader
//! keeps sending entries, they stay in the group until the interval ends. All shards have the same intervals, and so share a round.

use std::time::Duration;
use stdx::Mono;

/// The payload that is worth a round by itself.
const BYTES_MAX: u64 = 256 << 10;

/// What one replica has logged since it last applied.
#[derive(Debug, Default)]
pub(super) struct Bulk {
    /// The end of the interval in which it did.
    until: Mono,
    bytes: u64,
}

impl Bulk {
    /// Whether committed entries may wait for more.
    #[inline]
    pub fn is_open(&self, now: Mono) -> bool {
        now < self.until && self.bytes < BYTES_MAX
    }

    #[inline]
    pub fn logged(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// Committed entries were handed to the state side. With a zero `interval`, none ever waits.
    #[inline]
    pub fn applied(&mut self, interval: Duration, now: Mono) {
        self.bytes = 0;
        if now >= self.until {
            self.until = Mono(now.0.checked_next_multiple_of(interval.as_nanos() as u64).unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_wait_for_the_interval_or_the_size() {
        let (mut bulk, interval) = (Bulk::default(), Duration::from_nanos(100));
        assert!(!bulk.is_open(Mono(130)), "the first entry after a pause");
        bulk.applied(interval, Mono(130));
        bulk.logged(BYTES_MAX - 1);
        assert_eq!([199, 200].map(|now| bulk.is_open(Mono(now))), [true, false]);
        bulk.logged(1);
        assert!(!bulk.is_open(Mono(150)));
        bulk.applied(interval, Mono(150));
        assert!(bulk.is_open(Mono(150)));
        bulk.applied(Duration::ZERO, Mono(250));
        assert!(!bulk.is_open(Mono(250)));
    }
}
