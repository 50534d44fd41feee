//! Hours, days and months, all in UTC.

use jiff::civil::{Date, date};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use stdx::WallMs;

const EPOCH: Date = date(1970, 1, 1);
const YEARS: Range<i16> = 1970..9999;

/// The time that one record covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// An hour.
    Hour,
    /// A day.
    Day,
}

impl Period {
    /// Its length.
    #[must_use]
    pub const fn ms(self) -> u64 {
        match self {
            Period::Hour => 3_600_000,
            Period::Day => 86_400_000,
        }
    }

    /// The start of the period that contains a time, in milliseconds since 1970.
    #[must_use]
    pub fn start_ms(self, time_ms: u64) -> u64 {
        time_ms - time_ms % self.ms()
    }
}

/// A calendar month in UTC, written as `2026-03`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub struct Month {
    year: i16,
    month: i8,
}

impl Month {
    /// The month that contains a time.
    #[must_use]
    pub fn of(time: WallMs) -> Month {
        let day = EPOCH.saturating_add(jiff::SignedDuration::from_secs((time.0 / 1000).cast_signed()));
        Month { year: day.year(), month: day.month() }
    }

    /// Its times, in milliseconds since 1970.
    #[must_use]
    pub fn range_ms(self) -> Range<u64> {
        let first = date(self.year, self.month, 1);
        let start = first.duration_since(EPOCH).as_secs().unsigned_abs() * 1000;
        start..start + u64::from(first.days_in_month().unsigned_abs()) * Period::Day.ms()
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:02}", self.year, self.month)
    }
}

impl FromStr for Month {
    type Err = String;

    fn from_str(text: &str) -> Result<Month, String> {
        let parts = text.trim().split_once('-');
        let month =
            parts.and_then(|(year, month)| Some(Month { year: year.parse().ok()?, month: month.parse().ok()? }));
        month
            .filter(|found| YEARS.contains(&found.year) && (1..=12).contains(&found.month))
            .ok_or_else(|| format!("{text:?} is not a month such as 2026-03"))
    }
}

impl TryFrom<String> for Month {
    type Error = String;

    fn try_from(text: String) -> Result<Month, String> {
        text.parse()
    }
}

impl From<Month> for String {
    fn from(month: Month) -> String {
        month.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_contains_exactly_its_times() {
        let february: Month = "2028-02".parse().unwrap();
        let Range { start, end } = february.range_ms();
        assert_eq!((start, (end - start) / Period::Day.ms()), (1_832_976_000_000, 29));
        let months = [start - 1, start, end - 1, end].map(|ms| Month::of(WallMs(ms)).to_string());
        assert_eq!(months, ["2028-01", "2028-02", "2028-02", "2028-03"]);
    }

    #[test]
    fn other_texts_are_no_months() {
        for text in ["", "2026", "2026-13", "2026-0", "1969-12", "03-2026", "2026-03-01", "99999-01"] {
            assert!(text.parse::<Month>().is_err(), "{text}");
        }
    }
}
