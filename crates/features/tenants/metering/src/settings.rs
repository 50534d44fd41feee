//! Prices, bills and budgets, and their changes.

use crate::sheet::{currency, read_amount, read_sheet};
use crate::{Error, Money, Month, PriceSheet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most price sheets, and the most bills: twenty years of months. All settings are one value.
const MONTHS_MAX: usize = 240;
/// The most budgets: as many as a cluster has namespaces.
const BUDGETS_MAX: usize = 2_048;

/// Whether the cluster meters, and what usage costs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CostSettings {
    /// Whether usage is recorded.
    pub enabled: bool,
    /// The ISO 4217 code of all amounts, or empty if none was given. Nothing is ever converted.
    pub currency: String,
    /// Price sheets by their first month. Each holds until the next.
    pub prices: BTreeMap<Month, PriceSheet>,
    /// The real bills to divide, by month.
    pub bills: BTreeMap<Month, Money>,
    /// Monthly budgets, by namespace.
    pub budgets: BTreeMap<String, Money>,
}

/// A change of the settings. An amount or sheet of `None` removes the entry.
#[derive(Clone, Debug)]
pub struct Change {
    edit: Edit,
    currency: Option<String>,
}

#[derive(Clone, Debug)]
enum Edit {
    Enabled(bool),
    Prices(Month, Option<PriceSheet>),
    Bill(Month, Option<Money>),
    Budget(String, Option<Money>),
}

impl Change {
    /// Turns metering on or off.
    #[must_use]
    pub fn enabled(enabled: bool) -> Change {
        Change { edit: Edit::Enabled(enabled), currency: None }
    }

    /// Sets the prices from a month on, from the text of a CSV file.
    pub fn prices(month: Month, sheet: Option<&str>) -> Result<Change, Error> {
        let (prices, currency) = sheet.map(read_sheet).transpose().map_err(Error::Invalid)?.unzip();
        Ok(Change { edit: Edit::Prices(month, prices), currency: currency.flatten() })
    }

    /// Sets a month's bill, from an amount as people write it.
    pub fn bill(month: Month, amount: Option<&str>) -> Result<Change, Error> {
        let (amount, currency) = amount.map(read_amount).transpose().map_err(Error::Invalid)?.unzip();
        Ok(Change { edit: Edit::Bill(month, amount), currency: currency.flatten() })
    }

    /// Sets a namespace's monthly budget, from an amount as people write it.
    pub fn budget(namespace: &str, amount: Option<&str>) -> Result<Change, Error> {
        let (amount, currency) = amount.map(read_amount).transpose().map_err(Error::Invalid)?.unzip();
        if amount == Some(Money::ZERO) {
            return Err(Error::Invalid("a budget must be above zero".to_owned()));
        }
        Ok(Change { edit: Edit::Budget(namespace.to_owned(), amount), currency: currency.flatten() })
    }

    /// Names the currency of the change's amounts.
    pub fn in_currency(self, currency: Option<&str>) -> Result<Change, Error> {
        let Some(text) = currency else { return Ok(self) };
        let code =
            currency::code(text).ok_or_else(|| Error::Invalid(format!("{text:?} is not a currency such as EUR")))?;
        match self.currency {
            Some(written) if currency::common(&written, &code).is_none() => {
                Err(Error::Invalid(format!("the amounts are in {written}, not {code}")))
            }
            _ => Ok(Change { currency: Some(code), ..self }),
        }
    }
}

impl CostSettings {
    /// The prices that hold in a month.
    #[must_use]
    pub fn prices_in(&self, month: Month) -> Option<&PriceSheet> {
        self.prices.range(..=month).next_back().map(|(_, sheet)| sheet)
    }

    /// After an error, the settings are not to be stored.
    pub(crate) fn apply(&mut self, Change { edit, currency }: &Change) -> Result<(), Error> {
        match edit.clone() {
            Edit::Enabled(enabled) => self.enabled = enabled,
            Edit::Prices(month, sheet) => set(&mut self.prices, month, sheet, MONTHS_MAX, "price sheet")?,
            Edit::Bill(month, amount) => set(&mut self.bills, month, amount, MONTHS_MAX, "bill")?,
            Edit::Budget(namespace, amount) => set(&mut self.budgets, namespace, amount, BUDGETS_MAX, "budget")?,
        }
        let entries = self.prices.len() + self.bills.len() + self.budgets.len();
        match &currency.as_ref().map(|written| currency::resolve(written, &self.currency)) {
            Some(code) if entries == 1 || self.currency.is_empty() => self.currency.clone_from(code),
            Some(code) if *code != self.currency => {
                let why = format!("the other prices, bills and budgets are in {}, not {code}", self.currency);
                return Err(Error::Conflict(why));
            }
            _ if entries == 0 => self.currency.clear(),
            _ => {}
        }
        Ok(())
    }
}

fn set<K: Ord + ToString, V>(
    entries: &mut BTreeMap<K, V>,
    key: K,
    value: Option<V>,
    entries_max: usize,
    noun: &str,
) -> Result<(), Error> {
    let Some(value) = value else {
        let absent = || Error::Conflict(format!("there is no {noun} for {:?}", key.to_string()));
        return entries.remove(&key).map(drop).ok_or_else(absent);
    };
    entries.insert(key, value);
    if entries.len() > entries_max {
        return Err(Error::Conflict(format!("there are {entries_max} {noun}s already; remove one")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn month(text: &str) -> Month {
        text.parse().unwrap()
    }

    #[test]
    fn golden_settings_and_the_months_of_a_sheet() {
        let mut settings = CostSettings::default();
        settings.apply(&Change::prices(month("2026-03"), Some("resource,price\ncpu,0.04 EUR")).unwrap()).unwrap();
        settings.apply(&Change::bill(month("2026-04"), Some("1.200,50")).unwrap()).unwrap();
        settings.apply(&Change::budget("shop", Some("30")).unwrap()).unwrap();
        let golden = r#"{"enabled":false,"currency":"EUR","prices":{"2026-03":{"cpu":"0.04"}},"bills":{"2026-04":"1200.50"},"budgets":{"shop":"30.00"}}"#;
        assert_eq!(serde_json::to_string(&settings).unwrap(), golden);
        assert_eq!(serde_json::from_str::<CostSettings>(golden).unwrap(), settings);
        let priced = ["2026-02", "2026-03", "2027-01"].map(|text| settings.prices_in(month(text)).is_some());
        assert_eq!(priced, [false, true, true]);
    }

    #[test]
    fn a_dollar_sign_fits_only_currencies_that_use_it() {
        let budget = |namespace, amount| Change::budget(namespace, Some(amount)).unwrap();
        for (first, second, currency) in
            [("5 CAD", "$5", Some("CAD")), ("5", "$5", Some("USD")), ("5 EUR", "$5", None), ("$5", "5 EUR", None)]
        {
            let mut settings = CostSettings::default();
            settings.apply(&budget("shop", first)).unwrap();
            let applied = settings.apply(&budget("web", second));
            assert_eq!(applied.ok().map(|()| settings.currency.as_str()), currency, "{first}, {second}");
        }
        assert!(budget("web", "$5").in_currency(Some("EUR")).is_err());
    }

    #[test]
    fn currencies_never_mix() {
        let mut settings = CostSettings::default();
        let budget = |namespace, amount| Change::budget(namespace, Some(amount)).unwrap();
        settings.apply(&budget("shop", "5 EUR")).unwrap();
        settings.apply(&budget("shop", "5 USD")).unwrap();
        assert_eq!(settings.currency, "USD");
        assert!(matches!(settings.apply(&budget("web", "5 EUR")), Err(Error::Conflict(_))));
        assert!(budget("web", "5 EUR").in_currency(Some("usd")).is_err());
    }
}
