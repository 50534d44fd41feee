//! `polder cost`: metering, prices, bills, budgets, reports and advice.

mod csv;
mod text;

use crate::admin::{Failure, Output, call};
use crate::cli::{CostCommand, CostEditArgs, CostFormat, CostListingArgs, GroupArgs};
use crate::clock::{millis, now};
use api::{AdviceQuery, Client, CostQuery, Month, SetAmount, SetPrices, UsageQuery};
use serde_json::json;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

/// A price sheet has a few lines. A larger file is something else.
const SHEET_BYTES_MAX: u64 = 64 << 10;

/// Runs the command.
pub fn run(args: GroupArgs<CostCommand>) -> Result<Output, Failure> {
    let client = args.connection.client()?;
    if let CostCommand::Prices { file: None, edit, .. }
    | CostCommand::Bill { amount: None, edit, .. }
    | CostCommand::Budget { amount: None, edit, .. } = &args.command
        && edit.currency.is_some()
    {
        return Err(Failure::usage("--currency needs a price sheet or an amount; nothing is converted"));
    }
    Ok(match args.command {
        CostCommand::Enable => switch(&client, true)?,
        CostCommand::Disable => switch(&client, false)?,
        CostCommand::Report { month, listing } => report(&client, month, listing)?,
        CostCommand::Usage { since, listing } => usage(&client, since, listing)?,
        CostCommand::Prices { file, month, edit } => prices(&client, file.as_deref(), month, edit)?,
        CostCommand::Bill { amount, month, edit } => bill(&client, amount, month, edit)?,
        CostCommand::Budget { namespace, amount, edit } => budget(&client, namespace, amount, edit)?,
        CostCommand::Advise { since, min_size } => {
            let window_seconds = since.map(|since| u32::try_from(since.as_secs()).unwrap_or(u32::MAX));
            let advice =
                call(&client, |client| client.cost().advice(&AdviceQuery { window_seconds, min_bytes: min_size }))?;
            Output { text: text::advice(&advice), json: json!(advice) }
        }
    })
}

fn switch(client: &Client, enabled: bool) -> Result<Output, Failure> {
    let settings = call(client, |client| client.cost().set_metering(enabled))?;
    let text = if enabled { "Metering is on. See `polder cost report`.\n" } else { "Metering is off.\n" };
    Ok(Output { text: text.to_owned(), json: json!(settings) })
}

fn report(client: &Client, month: Option<Month>, listing: CostListingArgs) -> Result<Output, Failure> {
    let report = call(client, |client| client.cost().report(&CostQuery { month, namespace: listing.namespace }))?;
    let text = match listing.format {
        CostFormat::Csv => csv::report(&report),
        CostFormat::Table if !call(client, |client| client.cost().settings())?.enabled => {
            text::report(&report) + "\nMetering is off. `polder cost enable` turns it on.\n"
        }
        _ => text::report(&report),
    };
    Ok(Output { text, json: json!(report) })
}

fn usage(client: &Client, since: Duration, listing: CostListingArgs) -> Result<Output, Failure> {
    let from_ms = now().0.saturating_sub(millis(since));
    let query = UsageQuery { from_ms: Some(from_ms), until_ms: None, namespace: listing.namespace };
    let list = call(client, |client| client.cost().usage(&query))?;
    let text = if listing.format == CostFormat::Csv { csv::usage(&list) } else { text::usage(&list) };
    Ok(Output { text, json: json!(list) })
}

fn prices(client: &Client, file: Option<&Path>, month: Option<Month>, edit: CostEditArgs) -> Result<Output, Failure> {
    let request = file.map(read_sheet).transpose()?.map(|sheet| SetPrices { sheet, currency: edit.currency });
    let settings = if request.is_some() || edit.remove {
        call(client, |client| client.cost().set_prices(month.unwrap_or_else(|| Month::of(now())), request.as_ref()))?
    } else {
        call(client, |client| client.cost().settings())?
    };
    Ok(Output { text: text::prices(&settings), json: json!(settings) })
}

fn bill(client: &Client, amount: Option<String>, month: Option<Month>, edit: CostEditArgs) -> Result<Output, Failure> {
    let request = amount.map(|amount| SetAmount { amount, currency: edit.currency });
    let settings = match month.filter(|_| request.is_some() || edit.remove) {
        Some(month) => call(client, |client| client.cost().set_bill(month, request.as_ref()))?,
        None => call(client, |client| client.cost().settings())?,
    };
    Ok(Output { text: text::bills(&settings), json: json!(settings) })
}

fn budget(
    client: &Client,
    namespace: Option<String>,
    amount: Option<String>,
    edit: CostEditArgs,
) -> Result<Output, Failure> {
    let request = amount.map(|amount| SetAmount { amount, currency: edit.currency });
    if let Some(name) = namespace.as_ref().filter(|_| request.is_some() || edit.remove) {
        let settings = call(client, |client| client.cost().set_budget(name, request.as_ref()))?;
        let text = match settings.budgets.get(name) {
            Some(budget) => format!("{name} may cost {} a month.\n", text::amount(*budget, &settings.currency)),
            None => "The budget is removed.\n".to_owned(),
        };
        return Ok(Output { text, json: json!(settings) });
    }
    let report = call(client, |client| client.cost().report(&CostQuery { month: None, namespace }))?;
    let budgets = report
        .namespaces
        .iter()
        .filter_map(|it| Some(json!({ "namespace": it.namespace, "budget": it.budget?, "cost": it.cost })));
    let json = json!({ "month": report.month, "currency": report.currency, "budgets": budgets.collect::<Vec<_>>() });
    Ok(Output { text: text::budgets(&report), json })
}

fn read_sheet(path: &Path) -> Result<String, Failure> {
    let wrong = |why: &str| Failure::usage(format!("cannot read {}: {why}", path.display()));
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SHEET_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| wrong(&error.to_string()))?;
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(wrong("it is a workbook; save it as CSV"));
    }
    if bytes.len() as u64 > SHEET_BYTES_MAX {
        return Err(wrong("it exceeds 64 KiB, so it is not a price sheet"));
    }
    Ok(decode(&bytes))
}

/// Spreadsheets save UTF-8, UTF-16 with a byte order mark, or Windows-1252.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match (bytes, str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..], _) => utf16(u16::from_le_bytes),
        ([0xfe, 0xff, ..], _) => utf16(u16::from_be_bytes),
        (_, Ok(text)) => text.to_owned(),
        // Of the characters in which it differs from Latin-1, only the euro sign matters to a price.
        (_, Err(_)) => bytes.iter().map(|byte| if *byte == 0x80 { '€' } else { char::from(*byte) }).collect(),
    }
}
