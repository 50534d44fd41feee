//! Sizes and durations as text. The file, the environment, `--set` and every flag use these two parsers.
//!
//! Both take a decimal number, optional blanks and a unit in either case. Arithmetic is on integers: a fraction is rounded
//! down to a whole byte or millisecond.

use std::time::Duration;

/// Why text is not a size or a duration. Displayed as the end of a sentence that begins with the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// It does not begin with a number, or the number is malformed.
    #[error("is not a number with a unit")]
    Number,
    /// It has a minus sign.
    #[error("is negative")]
    Negative,
    /// `1,500` is 1.5 to some readers and 1500 to others.
    #[error("has a comma, which is ambiguous (the decimal mark is a point, and `_` groups digits)")]
    Comma,
    /// A duration other than zero is a bare number.
    #[error("has no unit")]
    NoUnit,
    /// The unit is not in the table.
    #[error("has the unknown unit {0:?}")]
    Unit(String),
    /// `M` is minutes in some programs and months in others.
    #[error("has the ambiguous unit \"M\" (minutes are \"m\", and months are \"mo\")")]
    MinutesOrMonths,
    /// It would be rounded to zero, which turns many settings off.
    #[error("is less than one {0}")]
    TooSmall(&'static str),
    /// It does not fit into 64 bits.
    #[error("is too large")]
    TooLarge,
}

/// A unit's value and its names. The first name is the one that is printed.
type Unit = (u64, &'static [&'static str]);

/// In bytes, largest first. Prefixes are those of SI and IEC, as in Kubernetes: only an `i` makes a power of 1024.
const SIZE_UNITS: &[Unit] = &[
    (1 << 40, &["TiB", "Ti"]),
    (1_000_000_000_000, &["TB", "T"]),
    (1 << 30, &["GiB", "Gi"]),
    (1_000_000_000, &["GB", "G"]),
    (1 << 20, &["MiB", "Mi"]),
    (1_000_000, &["MB", "M"]),
    (1 << 10, &["KiB", "Ki"]),
    (1_000, &["kB", "k"]),
    (1, &["B", "byte", "bytes", ""]),
];

const DAY_MS: u64 = 24 * 3_600_000;

/// In milliseconds, largest first.
const DURATION_UNITS: &[Unit] = &[
    (365 * DAY_MS, &["y", "year", "years"]),
    (30 * DAY_MS, &["mo", "month", "months"]),
    (7 * DAY_MS, &["w", "week", "weeks"]),
    (DAY_MS, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hrs", "hour", "hours"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1_000, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"]),
];

/// Reads a size in bytes: `4096`, `512mb`, `64Mi`, `1.5 GiB`.
///
/// # Errors
/// When the text is not a size.
pub fn parse_size(text: &str) -> Result<u64, QuantityError> {
    let (number, unit) = Decimal::split_off(text.trim())?;
    number.times(unit_value(SIZE_UNITS, unit)?, "byte")
}

/// Reads a duration, which is a sum of one or more terms: `5sec`, `1.5h`, `1m30s`, `2 days`. Only zero needs no unit.
///
/// # Errors
/// When the text is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, QuantityError> {
    let mut rest = text.trim();
    let mut total_ms = 0_u64;
    loop {
        let (number, after) = Decimal::split_off(rest)?;
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let unit_ms = match unit {
            "" if number.digits == 0 && after.is_empty() => 1,
            "" => return Err(QuantityError::NoUnit),
            "M" => return Err(QuantityError::MinutesOrMonths),
            unit => unit_value(DURATION_UNITS, unit)?,
        };
        total_ms = total_ms.checked_add(number.times(unit_ms, "millisecond")?).ok_or(QuantityError::TooLarge)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(Duration::from_millis(total_ms));
        }
    }
}

/// A size in the largest unit that is exact. [`parse_size`] reads it back.
pub(super) fn show_size(bytes: u64) -> String {
    show(bytes, SIZE_UNITS)
}

/// A duration in the largest unit, up to days, that is exact. [`parse_duration`] reads it back.
pub(super) fn show_duration(duration: Duration) -> String {
    let days = DURATION_UNITS.partition_point(|(ms, _)| *ms > DAY_MS);
    show(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX), &DURATION_UNITS[days..])
}

fn show(amount: u64, units: &[Unit]) -> String {
    let exact = units.iter().find(|(value, _)| *value == 1 || (amount > 0 && amount.is_multiple_of(*value)));
    let (value, names) = exact.expect("every table of units ends with the unit 1");
    format!("{}{}", amount / value, names[0])
}

fn unit_value(units: &[Unit], unit: &str) -> Result<u64, QuantityError> {
    let found = units.iter().find(|(_, names)| names.iter().any(|name| name.eq_ignore_ascii_case(unit)));
    found.map(|(value, _)| *value).ok_or_else(|| QuantityError::Unit(unit.to_owned()))
}

/// The number `digits / scale`, where `scale` is a power of ten.
#[derive(Clone, Copy)]
struct Decimal {
    digits: u128,
    scale: u128,
}

impl Decimal {
    /// The number that `text` begins with, and the rest without leading blanks.
    fn split_off(text: &str) -> Result<(Decimal, &str), QuantityError> {
        if text.starts_with(['-', '−']) {
            return Err(QuantityError::Negative);
        }
        let end = text.find(|c: char| !c.is_ascii_digit() && !matches!(c, '.' | ',' | '_')).unwrap_or(text.len());
        let (number, rest) = text.split_at(end);
        if number.contains(',') {
            return Err(QuantityError::Comma);
        }
        let number = number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        if whole.len() + fraction.len() == 0 || fraction.contains('.') {
            return Err(QuantityError::Number);
        }
        let digits = format!("{whole}{fraction}").parse().ok();
        let scale = u32::try_from(fraction.len()).ok().and_then(|places| 10_u128.checked_pow(places));
        let (digits, scale) = digits.zip(scale).ok_or(QuantityError::TooLarge)?;
        Ok((Decimal { digits, scale }, rest.trim_start()))
    }

    fn times(self, unit: u64, smallest_unit: &'static str) -> Result<u64, QuantityError> {
        let product = self.digits.checked_mul(unit.into()).ok_or(QuantityError::TooLarge)?;
        match u64::try_from(product / self.scale) {
            Ok(0) if product > 0 => Err(QuantityError::TooSmall(smallest_unit)),
            Ok(amount) => Ok(amount),
            Err(_) => Err(QuantityError::TooLarge),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("1_000 bytes", 1000),
            ("50k", 50_000),
            ("512mb", 512_000_000),
            ("1GB", 1_000_000_000),
            ("2G", 2_000_000_000),
            ("64Mi", 64 << 20),
            ("64 mib", 64 << 20),
            ("64\u{a0}MiB\r\n", 64 << 20),
            ("1.5GiB", 3 << 29),
            (".5TiB", 1 << 39),
            ("1.1KiB", 1126),
            ("18446744073709551615B", u64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
            assert_eq!(parse_size(&show_size(bytes)), Ok(bytes), "{text}");
        }
        for (text, error) in [
            ("", QuantityError::Number),
            ("MiB", QuantityError::Number),
            ("1.2.3MB", QuantityError::Number),
            ("-1", QuantityError::Negative),
            ("1,5GB", QuantityError::Comma),
            ("50%", QuantityError::Unit("%".into())),
            ("100Mbit", QuantityError::Unit("Mbit".into())),
            ("0.5", QuantityError::TooSmall("byte")),
            ("16777216TiB", QuantityError::TooLarge),
            (&"9".repeat(60), QuantityError::TooLarge),
        ] {
            assert_eq!(parse_size(text), Err(error), "{text}");
        }
    }

    #[test]
    fn durations() {
        for (text, ms) in [
            ("0", 0),
            ("250MS", 250),
            ("5sec", 5_000),
            ("5 Seconds", 5_000),
            ("0.25s", 250),
            ("1m30s", 90_000),
            ("1h 30min", 5_400_000),
            ("1h0m0s", 3_600_000),
            ("30d", 30 * DAY_MS),
            ("2w", 14 * DAY_MS),
            ("6 months", 180 * DAY_MS),
            ("1y", 365 * DAY_MS),
        ] {
            let duration = Duration::from_millis(ms);
            assert_eq!(parse_duration(text), Ok(duration), "{text}");
            assert_eq!(parse_duration(&show_duration(duration)), Ok(duration), "{text}");
        }
        for (text, error) in [
            ("", QuantityError::Number),
            ("fast", QuantityError::Number),
            ("5", QuantityError::NoUnit),
            ("1m30", QuantityError::NoUnit),
            ("00:30", QuantityError::NoUnit),
            ("-5s", QuantityError::Negative),
            ("1M", QuantityError::MinutesOrMonths),
            ("1 moon", QuantityError::Unit("moon".into())),
            ("0.1ms", QuantityError::TooSmall("millisecond")),
            ("18446744073709551615ms1ms", QuantityError::TooLarge),
        ] {
            assert_eq!(parse_duration(text), Err(error), "{text}");
        }
    }
}
