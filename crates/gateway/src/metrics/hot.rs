//! The busiest shards and keys, estimated from a random sample of this node's requests.
//!
//! The sampling ratio follows the load, so that about `SAMPLES_PER_SECOND` requests are sampled: every request of an idle node,
//! and few of a busy one. A sample weighs the inverse of the ratio. An unsampled request costs a multiplication and a comparison.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::{Mono, ShardId};
use telemetry::{Tally, TopK};

/// The ratio aims at between half of this and this.
const SAMPLES_PER_SECOND: u64 = 128;
/// Rates cover the current window and the one before it.
const WINDOW: Duration = Duration::from_secs(5);
/// Keys, and shards, that a window holds.
const CAPACITY: usize = 512;
/// A longer key is cut.
const KEY_BYTES_MAX: usize = 256;
/// A key with fewer samples may have been drawn by chance from many cold ones.
const SAMPLES_MIN: u64 = 3;

/// A key as it was sampled.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SampledKey {
    /// The key's first bytes.
    pub name: Vec<u8>,
    /// Whether it is longer than `name`.
    pub is_cut: bool,
    /// The key's shard.
    pub shard: ShardId,
    /// The key's Redis database.
    pub db: u16,
    /// Whether a user of an etcd namespace asked for it, whose permissions the cluster's users do not share.
    pub is_private: bool,
}

impl SampledKey {
    /// A copy of the start of `key`.
    #[must_use]
    pub fn new(shard: ShardId, db: u16, key: &[u8]) -> SampledKey {
        let name = key[..key.len().min(KEY_BYTES_MAX)].to_vec();
        SampledKey { is_cut: name.len() < key.len(), name, shard, db, is_private: false }
    }
}

/// Requests per second, highest first.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct HotRates {
    /// By shard.
    pub shards: Vec<(ShardId, f64)>,
    /// By key.
    pub keys: Vec<(SampledKey, f64)>,
}

/// The samples of a node.
#[derive(Debug, Default)]
pub struct HotSpots {
    /// A request is sampled if its random number is below this. It is 0 while sampling is off.
    threshold: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    previous: Window,
    current: Window,
    /// Samples since the ratio last changed.
    samples: u64,
    /// The time of the last tick, and the weight of the samples since.
    since_tick: (Mono, u64),
}

#[derive(Debug, Default)]
struct Window {
    began: Mono,
    shards: TopK<ShardId, CAPACITY>,
    keys: TopK<SampledKey, CAPACITY>,
}

impl HotSpots {
    /// Begins by sampling every request. The default value samples none.
    #[must_use]
    pub fn new(now: Mono) -> HotSpots {
        let window = || Window { began: now, ..Window::default() };
        let state = State { previous: window(), current: window(), samples: 0, since_tick: (now, 0) };
        HotSpots { threshold: AtomicU64::new(u64::MAX), state: Mutex::new(state) }
    }

    /// Advances the caller's random state, which may begin at any value. Returns the request's weight if it is to be sampled.
    #[inline]
    pub fn draw(&self, random: &mut u64) -> Option<u64> {
        // Knuth's linear congruential generator. Only its high bits matter here.
        *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let threshold = self.threshold.load(Relaxed);
        (*random < threshold).then(|| 1 << threshold.leading_zeros())
    }

    /// Records a request that `draw` has chosen.
    #[cold]
    pub fn add(&self, shard: ShardId, key: Option<SampledKey>, weight: u64) {
        let mut state = self.state.lock();
        state.current.shards.add(shard, weight);
        if let Some(key) = key {
            state.current.keys.add(key, weight);
        }
        state.since_tick.1 = state.since_tick.1.saturating_add(weight);
        state.samples += 1;
        // A burst must not wait for the next tick.
        if state.samples >= 2 * SAMPLES_PER_SECOND {
            state.samples = 0;
            self.threshold.store((self.threshold.load(Relaxed) >> 2).max(1), Relaxed);
        }
    }

    /// Adapts the ratio to the load, and ends a window that is due. The server calls this once a second.
    pub fn tick(&self, now: Mono) {
        if self.threshold.load(Relaxed) == 0 {
            return;
        }
        let mut state = self.state.lock();
        let (since, weight) = std::mem::replace(&mut state.since_tick, (now, 0));
        let per_second = (weight as f64 / now.since(since).as_secs_f64().max(1.0)) as u64;
        let one_in = per_second.div_ceil(SAMPLES_PER_SECOND).next_power_of_two();
        self.threshold.store(u64::MAX >> one_in.ilog2(), Relaxed);
        state.samples = 0;
        if now.since(state.current.began) >= WINDOW {
            state.previous = std::mem::replace(&mut state.current, Window { began: now, ..Window::default() });
        }
    }

    /// The rates of the last 5 to 10 seconds, for at most `limit` shards and as many keys.
    #[must_use]
    pub fn rates(&self, now: Mono, limit: usize) -> HotRates {
        let state = self.state.lock();
        let seconds = now.since(state.previous.began).as_secs_f64().max(1.0);
        let is_significant = |tally: &Tally| tally.occurrences >= SAMPLES_MIN;
        HotRates {
            shards: highest([&state.previous.shards, &state.current.shards], |_| true, seconds, limit),
            keys: highest([&state.previous.keys, &state.current.keys], is_significant, seconds, limit),
        }
    }
}

fn highest<K: Ord + Clone>(
    windows: [&TopK<K, CAPACITY>; 2],
    keeps: impl Fn(&Tally) -> bool,
    seconds: f64,
    limit: usize,
) -> Vec<(K, f64)> {
    let mut sums: BTreeMap<&K, Tally> = BTreeMap::new();
    for (item, tally) in windows.into_iter().flat_map(TopK::iter) {
        let sum = sums.entry(item).or_default();
        *sum =
            Tally { weight: sum.weight.saturating_add(tally.weight), occurrences: sum.occurrences + tally.occurrences };
    }
    let mut kept: Vec<_> = sums.into_iter().filter(|(_, tally)| keeps(tally)).collect();
    kept.sort_by_key(|(_, tally)| std::cmp::Reverse(tally.weight));
    kept.into_iter().take(limit).map(|(item, tally)| (item.clone(), tally.weight as f64 / seconds)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: u64) -> Mono {
        Mono(number * 1_000_000_000)
    }

    /// Every tenth request is for the key `hot` of shard 1; all others are for distinct keys of shard 2. Returns the samples taken.
    fn load(hot: &HotSpots, seconds: std::ops::Range<u64>, per_second: u64) -> u64 {
        let (mut random, mut samples) = (seconds.start, 0);
        for at in seconds {
            for number in at * per_second..(at + 1) * per_second {
                let Some(weight) = hot.draw(&mut random) else { continue };
                let (shard, key) = if number % 10 == 0 { (1, "hot".to_owned()) } else { (2, number.to_string()) };
                hot.add(ShardId(shard), Some(SampledKey::new(ShardId(shard), 0, key.as_bytes())), weight);
                samples += 1;
            }
            hot.tick(second(at + 1));
        }
        samples
    }

    #[test]
    fn a_busy_node_finds_its_hot_key_from_few_samples() {
        let hot = HotSpots::new(second(0));
        assert!(load(&hot, 0..19, 200_000) < 4_000);
        let HotRates { shards, keys } = hot.rates(second(19), 10);
        let [(ShardId(2), cold), (ShardId(1), _)] = shards[..] else { panic!("{shards:?}") };
        assert!((160_000.0..200_000.0).contains(&cold), "{cold}");
        let [(key, rate)] = &keys[..] else { panic!("{keys:?}") };
        assert!(key.name == b"hot" && (14_000.0..26_000.0).contains(rate), "{keys:?}");
    }

    #[test]
    fn a_quiet_node_counts_exactly_and_forgets_past_load() {
        let hot = HotSpots::new(second(0));
        load(&hot, 0..5, 200_000);
        load(&hot, 5..20, 50);
        assert_eq!(hot.rates(second(20), 10).shards, [(ShardId(2), 45.0), (ShardId(1), 5.0)]);
        load(&hot, 20..30, 0);
        assert_eq!(hot.rates(second(30), 10), HotRates::default());
    }

    #[test]
    fn nothing_is_sampled_while_it_is_off() {
        assert_eq!(load(&HotSpots::default(), 0..3, 1_000), 0);
    }
}
