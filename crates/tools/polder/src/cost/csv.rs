//! Reports for spreadsheets: one row a line, exact numbers, and no totals.

use super::text::hour;
use api::{CostReport, MeteredUsage, Resource, UsageList};

const USAGE_COLUMNS: &str = "requests,refused,cpu_ns,bytes_in,bytes_out,bytes_between_zones,storage_kib_seconds";

pub fn report(report: &CostReport) -> String {
    let charges = Resource::METERED.map(|resource| format!("{}_cost", resource.name())).join(",");
    let mut text = format!("month,namespace,user,{USAGE_COLUMNS},{charges},cost,currency\n");
    for namespace in &report.namespaces {
        for line in &namespace.lines {
            let mut cells = vec![report.month.to_string(), namespace.namespace.clone(), line.user.clone()];
            cells.extend(quantities(&line.usage));
            cells.extend(Resource::METERED.map(|it| line.charges.get(&it).copied().unwrap_or_default().to_string()));
            cells.extend([line.cost.to_string(), report.currency.clone()]);
            text += &row(&cells);
        }
    }
    text
}

pub fn usage(list: &UsageList) -> String {
    let mut text = format!("hour,namespace,user,{USAGE_COLUMNS}\n");
    for record in &list.records {
        let mut cells = vec![hour(record.start_ms), record.account.namespace.clone(), record.account.user.clone()];
        cells.extend(quantities(&record.usage));
        text += &row(&cells);
    }
    text
}

fn quantities(usage: &MeteredUsage) -> [String; 7] {
    let MeteredUsage { requests, refused, cpu_ns, bytes_in, bytes_out, bytes_between_zones, storage_kib_seconds } =
        *usage;
    [requests, refused, cpu_ns, bytes_in, bytes_out, bytes_between_zones, storage_kib_seconds].map(|n| n.to_string())
}

/// It ends with a line feed alone, because printing would escape a carriage return.
fn row(cells: &[String]) -> String {
    let escaped: Vec<String> = cells.iter().map(|cell| stdx::escape(cell).to_string()).collect();
    String::from_utf8_lossy(&audit::csv_row(escaped.iter().map(String::as_str))).replace("\r\n", "\n")
}
