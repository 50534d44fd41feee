//! Reports and settings for people.

use crate::table::{or_dash, row, table, table_or};
use api::{AdviceList, CostBasis, CostReport, CostSettings, MeteredUsage, Money, UsageList};
use stdx::Size;

const USAGE_COLUMNS: [&str; 7] = ["requests", "refused", "cpu", "in", "out", "between zones", "storage"];

pub fn report(report: &CostReport) -> String {
    let lines = || report.namespaces.iter().flat_map(|namespace| namespace.lines.iter().map(move |it| (namespace, it)));
    let places = lines().map(|(_, line)| line.cost.decimals()).max().unwrap_or(2);
    let is_priced = report.basis != CostBasis::Unpriced;
    let cost = |cost: Money| Vec::from_iter(is_priced.then(|| format!("{cost:.places$}")));
    let header = ["namespace", "user"].into_iter().chain(USAGE_COLUMNS).chain(is_priced.then_some("cost"));
    let mut rows = vec![header.map(String::from).collect()];
    rows.extend(lines().map(|(namespace, line)| {
        [row([&namespace.namespace, &or_dash(&line.user)]), quantities(&line.usage), cost(line.cost)].concat()
    }));
    rows.push([row([&"total", &""]), quantities(&report.usage), cost(report.cost)].concat());
    let basis = match report.bill {
        Some(bill) => format!("shares of the bill of {}", amount(bill, &report.currency)),
        None if is_priced && report.currency.is_empty() => "by the price sheet".to_owned(),
        None if is_priced => format!("by the price sheet, in {}", report.currency),
        None => "usage only; see `polder cost prices` and `polder cost bill`".to_owned(),
    };
    let body = if rows.len() > 2 { table(&rows) } else { "Nothing was metered.\n".to_owned() };
    format!("{} (UTC), {basis}\n\n{body}", report.month)
}

pub fn usage(list: &UsageList) -> String {
    let mut rows = vec![["hour", "namespace", "user"].into_iter().chain(USAGE_COLUMNS).map(String::from).collect()];
    rows.extend(list.records.iter().map(|it| {
        [row([&hour(it.start_ms), &it.account.namespace, &or_dash(&it.account.user)]), quantities(&it.usage)].concat()
    }));
    table_or(&rows, "Nothing was metered.")
}

pub fn prices(settings: &CostSettings) -> String {
    let mut rows = vec![row([&"from", &"resource", &"price", &"per"])];
    for (month, sheet) in &settings.prices {
        for (resource, price) in &sheet.0 {
            rows.push(row([month, &resource.name(), &amount(*price, &settings.currency), &resource.unit()]));
        }
    }
    table_or(&rows, "No prices.")
}

pub fn bills(settings: &CostSettings) -> String {
    let mut rows = vec![row([&"month", &"bill"])];
    rows.extend(settings.bills.iter().map(|(month, bill)| row([month, &amount(*bill, &settings.currency)])));
    table_or(&rows, "No bills.")
}

pub fn budgets(report: &CostReport) -> String {
    let mut rows = vec![row([&"namespace", &"budget", &"cost", &"spent"])];
    for namespace in &report.namespaces {
        let Some(budget) = namespace.budget else { continue };
        let spent = format!("{:.0}%", 100.0 * namespace.cost.approximate() / budget.approximate());
        let [budget, cost] = [budget, namespace.cost].map(|it| amount(it, &report.currency));
        rows.push(row([&namespace.namespace, &budget, &cost, &spent]));
    }
    let is_idle = rows.len() > 1 && report.basis == CostBasis::Unpriced;
    table_or(&rows, "No budgets.")
        + if is_idle { "\nNothing is spent until `polder cost prices` sets prices.\n" } else { "" }
}

pub fn advice(list: &AdviceList) -> String {
    let mut paragraphs = Vec::new();
    for advice in &list.advice {
        let saving = match advice.monthly_saving {
            Some(saving) => format!("saves up to {} a month", amount(saving, &list.currency)),
            None => "no price for the saving".to_owned(),
        };
        let subject = advice.namespace.as_deref().unwrap_or("the cluster");
        paragraphs.push(format!("{subject}: {saving}\n    {}\n    {}\n", advice.evidence, advice.action));
    }
    if paragraphs.is_empty() {
        paragraphs.push("No advice.\n".to_owned());
    }
    paragraphs.extend(list.missing.iter().map(|node| format!("Node {node} did not answer, and is left out.\n")));
    stdx::escape_lines(&paragraphs.join("\n"))
}

/// `12.50 EUR`.
pub fn amount(amount: Money, currency: &str) -> String {
    format!("{amount} {currency}").trim_end().to_owned()
}

/// `2026-03-01T09:00:00Z`.
pub fn hour(start_ms: u64) -> String {
    stdx::show_time(stdx::WallMs(start_ms))
}

fn quantities(usage: &MeteredUsage) -> Vec<String> {
    let cpu = format!("{:.3} s", usage.cpu_ns as f64 / 1e9);
    let storage = format!("{}·h", Size((usage.storage_kib_seconds as f64 * 1024.0 / 3_600.0) as u64));
    let [bytes_in, bytes_out, between] = [usage.bytes_in, usage.bytes_out, usage.bytes_between_zones].map(Size);
    row([&usage.requests, &usage.refused, &cpu, &bytes_in, &bytes_out, &between, &storage])
}
