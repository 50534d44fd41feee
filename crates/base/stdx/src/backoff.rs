//! Exponential backoff between attempts.

use std::time::Duration;

/// Pauses that double from a minimum up to a maximum. The caller sleeps, and decides when to give up.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// A backoff whose first pause is `min`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, next: min }
    }

    /// The pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// Starts again from the minimum.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(30), Duration::from_millis(100));
        assert_eq!([(); 4].map(|()| backoff.next_pause().as_millis()), [30, 60, 100, 100]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 30);
    }
}
