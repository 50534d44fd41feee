//! A month's usage with its cost, by a price sheet or as shares of a real bill.

use crate::{Account, CostSettings, Money, Month, PriceSheet, Resource, Usage, UsageRecord};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The lines of a report. Beyond it, further users of a namespace share one.
const LINES_MAX: usize = 10_000;
/// Without prices, these resources bear equal parts of a bill.
const DEFAULT_COST_DRIVERS: [Resource; 2] = [Resource::Cpu, Resource::Storage];

/// Where a report's amounts come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CostBasis {
    /// The month has neither prices nor a bill, and all amounts are zero.
    Unpriced,
    /// Usage times the price sheet.
    Prices,
    /// The month's bill, divided by usage.
    Bill,
}

/// The usage and cost of a month.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CostReport {
    /// The month.
    pub month: Month,
    /// The currency's code, or empty.
    pub currency: String,
    /// Where the amounts come from.
    pub basis: CostBasis,
    /// The month's bill. The lines of all namespaces add up to it, unless nothing was metered.
    pub bill: Option<Money>,
    /// The sum of the namespaces' usage.
    pub usage: Usage,
    /// The sum of the namespaces' costs.
    pub cost: Money,
    /// By name.
    pub namespaces: Vec<NamespaceCost>,
}

/// One namespace in a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceCost {
    /// Its name. It may have been deleted since.
    pub namespace: String,
    /// The sum of its lines' usage.
    pub usage: Usage,
    /// The sum of its lines' costs.
    pub cost: Money,
    /// Its current monthly budget.
    pub budget: Option<Money>,
    /// By user.
    pub lines: Vec<CostLine>,
    /// The days with usage, oldest first.
    pub days: Vec<CostDay>,
}

/// One user in one namespace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CostLine {
    /// The user. Empty for the namespace's storage, and the traffic between its sites.
    pub user: String,
    /// What was used.
    pub usage: Usage,
    /// The charge for each metered resource.
    pub charges: BTreeMap<Resource, Money>,
    /// The sum of the charges.
    pub cost: Money,
}

/// One day of one namespace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CostDay {
    /// Its start, in milliseconds since 1970.
    pub start_ms: u64,
    /// What was used.
    pub usage: Usage,
    /// Its part of the cost, unrounded, for plots.
    pub approximate_cost: f64,
}

impl CostReport {
    /// Keeps one namespace. Its share of a bill stays the same.
    pub fn retain_namespace(&mut self, name: &str) {
        self.retain_namespaces(|other| other == name);
    }

    /// The same for several.
    pub fn retain_namespaces(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.namespaces.retain(|namespace| is_kept(&namespace.namespace));
        self.add_up();
    }

    /// The share of each budget that is spent, by namespace.
    #[must_use]
    pub fn budget_shares(&self) -> BTreeMap<String, f64> {
        let share = |namespace: &NamespaceCost| {
            Some((namespace.namespace.clone(), namespace.cost.approximate() / namespace.budget?.approximate()))
        };
        self.namespaces.iter().filter_map(share).collect()
    }

    fn add_up(&mut self) {
        self.usage = Usage::default();
        for namespace in &mut self.namespaces {
            namespace.usage = Usage::default();
            namespace.lines.iter().for_each(|line| namespace.usage += line.usage);
            namespace.cost = namespace.lines.iter().map(|line| line.cost).sum();
            self.usage += namespace.usage;
        }
        self.cost = self.namespaces.iter().map(|namespace| namespace.cost).sum();
    }
}

/// Sums of a month's daily records.
#[derive(Default)]
pub(crate) struct Ledger {
    accounts: BTreeMap<Account, Usage>,
    days: BTreeMap<(String, u64), Usage>,
    total: Usage,
}

/// The unrounded cost of one of each resource's quantity.
struct Rates(Vec<(Resource, f64)>);

impl Rates {
    fn of_prices(prices: &PriceSheet) -> Rates {
        let rate = |(resource, price): (&Resource, &Money)| {
            (*resource, price.approximate() / resource.quantity_per_unit() as f64)
        };
        Rates(prices.0.iter().map(rate).collect())
    }

    /// The rates at which `total` costs the bill. Prices set their proportions, if they charge for anything that was used.
    fn of_bill(bill: Money, prices: Option<&PriceSheet>, total: &Usage) -> Rates {
        let by_prices = prices.map(Rates::of_prices).filter(|rates| rates.cost(total) > 0.0);
        let share = |resource: Resource| (resource, 1.0 / resource.quantity(total).max(1) as f64);
        let rates = by_prices.unwrap_or_else(|| Rates(DEFAULT_COST_DRIVERS.map(share).into()));
        let unscaled = rates.cost(total);
        let scale = if unscaled > 0.0 { bill.approximate() / unscaled } else { 0.0 };
        Rates(rates.0.into_iter().map(|(resource, rate)| (resource, rate * scale)).collect())
    }

    fn charge(&self, resource: Resource, usage: &Usage) -> f64 {
        let rate = self.0.iter().find(|(priced, _)| *priced == resource).map_or(0.0, |(_, rate)| *rate);
        rate * resource.quantity(usage) as f64
    }

    fn cost(&self, usage: &Usage) -> f64 {
        Resource::METERED.into_iter().map(|resource| self.charge(resource, usage)).sum()
    }
}

impl Ledger {
    pub fn add(&mut self, UsageRecord { start_ms, mut account, usage }: UsageRecord) {
        *self.days.entry((account.namespace.clone(), start_ms)).or_default() += usage;
        if self.accounts.len() >= LINES_MAX && !self.accounts.contains_key(&account) {
            account = account.pooled();
        }
        *self.accounts.entry(account).or_default() += usage;
        self.total += usage;
    }

    pub fn into_report(self, month: Month, settings: &CostSettings) -> CostReport {
        let bill = settings.bills.get(&month).copied();
        let (basis, rates, charges) = self.charge(bill, settings.prices_in(month));
        let mut by_name = BTreeMap::<String, NamespaceCost>::new();
        for ((account, usage), charges) in self.accounts.into_iter().zip(charges.chunks(Resource::METERED.len())) {
            let cost = charges.iter().copied().sum();
            let charges = Resource::METERED.into_iter().zip(charges.iter().copied()).collect();
            let line = CostLine { user: account.user, usage, charges, cost };
            by_name.entry(account.namespace).or_default().lines.push(line);
        }
        for ((name, start_ms), usage) in self.days {
            by_name.entry(name).or_default().days.push(CostDay {
                start_ms,
                usage,
                approximate_cost: rates.cost(&usage),
            });
        }
        for (name, budget) in &settings.budgets {
            by_name.entry(name.clone()).or_default().budget = Some(*budget);
        }
        let namespaces = by_name.into_iter().map(|(namespace, rest)| NamespaceCost { namespace, ..rest }).collect();
        let currency = settings.currency.clone();
        let mut report = CostReport { month, currency, basis, bill, usage: self.total, cost: Money::ZERO, namespaces };
        report.add_up();
        report
    }

    /// The charges come in the order of the accounts, and for each in that of [`Resource::METERED`].
    fn charge(&self, bill: Option<Money>, prices: Option<&PriceSheet>) -> (CostBasis, Rates, Vec<Money>) {
        let cells = self.accounts.values().flat_map(|usage| Resource::METERED.map(|resource| (resource, usage)));
        match (bill, prices) {
            (Some(bill), _) => {
                let rates = Rates::of_bill(bill, prices, &self.total);
                let weights: Vec<f64> = cells.map(|(resource, usage)| rates.charge(resource, usage)).collect();
                (CostBasis::Bill, rates, bill.divide(&weights))
            }
            (None, Some(prices)) => {
                let charges = cells.map(|(resource, usage)| prices.charge(resource, resource.quantity(usage)));
                (CostBasis::Prices, Rates::of_prices(prices), charges.map(Option::unwrap_or_default).collect())
            }
            (None, None) => (CostBasis::Unpriced, Rates(Vec::new()), cells.map(|_| Money::ZERO).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Change;

    const SHEET: &str = "resource,price\nrequests,0.20\ncpu,3\nstorage,0.10\nnode,99";

    /// Shop: 3 million requests in one core-hour, and 10 GiB for a month. Web: 1 million requests in two core-hours.
    fn report(sheet: Option<&str>, bill: Option<&str>) -> CostReport {
        let (month, mut settings, mut ledger) =
            ("2026-03".parse().unwrap(), CostSettings::default(), Ledger::default());
        sheet.inspect(|_| settings.apply(&Change::prices(month, sheet).unwrap()).unwrap());
        bill.inspect(|_| settings.apply(&Change::bill(month, bill).unwrap()).unwrap());
        settings.apply(&Change::budget("web", Some("12.40")).unwrap()).unwrap();
        let hour = Resource::Cpu.quantity_per_unit();
        let served = |requests, cpu_ns| Usage { requests, cpu_ns, ..Usage::default() };
        let stored = Usage { storage_kib_seconds: 10 * Resource::Storage.quantity_per_unit(), ..Usage::default() };
        for (start_ms, namespace, user, usage) in [
            (0, "shop", "ann", served(1_000_000, hour)),
            (1, "shop", "ann", served(2_000_000, 0)),
            (1, "shop", "", stored),
            (1, "web", "bob", served(1_000_000, 2 * hour)),
        ] {
            ledger.add(UsageRecord { start_ms, account: Account::new(namespace, user), usage });
        }
        ledger.into_report(month, &settings)
    }

    #[track_caller]
    fn check(report: &CostReport, lines: [&str; 3], total: &str) {
        let costs = report.namespaces.iter().flat_map(|namespace| &namespace.lines).map(|line| line.cost.to_string());
        assert_eq!(
            (costs.collect::<Vec<_>>(), report.cost.to_string()),
            (lines.map(String::from).into(), total.into())
        );
        let days = report.namespaces.iter().flat_map(|namespace| &namespace.days);
        assert!((days.map(|day| day.approximate_cost).sum::<f64>() - report.cost.approximate()).abs() < 1e-6);
    }

    #[test]
    fn prices_charge_each_resource() {
        check(&report(None, None), ["0.00"; 3], "0.00");
        let report = report(Some(SHEET), None);
        check(&report, ["1.00", "3.60", "6.20"], "10.80");
        assert_eq!(report.budget_shares(), [("web".to_owned(), 0.5)].into());
    }

    #[test]
    fn a_bill_is_divided_by_the_prices_or_by_cpu_and_storage() {
        check(&report(Some(SHEET), Some("108")), ["10.00", "36.00", "62.00"], "108.00");
        check(&report(None, Some("100")), ["50.00", "16.67", "33.33"], "100.00");
        check(&report(Some("resource,price\nnode,5"), Some("100")), ["50.00", "16.67", "33.33"], "100.00");
    }

    #[test]
    fn one_namespace_keeps_its_share() {
        let mut report = report(None, Some("100"));
        report.retain_namespace("web");
        assert_eq!((report.cost.to_string(), report.usage.requests), ("33.33".to_owned(), 1_000_000));
    }
}
