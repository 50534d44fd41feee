//! How often a busy worker proposes.
//!
//! A round costs the same whether it carries one task or fifty: an entry, a message to each follower, a sync on every
//! replica, and the wake-ups between threads. So after a small round, a worker with many clients lets tasks queue until that
//! round is committed. Batches then follow the speed of the disks and the network, and the round's own replies are not delayed.

use std::time::Duration;
use stdx::{Mono, ShardId};

/// The longest pause. With slower commits, several rounds are in flight.
const PAUSE_MAX: Duration = Duration::from_millis(2);
/// A round with so many tasks has amortised its cost, and the next one is evaluated while it commits.
const LARGE_ROUND: usize = 128;
/// Tasks within one window that tell many clients from a few, whose tasks are never held back.
const CROWD: usize = 5;
/// The length of a counting window.
const WINDOW: Duration = Duration::from_millis(1);

/// Counts the arrivals of the last two windows.
#[derive(Debug)]
pub struct Crowd {
    window_at: Mono,
    /// In the current window, and in the one before.
    count: usize,
    before: usize,
}

impl Crowd {
    /// A count of zero.
    pub fn new(now: Mono) -> Crowd {
        Crowd { window_at: now, count: 0, before: 0 }
    }

    /// Counts `count` arrivals.
    #[inline]
    pub fn add(&mut self, count: usize, now: Mono) {
        if now >= self.window_at + WINDOW {
            // Older windows say nothing about the current load.
            self.before = if now < self.window_at + WINDOW + WINDOW { self.count } else { 0 };
            (self.window_at, self.count) = (now, 0);
        }
        self.count += count;
    }

    /// In this window or the one before, whichever had more.
    pub fn size(&self) -> usize {
        self.count.max(self.before)
    }
}

/// The pacing of one worker's state thread.
#[derive(Debug)]
pub struct Pace {
    /// The shard whose commit ends the pause, and when it ends anyway.
    awaited: Option<(ShardId, Mono)>,
    tasks: Crowd,
    /// Tasks of the latest round.
    round: usize,
}

impl Pace {
    /// Nothing has arrived yet.
    pub fn new(now: Mono) -> Pace {
        Pace { awaited: None, tasks: Crowd::new(now), round: 0 }
    }

    /// How long tasks may queue before the next round begins.
    pub fn pause(&self, now: Mono) -> Duration {
        self.awaited.map_or(Duration::ZERO, |(_, until)| until.since(now))
    }

    /// A round begins with so many tasks.
    pub fn begins(&mut self, tasks: usize, now: Mono) {
        self.tasks.add(tasks, now);
        self.round = tasks;
    }

    /// The round made a proposal.
    pub fn proposed(&mut self, shard: ShardId, now: Mono) {
        let pauses = self.tasks.size() >= CROWD && self.round < LARGE_ROUND;
        self.awaited = pauses.then(|| (shard, now + PAUSE_MAX));
    }

    /// Entries of a shard were committed.
    pub fn committed(&mut self, shard: ShardId) {
        self.awaited.take_if(|(awaited, _)| *awaited == shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Mono = Mono(1);
    const SHARD: ShardId = ShardId(1);

    /// The pause after a round that proposes.
    fn round(pace: &mut Pace, tasks: usize, now: Mono) -> Duration {
        pace.begins(tasks, now);
        pace.proposed(SHARD, now);
        pace.pause(now)
    }

    #[test]
    fn one_client_never_waits() {
        let mut pace = Pace::new(START);
        for n in 0..8 {
            assert_eq!(round(&mut pace, 1, START + n * Duration::from_micros(300)), Duration::ZERO);
        }
    }

    #[test]
    fn many_clients_wait_for_the_commit_or_the_limit() {
        let mut pace = Pace::new(START);
        assert_eq!(round(&mut pace, 10, START), PAUSE_MAX);
        assert_eq!(pace.pause(START + PAUSE_MAX), Duration::ZERO);
        pace.committed(ShardId(2));
        assert_eq!(pace.pause(START), PAUSE_MAX);
        pace.committed(SHARD);
        assert_eq!(pace.pause(START), Duration::ZERO);
    }

    #[test]
    fn no_pause_follows_a_large_round_or_a_silence() {
        let mut pace = Pace::new(START);
        assert_eq!(round(&mut pace, LARGE_ROUND, START), Duration::ZERO);
        assert_eq!(round(&mut pace, 1, START + 5 * WINDOW), Duration::ZERO);
    }
}
