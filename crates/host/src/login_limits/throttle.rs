//! Slows failed logins by source, without locking anybody out.
//!
//! A source is an IPv4 address or an IPv6 /64. Its password checks pass one at a time through a lane. Once a lane has used up
//! its free failures, each further one holds the lane for a moment, which bounds guesses however many connections make them,
//! and its answer is delayed. A user that has logged in from a source has a lane of its own there, so guesses at other names
//! from the same address do not delay it.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as Queue, MutexGuard};
use tokio::time::{Instant, sleep_until, timeout};

/// Failures that cost nothing.
const FREE_FAILURES: u32 = 10;
/// The count of failures drops by one after this long.
const DECAY_INTERVAL: Duration = Duration::from_secs(2);
/// Each failure beyond the free ones adds this to the delay of an answer, up to `DELAY_STEPS_MAX` times.
const DELAY_STEP: Duration = Duration::from_millis(25);
const DELAY_STEPS_MAX: u32 = 40;
/// How long a failure beyond the free ones holds the lane.
const PACE: Duration = Duration::from_millis(100);
/// How long a login may wait for its lane.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// At this size the table drops the idle half that was used least recently. A lane in use belongs to an open connection.
const LANES_MAX: usize = 16_384;

/// A source, and the hash of a user's name if the lane is that user's own.
type Key = (IpAddr, Option<u64>);

/// The recent failed logins of each source.
#[derive(Default)]
pub struct Throttle {
    lanes: Mutex<Lanes>,
    names: RandomState,
}

#[derive(Default)]
struct Lanes {
    by_key: HashMap<Key, (Arc<Lane>, Instant)>,
    /// The lanes that the last eviction had to keep beyond half of `LANES_MAX`.
    excess: usize,
}

#[derive(Default)]
pub struct Lane {
    /// Held during a check. Holds the time before which the next one may not start.
    gate: Queue<Option<Instant>>,
    failures: Mutex<Failures>,
}

#[derive(Default)]
struct Failures {
    count: u32,
    /// When `count` was last reduced or began to rise.
    since: Option<Instant>,
}

/// The right to check one password. Dropping it counts as a failure: a client that leaves early can infer the result
/// from the delay.
pub struct Turn<'a> {
    lane: &'a Lane,
    next: MutexGuard<'a, Option<Instant>>,
    is_settled: bool,
}

fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

impl Throttle {
    /// The lane for a login as `user`, or for one with a token.
    pub fn lane(&self, address: IpAddr, user: Option<&[u8]>) -> Arc<Lane> {
        let own = (source_of(address), user.map(|name| self.names.hash_one(name)));
        let mut lanes = self.lanes.lock();
        let key = if lanes.by_key.contains_key(&own) { own } else { (own.0, None) };
        lanes.open(key)
    }

    /// Gives a user that has logged in from `address` its own lane.
    pub fn succeeded(&self, address: IpAddr, user: &[u8]) {
        self.lanes.lock().open((source_of(address), Some(self.names.hash_one(user))));
    }
}

impl Lanes {
    fn open(&mut self, key: Key) -> Arc<Lane> {
        if self.by_key.len() >= LANES_MAX + self.excess {
            self.evict();
        }
        let (lane, used) = self.by_key.entry(key).or_insert_with(|| (Arc::default(), Instant::now()));
        *used = Instant::now();
        lane.clone()
    }

    fn evict(&mut self) {
        let mut times: Vec<_> = self.by_key.values().map(|(_, used)| *used).collect();
        let oldest_kept = times.len() - LANES_MAX / 2;
        let cutoff = *times.select_nth_unstable(oldest_kept).1;
        self.by_key.retain(|_, (lane, used)| *used > cutoff || Arc::strong_count(lane) > 1);
        self.excess = self.by_key.len().saturating_sub(LANES_MAX / 2);
    }
}

impl Lane {
    /// Waits for the lane, first come first served; `None` if that takes too long.
    pub async fn turn(&self) -> Option<Turn<'_>> {
        let next = timeout(WAIT_MAX, self.gate.lock()).await.ok()?;
        if let Some(at) = next.filter(|at| *at > Instant::now()) {
            sleep_until(at).await;
        }
        Some(Turn { lane: self, next, is_settled: false })
    }

    /// Counts a failure, and returns the delay of its answer.
    pub fn fail(&self) -> Duration {
        self.failures.lock().add(Instant::now())
    }
}

impl Turn<'_> {
    /// As [`Lane::fail`], and paces the lane.
    pub fn fail(mut self) -> Duration {
        self.count_failure()
    }

    /// Ends the turn of a right password.
    pub fn pass(mut self) {
        self.is_settled = true;
    }

    fn count_failure(&mut self) -> Duration {
        self.is_settled = true;
        let delay = self.lane.fail();
        *self.next = (!delay.is_zero()).then(|| Instant::now() + PACE);
        delay
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            self.count_failure();
        }
    }
}

impl Failures {
    fn add(&mut self, now: Instant) -> Duration {
        let elapsed = self.since.map_or(Duration::MAX, |since| now.duration_since(since));
        let forgotten = u32::try_from(elapsed.as_millis() / DECAY_INTERVAL.as_millis()).unwrap_or(u32::MAX);
        if forgotten > 0 {
            self.since = Some(now);
        }
        self.count = (self.count.saturating_sub(forgotten) + 1).min(FREE_FAILURES + DELAY_STEPS_MAX);
        DELAY_STEP * self.count.saturating_sub(FREE_FAILURES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_to_a_limit_and_fades() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        let delays: Vec<_> = (0..100).map(|_| failures.add(start).as_millis()).collect();
        assert_eq!((delays[9], delays[10], delays[11], delays[99]), (0, 25, 50, 1000));
        assert_eq!(failures.add(start + 100 * DECAY_INTERVAL), Duration::ZERO);
    }

    #[test]
    fn sources_and_known_users_have_their_own_lanes() {
        let throttle = Throttle::default();
        let lane = |address: &str, user: &str| throttle.lane(address.parse().unwrap(), Some(user.as_bytes()));
        let shares = |a: Arc<Lane>, b: Arc<Lane>| Arc::ptr_eq(&a, &b);
        assert!(shares(lane("192.0.2.1", "a"), lane("::ffff:192.0.2.1", "b")));
        assert!(shares(lane("2001:db8::1", "a"), lane("2001:db8::2:3", "a")));
        assert!(!shares(lane("192.0.2.1", "a"), lane("192.0.2.2", "a")));
        throttle.succeeded("192.0.2.1".parse().unwrap(), b"a");
        assert!(!shares(lane("192.0.2.1", "a"), lane("192.0.2.1", "b")));
    }

    #[test]
    fn the_table_is_bounded_and_keeps_lanes_in_use() {
        let throttle = Throttle::default();
        let lane = |number: u32| throttle.lane(IpAddr::from(number.to_be_bytes()), None);
        let held = lane(0);
        (1..3 * LANES_MAX as u32).for_each(|number| drop(lane(number)));
        assert!(throttle.lanes.lock().by_key.len() <= LANES_MAX + 1);
        assert!(Arc::ptr_eq(&held, &lane(0)));
    }
}
