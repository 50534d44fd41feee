//! Bounds the rate of log lines about refused clients.

use parking_lot::Mutex;
use std::time::Duration;
use stdx::Mono;

const WINDOW: Duration = Duration::from_secs(10);
const LINES_PER_WINDOW: u32 = 20;

/// Limits the log lines about refused logins.
#[derive(Default)]
pub struct LogBudget(Mutex<Window>);

#[derive(Default)]
struct Window {
    start: Mono,
    lines: u32,
    suppressed: u64,
}

impl LogBudget {
    /// If a line may be logged, the number of lines that were suppressed before it.
    pub fn admit(&self, now: Mono) -> Option<u64> {
        let mut window = self.0.lock();
        if now.since(window.start) >= WINDOW {
            (window.start, window.lines) = (now, 0);
        }
        if window.lines == LINES_PER_WINDOW {
            window.suppressed += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted_in_the_next_window() {
        let budget = LogBudget::default();
        assert_eq!((0..100).filter_map(|_| budget.admit(Mono(1))).count(), LINES_PER_WINDOW as usize);
        assert_eq!(budget.admit(Mono(1) + WINDOW), Some(80));
    }
}
