//! Rate limiting for the log lines of a retry loop.

use std::time::Duration;
use stdx::Mono;

/// Nodes that start together need a moment to find each other; shorter failures are not logged.
const GRACE: Duration = Duration::from_secs(1);
/// How often a lasting failure is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Different messages per interval. Some contain a figure that changes with every attempt.
const MESSAGES_MAX: usize = 6;

/// Decides which of a series of failures are logged: each new cause at once, a known one once a minute.
#[derive(Debug, Default)]
pub struct RetryLog {
    first_failure: Option<Mono>,
    interval_start: Mono,
    logged: Vec<String>,
}

impl RetryLog {
    /// Records a failure, and returns whether to log it.
    pub fn should_log(&mut self, message: &str, now: Mono) -> bool {
        if now.since(*self.first_failure.get_or_insert(now)) < GRACE {
            return false;
        }
        if self.logged.is_empty() || now.since(self.interval_start) >= REPEAT_INTERVAL {
            self.interval_start = now;
            self.logged.clear();
        }
        let is_due = self.logged.len() < MESSAGES_MAX && !self.logged.iter().any(|logged| logged == message);
        if is_due {
            self.logged.push(message.to_owned());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a line is logged, with one failure per second for 150 s.
    fn check(message: impl Fn(u64) -> String, expected: &[u64]) {
        let mut log = RetryLog::default();
        let at = |second| Mono::default() + Duration::from_secs(second);
        let logged: Vec<u64> = (0..150).filter(|second| log.should_log(&message(*second), at(*second))).collect();
        assert_eq!(logged, expected);
    }

    #[test]
    fn new_causes_are_logged_at_once_and_known_ones_once_a_minute() {
        check(|_| "refused".to_owned(), &[1, 61, 121]);
        check(|second| if second < 30 { "refused" } else { "timed out" }.to_owned(), &[1, 30, 61, 121]);
        check(|second| (second % 2).to_string(), &[1, 2, 61, 62, 121, 122]);
        check(|second| second.min(50).to_string(), &[1, 2, 3, 4, 5, 6, 61, 121]);
    }
}
