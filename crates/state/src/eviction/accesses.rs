//! When keys were last used, and how often: known to the process that reads and writes them, not replicated, and of a fixed size.
//!
//! A key has one place in the table, by its hash, and shares it with others: who came last is known, the other is forgotten and
//! counts as not used for long. With more keys in use than places, LRU and LFU become choices by chance among the rest.

use crate::stats::KeyCounters;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Keys that are remembered at most, for each shard: 512 KiB, taken when the first one is used.
const PLACES: usize = 1 << 16;

/// `lfu-log-factor`, `lfu-decay-time` and the first value of a counter, as in Redis.
const LOG_FACTOR: u64 = 10;
const DECAY_SECONDS: u64 = 60;
const FIRST_COUNT: u64 = 5;

/// A use of a key: `key's mark, 24 bits | second, 32 bits | counter, 8 bits`.
type Packed = u64;

/// The table of one shard.
#[derive(Debug, Default)]
pub struct Accesses {
    places: OnceLock<Box<[AtomicU64]>>,
    /// The first second in which a key was used.
    since: AtomicU64,
    /// Hits, misses and expired keys, for `INFO`.
    pub counters: KeyCounters,
}

/// What is known of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    /// Seconds since the last use.
    pub(crate) idle_s: u64,
    /// From 0 to 255, growing with the logarithm of uses and falling with time.
    pub(crate) frequency: u64,
}

fn pack(mark: u64, second: u64, count: u64) -> Packed {
    mark << 40 | (second & 0xffff_ffff) << 8 | count
}

fn mix(keyspace: u32, hash: u32) -> u64 {
    (u64::from(keyspace) << 32 | u64::from(hash)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Accesses {
    /// A key was used.
    pub(crate) fn note(&self, keyspace: u32, hash: u32, now_ms: u64) {
        let (mixed, second) = (mix(keyspace, hash), now_ms / 1000);
        let Some(place) = self.places().get(mixed as usize % PLACES) else { return };
        let mark = mixed >> 40;
        let old = place.load(Relaxed);
        let count = match usage(old, mark, second) {
            Some(usage) => grown(usage.frequency, mixed ^ now_ms),
            None => FIRST_COUNT,
        };
        let new = pack(mark, second, count);
        if new != old {
            place.store(new, Relaxed);
        }
        if self.since.load(Relaxed) == 0 {
            self.since.store(second, Relaxed);
        }
    }

    /// Loads the places of keys that are about to be used into the CPU cache.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = (u32, u32)>) {
        let Some(places) = self.places.get() else { return };
        let places = keys.filter_map(|(keyspace, hash)| places.get(mix(keyspace, hash) as usize % PLACES));
        std::hint::black_box(places.fold(0, |sum, place| sum ^ place.load(Relaxed)));
    }

    /// A key is taken to have been used like this: RESTORE says so.
    pub(crate) fn assume(&self, keyspace: u32, hash: u32, now_ms: u64, usage: Usage) {
        let mixed = mix(keyspace, hash);
        if let Some(place) = self.places().get(mixed as usize % PLACES) {
            let second = (now_ms / 1000).saturating_sub(usage.idle_s);
            place.store(pack(mixed >> 40, second, usage.frequency.min(255)), Relaxed);
        }
    }

    fn places(&self) -> &[AtomicU64] {
        self.places.get_or_init(|| (0..PLACES).map(|_| AtomicU64::new(0)).collect())
    }

    /// What is known of a key; one that is not was last used before all that are, as far as is known.
    pub(crate) fn usage(&self, keyspace: u32, hash: u32, now_ms: u64) -> Usage {
        let (mixed, second) = (mix(keyspace, hash), now_ms / 1000);
        let place = self.places.get().and_then(|places| places.get(mixed as usize % PLACES));
        let known = place.and_then(|place| usage(place.load(Relaxed), mixed >> 40, second));
        let since = match self.since.load(Relaxed) {
            0 => second,
            since => since,
        };
        known.unwrap_or(Usage { idle_s: second.saturating_sub(since), frequency: 0 })
    }
}

fn usage(packed: Packed, mark: u64, second: u64) -> Option<Usage> {
    if packed == 0 || packed >> 40 != mark {
        return None;
    }
    // Seconds have 32 bits here: what is later than now was noted by a clock that ran ahead.
    let idle_s = second.saturating_sub(packed >> 8 & 0xffff_ffff);
    Some(Usage { idle_s, frequency: (packed & 0xff).saturating_sub(idle_s / DECAY_SECONDS) })
}

/// The counter after one more use: it grows with a chance that falls as it grows.
fn grown(count: u64, chance: u64) -> u64 {
    let above = count.saturating_sub(FIRST_COUNT);
    let drawn = chance.wrapping_mul(0xd6e8_feb8_6659_fd93) >> 32;
    if count < 255 && drawn.is_multiple_of(above * LOG_FACTOR + 1) { count + 1 } else { count }
}

#[cfg(test)]
mod tests {
    use super::{Accesses, FIRST_COUNT};

    #[test]
    fn a_key_is_as_idle_as_its_last_use_is_old() {
        let accesses = Accesses::default();
        assert_eq!(accesses.usage(0, 1, 9_000_000).idle_s, 0, "nothing is known yet");
        accesses.note(0, 1, 1_000_000);
        accesses.note(0, 2, 1_010_000);
        assert_eq!(accesses.usage(0, 1, 1_015_000).idle_s, 15);
        assert_eq!(accesses.usage(0, 2, 1_015_000).idle_s, 5);
        assert_eq!(accesses.usage(0, 3, 1_015_000).idle_s, 15, "as long as anything is known");
        assert_eq!(accesses.usage(1, 1, 1_015_000).frequency, 0);
    }

    #[test]
    fn frequency_grows_slowly_and_falls_with_time() {
        let accesses = Accesses::default();
        for ms in 0..10_000 {
            accesses.note(0, 1, 1_000_000 + ms);
        }
        let often = accesses.usage(0, 1, 1_010_000).frequency;
        assert!((FIRST_COUNT + 10..100).contains(&often), "{often}");
        assert_eq!(accesses.usage(0, 1, 1_010_000 + 3 * 60_000).frequency, often - 3);
    }
}
