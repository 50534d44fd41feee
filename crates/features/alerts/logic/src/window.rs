//! The growth of counters over the last minute.

use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;

const LENGTH: Duration = Duration::from_secs(60);

/// Samples of `N` cumulative counters.
#[derive(Debug, Default)]
pub struct Window<const N: usize>(VecDeque<(Mono, [u64; N])>);

impl<const N: usize> Window<N> {
    /// Adds a sample, and forgets those that are no longer needed.
    pub fn record(&mut self, now: Mono, counters: [u64; N]) {
        self.0.push_back((now, counters));
        while self.0.get(1).is_some_and(|(at, _)| now.since(*at) >= LENGTH) {
            self.0.pop_front();
        }
    }

    /// How much each counter has grown.
    #[must_use]
    pub fn growth(&self) -> [u64; N] {
        let Some(((_, first), (_, last))) = self.0.front().zip(self.0.back()) else { return [0; N] };
        std::array::from_fn(|at| last[at].saturating_sub(first[at]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_minute_counts() {
        let mut window = Window::default();
        assert_eq!(window.growth(), [0, 0]);
        for second in 0..200 {
            window.record(Mono(0) + Duration::from_secs(second), [second * 10, second.min(100)]);
        }
        assert_eq!(window.growth(), [600, 0]);
    }
}
