//! `polder privacy export`. It prints page by page, so a failed export is not valid JSON.

use crate::admin::Failure;
use api::{Client, ClientError, ExportSubject, SubjectPage};
use serde_json::json;
use std::io::Write as _;
use std::time::{Duration, Instant};

/// How long one page may wait for a shard that is indexing its keys or electing a leader.
const PAGE_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub fn run(client: &Client, subject: String) -> Result<(), Failure> {
    let (name, now) = (json!(subject), jiff::Timestamp::now());
    let mut text = format!("{{\n  \"subject\": {name},\n  \"exported\": \"{now:.0}\",\n  \"items\": [");
    let (mut request, mut is_empty) = (ExportSubject { subject, cursor: None }, true);
    loop {
        let SubjectPage { items, next } = page(client, &request)?;
        for item in items {
            text += if std::mem::take(&mut is_empty) { "\n    " } else { ",\n    " };
            text += &serde_json::to_string_pretty(&item).expect("it was JSON").replace('\n', "\n    ");
        }
        write(&std::mem::take(&mut text))?;
        let Some(next) = next else { break };
        request.cursor = Some(next);
    }
    write(if is_empty { "]\n}\n" } else { "\n  ]\n}\n" })?;
    if is_empty {
        eprintln!("No data of this subject was found. Check the spelling and `polder privacy rule list`.");
    }
    Ok(())
}

fn page(client: &Client, request: &ExportSubject) -> Result<SubjectPage, Failure> {
    let (began, mut shown) = (Instant::now(), String::new());
    loop {
        match client.export_subject(request) {
            Err(ClientError::Api(error)) if error.retryable && began.elapsed() < PAGE_WAIT => {
                if error.message != shown {
                    eprintln!("waiting: {}", stdx::escape(&error.message));
                    shown = error.message;
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result.map_err(|error| Failure::of_call(client, error)),
        }
    }
}

/// JSON leaves DEL and the C1 controls as they are, and terminals act on those.
fn write(json: &str) -> Result<(), Failure> {
    let mut safe = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control() && c != '\n' { safe += &format!("\\u{:04x}", u32::from(c)) } else { safe.push(c) }
    }
    let mut out = std::io::stdout().lock();
    let written = out.write_all(safe.as_bytes()).and_then(|()| out.flush());
    written.map_err(|error| Failure::failed(format!("the export cannot be written: {error}")))
}
