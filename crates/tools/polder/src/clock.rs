//! This machine's clock, and durations as the admin API and tables have them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{WallMs, show_span};

/// The time in whole seconds, as certificates count it.
pub fn now() -> WallMs {
    WallMs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() * 1000)
}

/// A duration in milliseconds. It saturates.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A span in milliseconds as text, such as `3m 10s`.
pub fn show_millis(span_ms: u64) -> String {
    show_span(Duration::from_millis(span_ms))
}
