//! `polder audit query`, `tail` and `export`. Each holds one page of records at a time.

use crate::admin::{Failure, call};
use crate::cli::{FilterArgs, RecordFormat, check_time_range};
use api::{AUDIT_PAGE_MAX, AuditPage, AuditQuery, Client, ClientError};
use audit::{CSV_HEADER, Checkpoint, RecordLine};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

/// How often `tail --follow` asks.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Why printing ended early.
pub enum Stop {
    /// The reader of standard output has gone, as `head` does.
    Closed,
    Failed(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        match error.kind() {
            ErrorKind::BrokenPipe => Stop::Closed,
            _ => Failure::failed(format!("the output cannot be written: {error}")).into(),
        }
    }
}

fn conclude(printed: Result<(), Stop>) -> Result<ExitCode, Failure> {
    match printed {
        Ok(()) | Err(Stop::Closed) => Ok(ExitCode::SUCCESS),
        Err(Stop::Failed(failure)) => Err(failure),
    }
}

pub fn query(
    client: &Client,
    filter: FilterArgs,
    limit: Option<u64>,
    format: RecordFormat,
) -> Result<ExitCode, Failure> {
    let (mut query, mut out) = (query_of(filter)?, BufWriter::new(io::stdout().lock()));
    let (wanted, mut printed, mut end) = (limit.unwrap_or(u64::MAX), 0, None);
    let mut print_all = || {
        write_header(&mut out, format)?;
        while printed < wanted && end.is_none_or(|end| query.cursor < Some(end)) {
            query.limit = Some((wanted - printed).min(AUDIT_PAGE_MAX.into()) as u32);
            let page = fetch(client, &query)?;
            printed += page.records.len() as u64;
            write_records(&mut out, &page.records, format)?;
            // A busy log would otherwise never end.
            (query.cursor, end) = (Some(page.next), end.or(Some(page.head_seq)));
        }
        Ok(out.flush()?)
    };
    let code = conclude(print_all())?;
    if printed == 0 && wanted > 0 {
        explain_no_records(client);
    }
    Ok(code)
}

pub fn tail(
    client: &Client,
    filter: FilterArgs,
    lines: u32,
    follow: bool,
    format: RecordFormat,
) -> Result<ExitCode, Failure> {
    let mut query = AuditQuery { newest_first: true, ..query_of(filter)? };
    let (mut latest, mut head) = (Vec::new(), None);
    loop {
        query.limit = Some(lines.saturating_sub(latest.len() as u32));
        let page = fetch(client, &query)?;
        latest.extend(page.records);
        (query.cursor, head) = (Some(page.next), head.or(Some(page.head_seq)));
        if !page.more || latest.len() >= lines as usize {
            break;
        }
    }
    latest.reverse();
    if latest.is_empty() && lines > 0 {
        explain_no_records(client);
    }
    let mut out = BufWriter::new(io::stdout().lock());
    let query = AuditQuery { newest_first: false, cursor: head, limit: Some(AUDIT_PAGE_MAX), ..query };
    let printed = write_records(&mut out, &latest, format).map_err(Stop::from);
    conclude(printed.and_then(|()| if follow { follow_log(client, query, &mut out, format) } else { Ok(()) }))
}

/// Prints new records for ever. It outlasts elections and restarts of the node.
fn follow_log(client: &Client, mut query: AuditQuery, out: &mut impl Write, format: RecordFormat) -> Result<(), Stop> {
    let mut is_failing = false;
    loop {
        match client.audit().query(&query) {
            Ok(page) => {
                if query.cursor < Some(page.base_seq) {
                    eprintln!("polder: retention removed the records up to {} before they were read", page.base_seq);
                }
                write_records(out, &page.records, format)?;
                (query.cursor, is_failing) = (Some(page.next), false);
                if page.more {
                    continue;
                }
            }
            Err(ClientError::Api(error)) if !error.retryable => {
                return Err(Failure::of_call(client, error.into()).into());
            }
            Err(error) if !std::mem::replace(&mut is_failing, true) => eprintln!("polder: {error}; trying again"),
            Err(_) => {}
        }
        thread::sleep(FOLLOW_INTERVAL);
    }
}

pub fn export(
    client: &Client,
    path: Option<&Path>,
    format: Option<RecordFormat>,
    after: Option<u64>,
) -> Result<ExitCode, Failure> {
    let is_csv = path.and_then(Path::extension).is_some_and(|extension| extension.eq_ignore_ascii_case("csv"));
    let format = format.unwrap_or(if is_csv { RecordFormat::Csv } else { RecordFormat::Jsonl });
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        return conclude(write_export(client, &mut BufWriter::new(io::stdout().lock()), format, after).map(drop));
    };
    if path.exists() {
        return Err(Failure::usage(format!(
            "{} exists, and may hold the only copy of old records; name another file",
            path.display()
        )));
    }
    // The file appears only when it is complete, readable by its owner alone.
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if !folder.is_dir() {
        return Err(Failure::usage(format!("the folder {} does not exist", folder.display())));
    }
    let unwritable =
        |error: io::Error| Failure::usage(format!("{} cannot be written: {}", path.display(), error.kind()));
    let mut file = tempfile::NamedTempFile::new_in(folder).map_err(unwritable)?;
    let written = write_export(client, &mut BufWriter::new(&mut file), format, after);
    let (count, last) = match written {
        Ok(summary) => summary,
        Err(stop) => return conclude(Err(stop)),
    };
    file.as_file().sync_all().map_err(unwritable)?;
    file.persist_noclobber(path).map_err(|error| unwritable(error.error))?;
    eprintln!("Wrote {count} records to {}. The next export continues with --after {last}.", path.display());
    Ok(ExitCode::SUCCESS)
}

/// Returns the number of records, and the sequence number of the last one.
fn write_export(
    client: &Client,
    out: &mut impl Write,
    format: RecordFormat,
    after: Option<u64>,
) -> Result<(u64, u64), Stop> {
    let mut export = Export::begin(client, after)?;
    write_header(out, format)?;
    if format == RecordFormat::Jsonl {
        writeln!(out, "{}", export.checkpoint.to_json())?;
    }
    let mut count = 0;
    while let Some(records) = export.next_page()? {
        write_records(out, &records, format)?;
        count += records.len() as u64;
    }
    out.flush()?;
    Ok((count, export.checkpoint.head_seq))
}

/// A checkpoint, and exactly the records that it covers.
pub struct Export<'a> {
    client: &'a Client,
    pub checkpoint: Checkpoint,
    first_page: Option<AuditPage>,
    cursor: u64,
}

impl Export<'_> {
    pub fn begin(client: &Client, after: Option<u64>) -> Result<Export<'_>, Failure> {
        let query = AuditQuery { cursor: after, checkpoint: true, limit: Some(AUDIT_PAGE_MAX), ..Default::default() };
        let mut page = fetch(client, &query)?;
        let checkpoint = page.checkpoint.take().ok_or_else(|| Failure::failed("the node sent no checkpoint"))?;
        let (base, head) = (checkpoint.base_seq, checkpoint.head_seq);
        match after.unwrap_or(base) {
            cursor if cursor > head => {
                Err(Failure::usage(format!("--after {cursor}: the log ends with record {head}")))
            }
            cursor if cursor < base => Err(Failure::failed(format!(
                "retention has removed the records {} to {base}; export the rest without --after",
                cursor + 1
            ))),
            cursor => Ok(Export { client, checkpoint, first_page: Some(page), cursor }),
        }
    }

    pub fn next_page(&mut self) -> Result<Option<Vec<RecordLine>>, Failure> {
        if self.cursor >= self.checkpoint.head_seq {
            return Ok(None);
        }
        let query = AuditQuery { cursor: Some(self.cursor), limit: Some(AUDIT_PAGE_MAX), ..Default::default() };
        let mut records = self.first_page.take().map_or_else(|| fetch(self.client, &query), Ok)?.records;
        records.retain(|record| record.seq <= self.checkpoint.head_seq);
        let expected = self.cursor + 1;
        if records.is_empty() || records.iter().zip(expected..).any(|(record, seq)| record.seq != seq) {
            let remedy = "if retention removed them, raise it with `polder audit retention` and try again";
            return Err(Failure::failed(format!(
                "records from {expected} on went missing while the log was read; {remedy}"
            )));
        }
        self.cursor += records.len() as u64;
        Ok(Some(records))
    }
}

fn fetch(client: &Client, query: &AuditQuery) -> Result<AuditPage, Failure> {
    call(client, |client| client.audit().query(query))
}

fn query_of(filter: FilterArgs) -> Result<AuditQuery, Failure> {
    let FilterArgs { since, until, users, actions, namespaces, categories, outcomes, keys } = filter;
    check_time_range(since, until).map_err(Failure::usage)?;
    let (since_ms, until_ms) = (since, until);
    Ok(AuditQuery { since_ms, until_ms, users, actions, namespaces, categories, outcomes, keys, ..Default::default() })
}

fn explain_no_records(client: &Client) {
    let is_off = client.audit().policy().is_ok_and(|policy| !policy.enabled);
    eprintln!(
        "No record matches.{}",
        if is_off { " The audit log is off; `polder audit enable` turns it on." } else { "" }
    );
}

fn write_header(out: &mut impl Write, format: RecordFormat) -> io::Result<()> {
    if format == RecordFormat::Csv { out.write_all(CSV_HEADER.as_bytes()) } else { Ok(()) }
}

fn write_records(out: &mut impl Write, records: &[RecordLine], format: RecordFormat) -> io::Result<()> {
    for record in records {
        // The node has escaped the names. They are escaped again in case it is not honest, which changes nothing if it is.
        let record = RecordLine::from(&audit::Record::from(record));
        match format {
            RecordFormat::Text => writeln!(out, "{}", describe(&record))?,
            RecordFormat::Jsonl => writeln!(out, "{}", record.to_json())?,
            RecordFormat::Csv => out.write_all(&record.to_csv())?,
        }
    }
    out.flush()
}

/// The `keys` of an admin record name what the command acted on, such as a user or a restore.
fn keys_label(record: &RecordLine) -> &'static str {
    match (record.category, record.keys.as_slice()) {
        (audit::Category::Admin, [only]) if only.parse::<u64>().is_ok() => "id",
        (audit::Category::Admin, _) => "name",
        _ => "keys",
    }
}

/// One line for people. Only the detail, which comes last, can contain spaces.
fn describe(record: &RecordLine) -> String {
    let word = |text: &str| text.replace(' ', r"\x20");
    let RecordLine { seq, time, node, .. } = record;
    let mut line = format!("{seq:>6} {time} n{node} {:<7} {}", record.outcome.name(), word(&record.action));
    let fields = [
        ("user", word(&record.user)),
        ("by", if record.method == audit::Method::None { String::new() } else { record.method.name().to_owned() }),
        ("from", word(&record.source)),
        ("port", if record.port == audit::Port::None { String::new() } else { record.port.name().to_owned() }),
        ("namespace", word(&record.namespace)),
        ("db", if record.db == 0 { String::new() } else { record.db.to_string() }),
        ("count", if record.count == 1 { String::new() } else { record.count.to_string() }),
        (
            keys_label(record),
            record.keys.iter().map(|key| word(key).replace(',', r"\x2c")).collect::<Vec<_>>().join(","),
        ),
        ("detail", record.detail.clone()),
    ];
    for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
        line += &format!(" {name}={value}");
    }
    line
}
