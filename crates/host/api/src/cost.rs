//! Metering, prices and budgets. The types of reports are those of crate `metering`.

use metering::{Advice, Month, UsageRecord};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most hourly records of one answer.
pub const USAGE_RECORDS_MAX: usize = 50_000;
/// The longest window of advice: 31 days.
pub const ADVICE_SECONDS_MAX: u32 = 31 * 86_400;

/// Turns metering on or off. Records are kept either way.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateMetering {
    /// Whether usage is recorded.
    pub enabled: bool,
}

/// A price sheet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPrices {
    /// The text of a CSV file with the columns `resource` and `price`.
    pub sheet: String,
    /// The ISO 4217 code of its currency, if the sheet does not name it.
    pub currency: Option<String>,
}

/// A bill or a budget.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAmount {
    /// A decimal number, such as `1200.50`.
    pub amount: String,
    /// The ISO 4217 code of its currency.
    pub currency: Option<String>,
}

/// Selects a cost report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CostQuery {
    /// By default, the current one.
    pub month: Option<Month>,
    /// Only this namespace.
    pub namespace: Option<String>,
}

/// Selects hourly records.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UsageQuery {
    /// From the hour that contains this time, in milliseconds since 1970. By default, a day ago.
    pub from_ms: Option<u64>,
    /// Only hours that start before this time.
    pub until_ms: Option<u64>,
    /// Only this namespace.
    pub namespace: Option<String>,
}

/// Hourly records.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsageList {
    /// By hour, namespace and user.
    pub records: Vec<UsageRecord>,
}

/// What advice looks at.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdviceQuery {
    /// How far back. By default, a week.
    #[schemars(range(min = 1, max = ADVICE_SECONDS_MAX))]
    pub window_seconds: Option<u32>,
    /// Smaller prefixes, and less traffic between zones in a month, are ignored. By default, 100 MiB.
    pub min_bytes: Option<u64>,
}

/// Ways to spend less.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AdviceList {
    /// The currency of the savings, or empty.
    pub currency: String,
    /// Largest saving first.
    pub advice: Vec<Advice>,
    /// The nodes that did not answer. Their replicas are left out, and there is no advice about nodes.
    pub missing: Vec<u64>,
}
