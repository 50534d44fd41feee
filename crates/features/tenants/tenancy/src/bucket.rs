//! A token bucket that can be overdrawn, because the cost of a request is often known only afterwards.

use std::time::Duration;
use stdx::Mono;

/// Tokens are kept as two sums, so that a waiter's place in line survives a change of the rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    /// Tokens per second; above zero.
    rate: f64,
    capacity: f64,
    earned: f64,
    spent: f64,
    refilled: Mono,
}

impl Bucket {
    /// A full bucket.
    pub fn new(rate: f64, capacity: f64, now: Mono) -> Bucket {
        assert!(rate > 0.0, "an overdraft is paid off in the end");
        Bucket { rate, capacity, earned: capacity, spent: 0.0, refilled: now }
    }

    pub fn rate(&self) -> f64 {
        self.rate
    }

    pub fn set_rate(&mut self, rate: f64, capacity: f64, now: Mono) {
        assert!(rate > 0.0, "an overdraft is paid off in the end");
        self.refill(now);
        (self.rate, self.capacity) = (rate, capacity);
    }

    fn refill(&mut self, now: Mono) {
        let earned = self.earned + self.rate * now.since(self.refilled).as_secs_f64();
        (self.earned, self.refilled) = (earned.min(self.spent + self.capacity), now.max(self.refilled));
    }

    /// The place in line of the next request.
    pub fn end_of_line(&self) -> f64 {
        self.spent
    }

    /// The time until everything before `place` is paid for, at the current rate.
    pub fn wait_for(&mut self, place: f64, now: Mono) -> Duration {
        self.refill(now);
        Duration::try_from_secs_f64((place - self.earned).max(0.0) / self.rate).unwrap_or(Duration::MAX)
    }

    /// The time until the overdraft is paid off.
    pub fn wait(&mut self, now: Mono) -> Duration {
        self.wait_for(self.spent, now)
    }

    /// Negative while it is overdrawn.
    pub fn available(&mut self, now: Mono) -> f64 {
        self.refill(now);
        self.earned - self.spent
    }

    pub fn take(&mut self, tokens: f64, now: Mono) {
        self.refill(now);
        self.spent += tokens;
    }

    /// Takes as many of the tokens as keep the overdraft within `overdraft_max`.
    pub fn take_within(&mut self, tokens: f64, overdraft_max: f64, now: Mono) {
        let credit = self.available(now) + overdraft_max;
        self.spent += tokens.min(credit.max(0.0));
    }

    /// Returns tokens that were taken for a request that did not run.
    pub fn give_back(&mut self, tokens: f64) {
        self.earned += tokens;
    }
}
