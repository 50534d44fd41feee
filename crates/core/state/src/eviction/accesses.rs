//! When keys were last used, and how often. This is local to the process, and not replicated.
//!
//! The table is a set-associative LRU cache of key hashes. An unknown key counts as older than all known ones.

use crate::sampler::Sampler;
use crate::stats::KeyCounters;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Keys in a set.
const WAYS: usize = 4;
/// The sizes of a shard's table in sets: 512 KiB, 2 MiB and 8 MiB. It grows only in a shard that evicts.
const SETS: [usize; 3] = [1 << 14, 1 << 16, 1 << 18];

/// The resolution of times.
const TICK_MS: u64 = 100;
const TICKS_PER_SECOND: u64 = 1000 / TICK_MS;

/// `lfu-log-factor`, `lfu-decay-time` and the first value of a counter, as in Redis.
const LOG_FACTOR: u64 = 10;
const DECAY_SECONDS: u64 = 60;
const FIRST_COUNT: u64 = 5;

/// The most keys in one report to other sites. Further ones are left out.
const USED_MAX: usize = 16_384;

/// An access: `key's mark, 20 bits | tick, 36 bits | counter, 8 bits`. 0 is an empty way.
type Packed = u64;
const MARK_SHIFT: u32 = 44;
const TICK_MASK: u64 = (1 << 36) - 1;

#[derive(Debug, Default)]
#[repr(align(32))]
struct Set([AtomicU64; WAYS]);

/// Access statistics of one replica's keys, shared by its readers and its leader.
#[derive(Debug, Default)]
pub struct Accesses {
    /// One for each size, allocated when it is first used.
    tables: [OnceLock<Box<[Set]>>; SETS.len()],
    /// The table in use.
    size_class: AtomicUsize,
    /// The first tick in which a key was used.
    since: AtomicU64,
    /// Whether uses are collected for other sites: each key's first in a second.
    collects_used: AtomicBool,
    used: Mutex<Vec<Used>>,
    /// By database.
    samplers: Mutex<BTreeMap<u16, Sampler>>,
    /// Hits, misses and expired keys, for `INFO`.
    pub counters: KeyCounters,
}

/// A use of a key, as sites report it to each other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Used {
    pub(crate) keyspace: u32,
    pub(crate) hash: u32,
    pub(crate) frequency: u8,
}

/// A key's LRU and LFU state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    /// Seconds since the last use.
    pub(crate) idle_s: u64,
    /// From 0 to 255, growing with the logarithm of uses and falling with time.
    pub(crate) frequency: u64,
}

fn pack(mixed: u64, tick: u64, count: u64) -> Packed {
    mixed >> MARK_SHIFT << MARK_SHIFT | (tick & TICK_MASK) << 8 | count
}

fn tick_of(packed: Packed) -> u64 {
    packed >> 8 & TICK_MASK
}

/// The low bits choose the set. The high bits are the mark, which is never 0.
fn mix(keyspace: u32, hash: u32) -> u64 {
    (u64::from(keyspace) << 32 | u64::from(hash)).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1 << 63
}

impl Set {
    /// A key's way and last access. For an unknown key, the way that it would take.
    #[inline]
    fn find(&self, mixed: u64) -> (&AtomicU64, Option<Packed>) {
        for place in &self.0 {
            let packed = place.load(Relaxed);
            if (packed ^ mixed) >> MARK_SHIFT == 0 {
                return (place, Some(packed));
            }
        }
        (self.0.iter().min_by_key(|place| tick_of(place.load(Relaxed))).unwrap_or(&self.0[0]), None)
    }
}

impl Accesses {
    /// Records an access.
    pub(crate) fn note(&self, keyspace: u32, hash: u32, now_ms: u64) {
        let (mixed, tick) = (mix(keyspace, hash), now_ms / TICK_MS);
        let (place, old) = set_of(self.table(), mixed).find(mixed);
        let new = pack(mixed, tick, old.map_or(FIRST_COUNT, |old| grown(usage(old, tick).frequency, mixed ^ now_ms)));
        if Some(new) != old {
            place.store(new, Relaxed);
            if self.collects_used.load(Relaxed) {
                self.collect(Used { keyspace, hash, frequency: new as u8 }, old, tick);
            }
        }
        if self.since.load(Relaxed) == 0 {
            self.since.store(tick, Relaxed);
        }
    }

    #[cold]
    fn collect(&self, used: Used, old: Option<Packed>, tick: u64) {
        if old.is_none_or(|old| tick_of(old) / TICKS_PER_SECOND != (tick & TICK_MASK) / TICKS_PER_SECOND) {
            let mut all = self.used.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() < USED_MAX {
                all.push(used);
            }
        }
    }

    /// Returns the collected uses, and sets whether further ones are collected.
    pub(crate) fn take_used(&self, collects: bool) -> Vec<Used> {
        self.collects_used.store(collects, Relaxed);
        std::mem::take(&mut self.used.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records an access in another site. It is not collected, and its time is the last of the previous second, so that this site's
    /// next access is.
    pub(crate) fn adopt(&self, Used { keyspace, hash, frequency }: Used, now_ms: u64) {
        let (mixed, tick) = (mix(keyspace, hash), (now_ms / 1_000 * TICKS_PER_SECOND).saturating_sub(1));
        let (place, old) = set_of(self.table(), mixed).find(mixed);
        let (own_tick, own) = old.map_or((0, 0), |old| (tick_of(old), usage(old, tick).frequency));
        place.store(pack(mixed, own_tick.max(tick & TICK_MASK), own.max(frequency.into())), Relaxed);
    }

    /// Loads the sets of keys that are about to be used into the CPU cache.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = (u32, u32)>) {
        let Some(table) = self.tables[self.size_class.load(Relaxed)].get() else { return };
        let sets = keys.map(|(keyspace, hash)| set_of(table, mix(keyspace, hash)));
        std::hint::black_box(sets.fold(0, |sum, set| sum ^ set.0[0].load(Relaxed)));
    }

    /// Sets a key's usage, for RESTORE's IDLETIME and FREQ.
    pub(crate) fn assume(&self, keyspace: u32, hash: u32, now_ms: u64, usage: Usage) {
        let mixed = mix(keyspace, hash);
        let tick = (now_ms / TICK_MS).saturating_sub(usage.idle_s.saturating_mul(TICKS_PER_SECOND));
        set_of(self.table(), mixed).find(mixed).0.store(pack(mixed, tick, usage.frequency.min(255)), Relaxed);
    }

    /// Grows the table if its capacity is below `keys`.
    pub(super) fn reserve(&self, keys: u64) {
        let size_class = SETS.iter().position(|sets| (sets * WAYS) as u64 >= keys).unwrap_or(SETS.len() - 1);
        if size_class > self.size_class.load(Relaxed) {
            // Each set is copied to all sets that its keys may map to. The surplus copies age out.
            let copy = |set: &Set| Set(set.0.each_ref().map(|place| AtomicU64::new(place.load(Relaxed))));
            self.tables[size_class]
                .get_or_init(|| self.table().iter().cycle().take(SETS[size_class]).map(copy).collect());
            self.size_class.store(size_class, Relaxed);
        }
    }

    fn table(&self) -> &[Set] {
        let size_class = self.size_class.load(Relaxed);
        self.tables[size_class].get_or_init(|| (0..SETS[size_class]).map(|_| Set::default()).collect())
    }

    fn last_use(&self, keyspace: u32, hash: u32) -> Option<Packed> {
        let mixed = mix(keyspace, hash);
        set_of(self.tables[self.size_class.load(Relaxed)].get()?, mixed).find(mixed).1
    }

    /// Orders keys by their last use; 0 for an unknown one.
    pub(super) fn recency(&self, keyspace: u32, hash: u32) -> u64 {
        self.last_use(keyspace, hash).map_or(0, tick_of)
    }

    /// A key's usage. An unknown key has been idle since the first access of any key.
    pub(crate) fn usage(&self, keyspace: u32, hash: u32, now_ms: u64) -> Usage {
        let (tick, since) = (now_ms / TICK_MS, self.since.load(Relaxed));
        usage(self.last_use(keyspace, hash).unwrap_or(pack(0, if since == 0 { tick } else { since }, 0)), tick)
    }

    /// The samplers of the keys of each database.
    pub(crate) fn samplers(&self) -> MutexGuard<'_, BTreeMap<u16, Sampler>> {
        self.samplers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn set_of(table: &[Set], mixed: u64) -> &Set {
    &table[mixed as usize & (table.len() - 1)]
}

fn usage(packed: Packed, tick: u64) -> Usage {
    // A later tick was noted by a clock that ran ahead.
    let idle_s = tick.saturating_sub(tick_of(packed)) / TICKS_PER_SECOND;
    Usage { idle_s, frequency: (packed & 0xff).saturating_sub(idle_s / DECAY_SECONDS) }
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
    fn keys_in_use_are_remembered_among_many_others_and_when_the_table_grows() {
        let (accesses, mut rng) = (Accesses::default(), stdx::Rng::new(1));
        for now_ms in (1_000_000..1_100_000).step_by(100) {
            (0..100).for_each(|hash| accesses.note(0, hash, now_ms));
            (0..200).for_each(|_| accesses.note(0, rng.next_u64() as u32, now_ms));
            accesses.reserve(now_ms - 1_000_000);
            assert!((0..100).all(|hash| accesses.recency(0, hash) == now_ms / 100));
        }
        assert_eq!(accesses.table().len(), super::SETS[1]);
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
