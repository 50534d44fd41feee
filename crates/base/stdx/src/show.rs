//! Sizes, durations and times as messages and tables show them.

use crate::WallMs;
use jiff::Timestamp;
use std::fmt;
use std::time::Duration;

/// A number of bytes, shown as `512 B` or `1.50 MiB`.
#[derive(Clone, Copy, Debug)]
pub struct Size(pub u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        match self.0.max(1).ilog2() / 10 {
            0 => write!(f, "{} B", self.0),
            power => write!(f, "{:.2} {}", self.0 as f64 / (1_u64 << (10 * power)) as f64, UNITS[power as usize]),
        }
    }
}

/// A duration in at most two units: `42s`, `3m 10s`, `2h 5m`, `4d`.
#[must_use]
pub fn show_span(duration: Duration) -> String {
    let s = duration.as_secs();
    let ((major, unit), minor) = match s {
        0..60 => return format!("{s}s"),
        60..3_600 => ((s / 60, 'm'), (s % 60, 's')),
        3_600..86_400 => ((s / 3_600, 'h'), (s % 3_600 / 60, 'm')),
        _ => ((s / 86_400, 'd'), (s % 86_400 / 3_600, 'h')),
    };
    match minor {
        (0, _) => format!("{major}{unit}"),
        (minor, minor_unit) => format!("{major}{unit} {minor}{minor_unit}"),
    }
}

/// A time in RFC 3339, in UTC and to the second: `2030-01-31T12:00:00Z`.
#[must_use]
pub fn show_time(time: WallMs) -> String {
    format!("{:.0}", timestamp(time.0))
}

/// The same with milliseconds.
#[must_use]
pub fn show_time_ms(time_ms: u64) -> String {
    format!("{:.3}", timestamp(time_ms))
}

/// The skew of a clock: `9.0 hours ahead of the cluster time`.
#[must_use]
pub fn show_skew(seconds: f64) -> String {
    format!("{} {} the cluster time", magnitude(seconds), if seconds > 0.0 { "ahead of" } else { "behind" })
}

/// A step of the time: `9.0 hours forward`.
#[must_use]
pub fn show_step(seconds: f64) -> String {
    format!("{} {}", magnitude(seconds), if seconds > 0.0 { "forward" } else { "back" })
}

fn magnitude(seconds: f64) -> String {
    let units = [(86_400.0, "days"), (3600.0, "hours"), (60.0, "minutes")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds.abs() >= 2.0 * size).unwrap_or((1.0, "seconds"));
    format!("{:.1} {unit}", seconds.abs() / size)
}

/// Times beyond the year 9999 saturate.
fn timestamp(time_ms: u64) -> Timestamp {
    i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_units() {
        let shown = [0, 1_023, 1_024, 3 << 19, u64::MAX].map(|bytes| Size(bytes).to_string());
        assert_eq!(shown, ["0 B", "1023 B", "1.00 KiB", "1.50 MiB", "16.00 EiB"]);
    }

    #[test]
    fn spans_have_at_most_two_units() {
        let shown = [0, 59, 60, 61, 3_700, 86_400, 90_000].map(|s| show_span(Duration::from_secs(s)));
        assert_eq!(shown, ["0s", "59s", "1m", "1m 1s", "1h 1m", "1d", "1d 1h"]);
    }

    #[test]
    fn times_are_truncated_and_saturate() {
        assert_eq!(show_time(WallMs(61_999)), "1970-01-01T00:01:01Z");
        assert_eq!(show_time_ms(61_000), "1970-01-01T00:01:01.000Z");
        assert!(show_time_ms(u64::MAX).starts_with("9999-12-"));
    }
}
