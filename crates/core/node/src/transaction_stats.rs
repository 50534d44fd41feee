//! What a replica reports about transactions across shards.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// Recent activity covers one to two windows of this length.
const WINDOW: Duration = Duration::from_secs(5);
/// The contended keys that a window keeps.
const KEYS_MAX: usize = 64;
/// A contended key is cut at this length.
pub const CONTENDED_KEY_BYTES: usize = 256;

/// Totals since the replica was opened, and the state of its leader.
#[derive(Clone, Debug, Default)]
pub struct TransactionReport {
    /// The transactions that it has coordinated to their end.
    pub transactions: u64,
    /// The requests in them.
    pub requests: u64,
    /// Their runs, including those that missed a record.
    pub runs: u64,
    /// Requests whose attempt was aborted and begun again.
    pub retries: u64,
    /// Requests and attempts that have waited for a lock here.
    pub lock_waits: u64,
    /// The messages that it has sent to other shards.
    pub messages: u64,
    /// The age of the oldest prepared transaction, and its coordinator.
    pub oldest_prepared: Option<(Duration, ShardId)>,
}

/// A leader's last seconds.
#[derive(Debug, Default, PartialEq)]
pub struct RecentTransactions {
    /// The requests that it has coordinated.
    pub requests_per_second: f64,
    /// The mean number of requests that waited for each locked key, from a sample at every tick.
    pub contended_keys: BTreeMap<Bytes, f64>,
}

#[derive(Debug, Default)]
struct Window {
    began: Mono,
    requests_before: u64,
    samples: u32,
    waiters: BTreeMap<Bytes, u32>,
}

#[derive(Debug, Default)]
struct Stats {
    totals: TransactionReport,
    /// The previous and the current one.
    windows: Vec<Window>,
}

/// A replica's reports, which its worker writes.
#[derive(Debug, Default)]
pub struct TransactionStats(Mutex<Stats>);

impl TransactionStats {
    /// The present totals.
    #[must_use]
    pub fn report(&self) -> TransactionReport {
        self.0.lock().totals.clone()
    }

    /// The activity of the last 5 to 10 seconds.
    #[must_use]
    pub fn recent(&self, now: Mono) -> RecentTransactions {
        let Stats { totals, windows } = &*self.0.lock();
        let Some(first) = windows.first() else { return RecentTransactions::default() };
        let samples: u32 = windows.iter().map(|window| window.samples).sum();
        let mut contended_keys = BTreeMap::new();
        for (key, waiters) in windows.iter().flat_map(|window| &window.waiters) {
            *contended_keys.entry(key.clone()).or_default() += f64::from(*waiters) / f64::from(samples);
        }
        let seconds = now.since(first.began).as_secs_f64().max(1.0);
        RecentTransactions {
            requests_per_second: (totals.requests - first.requests_before) as f64 / seconds,
            contended_keys,
        }
    }

    pub(crate) fn count(&self, add: impl FnOnce(&mut TransactionReport)) {
        add(&mut self.0.lock().totals);
    }

    /// Records a leader's state. `contended` has a key for each request that waits.
    pub(crate) fn sample(&self, now: Mono, oldest_prepared: Option<(Duration, ShardId)>, contended: Vec<&Bytes>) {
        let Stats { totals, windows } = &mut *self.0.lock();
        totals.oldest_prepared = oldest_prepared;
        if windows.last().is_none_or(|current| now.since(current.began) >= WINDOW) {
            windows.drain(..windows.len().saturating_sub(1));
            windows.push(Window { began: now, requests_before: totals.requests, ..Window::default() });
        }
        let current = windows.last_mut().expect("one was just begun");
        current.samples += 1;
        for key in contended.iter().map(|key| &key[..key.len().min(CONTENDED_KEY_BYTES)]) {
            if let Some(waiters) = current.waiters.get_mut(key) {
                *waiters += 1;
            } else if current.waiters.len() < KEYS_MAX {
                current.waiters.insert(Bytes::copy_from_slice(key), 1);
            }
        }
    }

    /// Forgets a leader's state.
    pub(crate) fn reset(&self) {
        let Stats { totals, windows } = &mut *self.0.lock();
        (totals.oldest_prepared, *windows) = (None, Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_activity_is_a_mean_and_ends_after_two_windows() {
        let (stats, key) = (TransactionStats::default(), Bytes::from("k"));
        let at = |windows| Mono(0) + WINDOW * windows;
        stats.sample(at(0), None, vec![&key; 3]);
        stats.count(|totals| totals.requests += 50);
        stats.sample(at(1), None, Vec::new());
        assert_eq!(
            stats.recent(at(1)),
            RecentTransactions { requests_per_second: 10.0, contended_keys: [(key, 1.5)].into() }
        );
        stats.sample(at(2), None, Vec::new());
        assert_eq!(stats.recent(at(2)), RecentTransactions::default());
    }
}
