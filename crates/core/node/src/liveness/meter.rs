//! A moving median of durations, which ignores outliers.

use std::collections::VecDeque;
use std::time::Duration;

/// The size of the window: one second, at ten samples a second.
const KEPT: usize = 9;

/// The median of the latest times.
#[derive(Debug, Default)]
pub struct Meter {
    latest: VecDeque<Duration>,
}

impl Meter {
    /// Adds a sample.
    pub fn add(&mut self, time: Duration) {
        if self.latest.len() == KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back(time);
    }

    /// `None` before the first sample.
    #[must_use]
    pub fn median(&self) -> Option<Duration> {
        let mut sorted: Vec<Duration> = self.latest.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_time_changes_nothing_and_five_do() {
        let (usual, long) = (Duration::from_millis(1), Duration::from_millis(100));
        let mut meter = Meter::default();
        assert_eq!(meter.median(), None);
        (0..20).for_each(|_| meter.add(usual));
        (0..4).for_each(|_| meter.add(long));
        assert_eq!(meter.median(), Some(usual));
        meter.add(long);
        assert_eq!(meter.median(), Some(long));
    }
}
