//! Exact amounts of money, and their division.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;
use std::iter::Sum;
use std::str::FromStr;

const DECIMALS: usize = 6;
const MICROS_PER_UNIT: u128 = 1_000_000;
const MICROS_PER_CENT: u128 = 10_000;
/// The most whole digits of a text. Sums of such amounts stay far from the integer's limit.
const DIGITS_MAX: usize = 24;
/// The sum of the integer weights of a division. Times the largest bill, it fits the integer.
const WEIGHT_SCALE: f64 = (1_u64 << 60) as f64;

/// An exact amount, as a decimal text with up to six places, such as `12.50`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub struct Money(u128);

impl Money {
    /// Nothing.
    pub const ZERO: Money = Money(0);
    /// The largest price, bill or budget.
    pub const INPUT_MAX: Money = Money(1_000_000_000_000 * MICROS_PER_UNIT);

    /// The charge for a quantity, if this is the price of `per` of it. Halves round up.
    pub(crate) fn times(self, quantity: u64, per: u64) -> Money {
        let per = u128::from(per);
        Money(self.0.saturating_mul(quantity.into()).saturating_add(per / 2) / per)
    }

    /// The nearest floating-point number, for plots and ratios.
    #[must_use]
    pub fn approximate(self) -> f64 {
        self.0 as f64 / MICROS_PER_UNIT as f64
    }

    /// The decimal places that show it exactly, at least two. A format's precision may ask for more.
    #[must_use]
    pub fn decimals(self) -> usize {
        (2..DECIMALS).find(|places| self.0.is_multiple_of(10_u128.pow((DECIMALS - places) as u32))).unwrap_or(DECIMALS)
    }

    /// Divides it in proportion to `weights`, by the largest remainder method. Whole cents are divided into whole cents.
    ///
    /// The parts add up to it exactly, unless all weights are zero. Then all parts are.
    pub(crate) fn divide(self, weights: &[f64]) -> Vec<Money> {
        let sum: f64 = weights.iter().sum();
        let weights: Vec<u128> = weights.iter().map(|weight| (weight / sum * WEIGHT_SCALE) as u128).collect();
        let sum: u128 = weights.iter().sum();
        if sum == 0 {
            return vec![Money::ZERO; weights.len()];
        }
        let step = if self.0.is_multiple_of(MICROS_PER_CENT) { MICROS_PER_CENT } else { 1 };
        let steps = self.min(Money::INPUT_MAX).0 / step;
        let mut parts: Vec<u128> = weights.iter().map(|weight| steps * weight / sum).collect();
        let mut by_remainder: Vec<usize> = (0..parts.len()).collect();
        by_remainder.sort_by_cached_key(|at| Reverse(steps * weights[*at] % sum));
        let left = steps - parts.iter().sum::<u128>();
        by_remainder.into_iter().take(left as usize).for_each(|at| parts[at] += 1);
        parts.into_iter().map(|part| Money(part * step)).collect()
    }

    /// The amount `digits × 10^exponent`.
    pub(crate) fn from_digits(digits: &str, exponent: i32) -> Result<Money, &'static str> {
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err("is not a number");
        }
        let significant = digits.trim_end_matches('0');
        let zeros = i64::from(exponent) + (digits.len() - significant.len() + DECIMALS) as i64;
        match significant.trim_start_matches('0') {
            "" => Ok(Money::ZERO),
            _ if zeros < 0 => Err("has more than six decimal places"),
            digits if digits.len() as i64 + zeros > (DIGITS_MAX + DECIMALS) as i64 => Err("is too large"),
            digits => Ok(Money(digits.parse::<u128>().map_err(|_| "is not a number")? * 10_u128.pow(zeros as u32))),
        }
    }
}

impl Sum for Money {
    fn sum<I: Iterator<Item = Money>>(amounts: I) -> Money {
        Money(amounts.fold(0, |sum, amount| sum.saturating_add(amount.0)))
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = f.precision().unwrap_or(0).clamp(self.decimals(), DECIMALS);
        let fraction = format!("{:06}", self.0 % MICROS_PER_UNIT);
        write!(f, "{}.{}", self.0 / MICROS_PER_UNIT, &fraction[..places])
    }
}

impl FromStr for Money {
    type Err = String;

    fn from_str(text: &str) -> Result<Money, String> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let exponent = -i32::try_from(fraction.len()).unwrap_or(i32::MAX);
        Money::from_digits(&format!("{whole}{fraction}"), exponent).map_err(|why| format!("{text:?} {why}"))
    }
}

impl TryFrom<String> for Money {
    type Error = String;

    fn try_from(text: String) -> Result<Money, String> {
        text.parse()
    }
}

impl From<Money> for String {
    fn from(amount: Money) -> String {
        amount.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Rng;

    fn money(text: &str) -> Money {
        text.parse().unwrap()
    }

    #[test]
    fn texts_are_exact() {
        let shown = ["0", "12.5", "0.000001", "100.1230"].map(|text| money(text).to_string());
        assert_eq!(shown, ["0.00", "12.50", "0.000001", "100.123"]);
        assert_eq!(format!("{:.4}", money("1.5")), "1.5000");
        for text in ["", ".", "-1", "1e3", "0.0000001", "1,5", &"9".repeat(40)] {
            assert!(text.parse::<Money>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_division_gives_the_odd_cents_to_the_largest_remainders() {
        assert_eq!(money("100").divide(&[1.0, 0.0, 1.0, 1.0]), ["33.34", "0", "33.33", "33.33"].map(money));
        assert_eq!(money("0.10").divide(&[1.0, 2.0]), ["0.03", "0.07"].map(money));
        assert_eq!(money("5").divide(&[0.0, 0.0]), [Money::ZERO; 2]);
    }

    #[test]
    fn any_division_adds_up_and_is_within_a_cent_of_the_proportion() {
        let mut rng = Rng::new(1);
        for _ in 0..2_000 {
            let bill = Money(u128::from(rng.below(1_000_000_000)) * if rng.one_in(2) { MICROS_PER_CENT } else { 1 });
            let count = rng.range(1, 40);
            let weights: Vec<f64> = (0..count).map(|_| 1.0 + (rng.next_u64() >> rng.below(64)) as f64).collect();
            let (parts, sum) = (bill.divide(&weights), weights.iter().sum::<f64>());
            assert_eq!(parts.iter().copied().sum::<Money>(), bill);
            for (part, weight) in parts.iter().zip(&weights) {
                assert!((part.approximate() - bill.approximate() * weight / sum).abs() <= 0.0101);
            }
        }
        assert_eq!(Money::INPUT_MAX.divide(&[1e30, 3.0]).into_iter().sum::<Money>(), Money::INPUT_MAX);
    }
}
