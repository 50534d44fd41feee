//! Amounts with a decimal point or comma, grouped thousands, an exponent, or a currency.

use super::currency;
use crate::Money;

const MARKS: [char; 2] = ['.', ','];

/// An amount whose decimal mark may still be in doubt.
pub(super) struct Amount {
    /// As it was written.
    text: String,
    /// Digits and marks.
    mantissa: String,
    exponent: i32,
    pub currency: Option<String>,
}

/// An amount that stands alone, and its currency if it names one.
pub(crate) fn read_amount(text: &str) -> Result<(Money, Option<String>), String> {
    let amount = Amount::parse(text)?;
    Ok((amount.value(None)?, amount.currency))
}

impl Amount {
    pub fn parse(text: &str) -> Result<Amount, String> {
        let wrong = |why: &str| format!("{text:?} {why}");
        let is_filler = |c: &char| c.is_whitespace() || matches!(c, '\'' | '’' | '+');
        let compact: String = text.chars().filter(|c| !is_filler(c)).collect();
        let is_affix = |c: char| !c.is_ascii_digit() && !MARKS.contains(&c);
        let number = compact.trim_matches(is_affix);
        if number.is_empty() {
            return Err(wrong("is not a number"));
        }
        let affix = compact.replacen(number, "", 1);
        if affix.contains(['-', '−', '(']) {
            return Err(wrong("is negative"));
        }
        let currency = currency::read(&affix);
        if currency.is_none() && !affix.is_empty() {
            return Err(wrong("is not a number in one currency"));
        }
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let exponent = exponent.parse::<i16>().map_err(|_| wrong("is not a number"))?.into();
        Ok(Amount { text: text.to_owned(), mantissa: mantissa.to_owned(), exponent, currency })
    }

    /// The decimal mark that it shows beyond doubt.
    pub fn decimal_mark(&self) -> Option<char> {
        match MARKS.map(|mark| self.split(mark).is_some()) {
            [true, false] => Some('.'),
            [false, true] => Some(','),
            _ => None,
        }
    }

    /// Its value. `usual_mark` decides where the text alone does not.
    pub fn value(&self, usual_mark: Option<char>) -> Result<Money, String> {
        let text = &self.text;
        let mark = self.decimal_mark().or(usual_mark);
        let (whole, fraction) = self.split(mark.unwrap_or('.')).ok_or_else(|| format!("{text:?} is not a number"))?;
        if let Some((before, after)) = self.mantissa.split_once(MARKS).filter(|_| mark.is_none()) {
            return Err(format!("{text:?} is ambiguous; write {before}{after} or {before}.{after}0"));
        }
        let exponent = self.exponent.saturating_sub(i32::try_from(fraction.len()).unwrap_or(i32::MAX));
        match Money::from_digits(&(whole + fraction), exponent) {
            Ok(amount) if amount > Money::INPUT_MAX => Err(format!("{text:?} is too large")),
            result => result.map_err(|why| format!("{text:?} {why}")),
        }
    }

    /// The whole digits and the fraction, if it is well formed with this decimal mark. The other mark may group thousands.
    fn split(&self, mark: char) -> Option<(String, &str)> {
        let (whole, fraction) = self.mantissa.split_once(mark).unwrap_or((&self.mantissa, ""));
        let groups: Vec<&str> = whole.split(if mark == '.' { ',' } else { '.' }).collect();
        let (first, rest) = groups.split_first()?;
        let leads_groups = (1..=3).contains(&first.len()) && !first.starts_with('0');
        let is_grouped = rest.is_empty() || (leads_groups && rest.iter().all(|group| group.len() == 3));
        let whole = groups.concat();
        let is_digits = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        (is_grouped && is_digits).then_some((whole, fraction))
    }
}
