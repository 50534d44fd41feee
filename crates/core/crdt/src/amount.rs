//! The numbers of counters: fixed-point decimals, so that sums are exact and do not depend on their order.

use std::fmt;
use std::ops::{Add, Sub};

/// A longer text is not a number.
pub const NUMBER_BYTES_MAX: usize = 64;
/// As many as `INCRBYFLOAT` prints.
const DECIMALS: u32 = 17;
const ONE: i128 = 10_i128.pow(DECIMALS);
/// Parsed numbers stay below 10^19. That includes every 64-bit integer, and leaves room for the sum of all sites.
const LIMIT: i128 = 10_i128.pow(19) * ONE;

/// A decimal with 17 places. Arithmetic wraps, so the difference of two running totals is right even after an overflow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Amount(pub(crate) i128);

impl Amount {
    /// Reads a decimal with an optional exponent, rounded to 17 places. `None` for other text, and from 10^19 on.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Amount> {
        let text = str::from_utf8(Some(text).filter(|text| text.len() <= NUMBER_BYTES_MAX)?).ok()?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let mut place = whole.len() as i32 + i32::from(exponent.parse::<i16>().ok()?) + DECIMALS as i32;
        let mut sum = 0_i128;
        for digit in whole.chars().chain(fraction.chars()) {
            place -= 1;
            sum = sum.checked_add(match (i128::from(digit.to_digit(10)?), place) {
                (5.., -1) => 1,
                (0, _) | (_, ..0) => 0,
                (digit, place) => 10_i128.checked_pow(place as u32)?.checked_mul(digit)?,
            })?;
        }
        let is_valid = whole.len() + fraction.len() > 0 && sum < LIMIT;
        is_valid.then(|| Amount(if mantissa.starts_with('-') { -sum } else { sum }))
    }

    /// The shortest decimal that reads as `number`, as `parse` limits it.
    #[must_use]
    pub fn from_float(number: f64) -> Option<Amount> {
        Amount::parse(format!("{number:e}").as_bytes())
    }

    /// The nearest double.
    #[must_use]
    pub fn to_float(self) -> f64 {
        self.to_string().parse().expect("a decimal is a valid float")
    }
}

impl From<i64> for Amount {
    fn from(whole: i64) -> Amount {
        Amount(i128::from(whole) * ONE)
    }
}

impl Add for Amount {
    type Output = Amount;
    fn add(self, other: Amount) -> Amount {
        Amount(self.0.wrapping_add(other.0))
    }
}

impl Sub for Amount {
    type Output = Amount;
    fn sub(self, other: Amount) -> Amount {
        Amount(self.0.wrapping_sub(other.0))
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.0 < 0 { "-" } else { "" }, (self.0 / ONE).abs())?;
        match (self.0 % ONE).abs() {
            0 => Ok(()),
            fraction => write!(f, ".{}", format!("{fraction:017}").trim_end_matches('0')),
        }
    }
}
