//! Reads price sheets as spreadsheets save them, and amounts as people write them. What is ambiguous is refused.

mod amount;
pub(crate) mod currency;
#[cfg(test)]
mod tests;

pub(crate) use amount::read_amount;

use crate::{PriceSheet, Resource};
use amount::Amount;
use std::collections::BTreeSet;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Titles of columns as [`letters`] gives them. An earlier one is preferred.
const RESOURCE_TITLES: [&str; 3] = ["resource", "item", "metric"];
const PRICE_SYNONYMS: [&str; 3] = ["unitprice", "priceperunit", "rate"];
const UNIT_TITLES: [&str; 7] = ["unit", "units", "per", "uom", "unitofmeasure", "pricingunit", "billingunit"];
/// Words that make a cell a unit, whatever the title of its column.
const UNIT_WORDS: &str = "sec second min minute h hr hour hourly day daily week weekly mo month monthly yr year yearly annual \
                          annually byte kb kib mb mib gb gib tb tib k thousand million billion";
/// Words that may accompany them.
const UNIT_FILLERS: &str = "per a an price billed core cpu vcpu node instance request usd eur gbp";

/// The cells of a line, trimmed, with its number.
struct Row {
    line: usize,
    cells: Vec<String>,
}

impl Row {
    fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }
}

/// Where the header has put each column.
struct Columns {
    resource: usize,
    price: usize,
    unit: Option<usize>,
    currency: Option<usize>,
    /// The currency in a title such as `price (EUR)`.
    price_currency: Option<String>,
    count: usize,
}

impl Columns {
    fn of_header(row: &Row) -> Option<Columns> {
        let find = |name: &str| row.cells.iter().position(|cell| letters(cell) == name);
        let currency_in = |title: &str| {
            let title = title.to_lowercase().replace(" in ", "").replace(['(', ')', '[', ']', '_', ' '], "");
            PRICE_SYNONYMS.iter().chain(&["price"]).find_map(|name| currency::read(title.strip_prefix(name)?))
        };
        let with_currency = || row.cells.iter().enumerate().find_map(|(at, cell)| Some((at, Some(currency_in(cell)?))));
        let any = |names: &[&str]| names.iter().find_map(|name| find(name));
        let (price, price_currency) = match find("price") {
            Some(at) => (at, currency_in(row.cell(at))),
            None => with_currency().or_else(|| Some((any(&PRICE_SYNONYMS)?, None)))?,
        };
        let (resource, unit, currency) = (any(&RESOURCE_TITLES)?, any(&UNIT_TITLES), find("currency"));
        Some(Columns { resource, price, unit, currency, price_currency, count: row.cells.len() })
    }
}

/// The prices in a CSV text, and their currency if it names one. An error names the line and the value.
pub(crate) fn read_sheet(text: &str) -> Result<(PriceSheet, Option<String>), String> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let (delimiter, columns, rows) = DELIMITERS
        .into_iter()
        .find_map(|delimiter| {
            let mut rows = rows(&text, delimiter).into_iter();
            let columns = rows.find_map(|row| Columns::of_header(&row))?;
            Some((delimiter, columns, rows.collect::<Vec<_>>()))
        })
        .ok_or("the sheet has no header with the columns `resource` and `price`")?;

    let mut currencies = Vec::from_iter(columns.price_currency.clone());
    let mut entries = Vec::new();
    let is_total = |row: &Row| letters(row.cell(columns.resource)) == "total";
    for row in rows.iter().filter(|row| Columns::of_header(row).is_none() && !is_total(row)) {
        let (resource, amount) =
            read_row(row, &columns, delimiter).map_err(|why| format!("line {}: {why}", row.line))?;
        currencies.extend(amount.currency.clone());
        entries.push((row.line, resource, amount));
    }
    let currency = currencies.iter().try_fold(None::<String>, |known, next| {
        let known = known.as_ref().unwrap_or(next);
        currency::common(known, next)
            .map(Some)
            .ok_or_else(|| format!("the sheet mixes the currencies {known} and {next}"))
    })?;

    // Commas between cells imply decimal points, unless a quoted amount has a comma too.
    let implies_points = delimiter == b',' && rows.iter().all(|row| !row.cell(columns.price).contains(','));
    let marks: BTreeSet<char> = entries.iter().filter_map(|(.., amount)| amount.decimal_mark()).collect();
    let mark = marks.first().copied().or(implies_points.then_some('.')).filter(|_| marks.len() <= 1);
    let mut sheet = PriceSheet::default();
    for (line, resource, amount) in entries {
        let price = amount.value(mark).map_err(|why| format!("line {line}: {why}"))?;
        if sheet.0.insert(resource, price).is_some() {
            return Err(format!("line {line}: {} has a price already", resource.name()));
        }
    }
    if sheet.0.is_empty() {
        return Err("the sheet has no prices below its header".to_owned());
    }
    Ok((sheet, currency))
}

/// The rows that are neither empty nor comments.
fn rows(text: &str, delimiter: u8) -> Vec<Row> {
    let mut reader = csv::ReaderBuilder::new();
    let mut reader = reader.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    let rows = reader.records().flatten().map(|record| {
        // A record's position is that of the empty lines before it.
        let (line, byte) = record.position().map_or((0, 0), |at| (at.line() as usize, at.byte() as usize));
        let skipped = text.bytes().skip(byte).take_while(|byte| *byte == b'\n').count();
        let cells = record.iter().map(|cell| cell.trim().trim_matches('"').to_owned()).collect();
        Row { line: line + skipped, cells }
    });
    rows.filter(|row| row.cells.iter().any(|cell| !cell.is_empty()) && !row.cell(0).starts_with('#')).collect()
}

fn read_row(row: &Row, columns: &Columns, delimiter: u8) -> Result<(Resource, Amount), String> {
    let (name, price, next) = (row.cell(columns.resource), row.cell(columns.price), row.cell(columns.price + 1));
    let resource = resource_named(name).ok_or_else(|| {
        let names = Resource::METERED.map(Resource::name).join(", ");
        format!("{name:?} is not a resource; they are {names} and node")
    })?;
    let is_digits = |cell: &str| !cell.is_empty() && cell.bytes().all(|byte| byte.is_ascii_digit());
    if delimiter == b',' && is_digits(price) && is_digits(next) {
        return Err(format!("{price},{next} is split into two cells; write {price}.{next}, or put it in quotes"));
    }
    if row.cells.iter().skip(columns.count).any(|cell| !cell.is_empty()) {
        return Err("it has more cells than the header".to_owned());
    }
    let titled = columns.unit.map(|column| row.cell(column)).filter(|unit| !unit.is_empty());
    let others = (0..columns.count).filter(|at| ![columns.resource, columns.price].contains(at)).map(|at| row.cell(at));
    // A monthly billing period contradicts only an hourly price.
    let is_billing_period = |cell: &str| resource != Resource::Cpu && is_unit_of(Resource::Node, cell);
    let untitled = others.filter(|cell| looks_like_unit(cell) && !is_billing_period(cell));
    if let Some(unit) = titled.into_iter().chain(untitled).find(|unit| !is_unit_of(resource, unit)) {
        return Err(format!("{} is priced per {}, not {unit:?}; convert the price", resource.name(), resource.unit()));
    }
    let mut amount = Amount::parse(price)?;
    if let Some(text) = columns.currency.map(|column| row.cell(column)).filter(|text| !text.is_empty()) {
        let code = currency::read(text).ok_or_else(|| format!("{text:?} is not a currency such as EUR"))?;
        let common = currency::common(amount.currency.as_ref().unwrap_or(&code), &code);
        amount.currency = Some(common.ok_or_else(|| format!("{price:?} is not in {code}"))?);
    }
    Ok((resource, amount))
}

/// A name without its case, spaces and punctuation.
fn letters(text: &str) -> String {
    text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn resource_named(name: &str) -> Option<Resource> {
    Some(match letters(name).as_str() {
        "requests" | "request" => Resource::Requests,
        "cpu" => Resource::Cpu,
        "bytesin" | "ingress" => Resource::BytesIn,
        "bytesout" | "egress" => Resource::BytesOut,
        "bytesbetweenzones" | "crosszone" => Resource::BytesBetweenZones,
        "storage" => Resource::Storage,
        "node" | "nodes" => Resource::Node,
        _ => return None,
    })
}

fn looks_like_unit(cell: &str) -> bool {
    let cell = cell.to_lowercase();
    let words: Vec<_> = cell.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).collect();
    let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word.trim_end_matches('s'));
    words.iter().any(|word| is_in(UNIT_WORDS, word))
        && words.iter().all(|word| is_in(UNIT_WORDS, word) || is_in(UNIT_FILLERS, word))
}

fn is_unit_of(resource: Resource, unit: &str) -> bool {
    let unit = letters(unit).replace("per", "");
    let synonyms: &[&str] = match resource {
        Resource::Requests => &["millionrequests", "1m", "1000000"],
        Resource::Cpu => &["hour", "hours", "hourly", "hr", "hrs", "corehours", "cpuhour", "vcpuhour"],
        Resource::Node => &["nodemonth", "monthly", "months", "mo"],
        Resource::Storage => &["gibmo", "gibmonths"],
        _ => &[],
    };
    unit == letters(resource.unit()) || synonyms.contains(&unit.as_str())
}
