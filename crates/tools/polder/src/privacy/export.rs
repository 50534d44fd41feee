//! `polder privacy export`. It prints page by page, so a failed export is not valid JSON.

use crate::admin::Failure;
use api::{Client, ClientError, ErrorCode, ExportSubject, SubjectItem, SubjectPage};
use serde_json::json;
use std::collections::{BTreeSet, HashSet};
use std::io::Write as _;
use std::time::{Duration, Instant};
use stdx::Backoff;

/// How long one page may wait for a shard that is indexing its keys or electing a leader.
const PAGE_WAIT: Duration = Duration::from_secs(60);
/// Splits and merges that one export outlasts.
const RESTARTS_MAX: usize = 100;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

pub fn run(client: &Client, subject: String, namespace: Option<String>) -> Result<(), Failure> {
    let (name, now) = (json!(subject), jiff::Timestamp::now());
    let mut text = format!("{{\n  \"subject\": {name},\n  \"exported\": \"{now:.0}\",\n  \"items\": [");
    let (mut pages, mut is_empty) = (Pages::of(subject, namespace), true);
    let mut found_in = BTreeSet::new();
    while let Some(items) = pages.next(|request| page(client, request)).map_err(|e| Failure::of_call(client, e))? {
        for item in items {
            found_in.insert(stdx::escape(&item.namespace).to_string());
            text += if std::mem::take(&mut is_empty) { "\n    " } else { ",\n    " };
            text += &serde_json::to_string_pretty(&item).expect("it was JSON").replace('\n', "\n    ");
        }
        write(&std::mem::take(&mut text))?;
    }
    write(if is_empty { "]\n}\n" } else { "\n  ]\n}\n" })?;
    if is_empty {
        eprintln!("No data of this subject was found. Check the spelling and `polder privacy rule list`.");
    } else if found_in.len() > 1 {
        let names = Vec::from_iter(found_in).join(", ");
        eprintln!(
            "Warning: the subject is in several namespaces: {names}. If these are different people, pass --namespace."
        );
    }
    Ok(())
}

/// The pages of an export. A split or a merge invalidates the cursor: the export then starts again, and skips the items that it has given.
struct Pages {
    /// `None` after the last page.
    request: Option<ExportSubject>,
    given: HashSet<String>,
    restarts: usize,
}

impl Pages {
    fn of(subject: String, namespace: Option<String>) -> Pages {
        Pages { request: Some(ExportSubject { subject, namespace, cursor: None }), given: HashSet::new(), restarts: 0 }
    }

    fn next(
        &mut self,
        mut fetch: impl FnMut(&ExportSubject) -> Result<SubjectPage, ClientError>,
    ) -> Result<Option<Vec<SubjectItem>>, ClientError> {
        let Some(mut request) = self.request.take() else { return Ok(None) };
        let SubjectPage { mut items, next } = match fetch(&request) {
            Err(ClientError::Api(error))
                if error.code == ErrorCode::Conflict && request.cursor.is_some() && self.restarts < RESTARTS_MAX =>
            {
                (request.cursor, self.restarts) = (None, self.restarts + 1);
                fetch(&request)?
            }
            result => result?,
        };
        self.request = next.map(|next| ExportSubject { cursor: Some(next), ..request });
        items.retain(|item| {
            self.given.insert(json!([item.namespace, item.db, item.kind == "session", item.key]).to_string())
        });
        Ok(Some(items))
    }
}

fn page(client: &Client, request: &ExportSubject) -> Result<SubjectPage, ClientError> {
    let (began, mut shown, mut backoff) = (Instant::now(), String::new(), BACKOFF);
    loop {
        match client.privacy().export_subject(request) {
            Err(ClientError::Api(error)) if error.retryable && began.elapsed() < PAGE_WAIT => {
                if error.message != shown {
                    eprintln!("waiting: {}", stdx::escape(&error.message));
                    shown = error.message;
                }
                std::thread::sleep(backoff.next_pause());
            }
            result => return result,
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

#[cfg(test)]
mod tests {
    use super::*;

    fn page_of(keys: &[&str], next: Option<&str>) -> Result<SubjectPage, ClientError> {
        let items =
            Vec::from_iter(keys.iter().map(|key| json!({"namespace": "n", "key": key, "type": "etcd", "value": ""})));
        Ok(serde_json::from_value(json!({"items": items, "next": next})).unwrap())
    }

    fn conflict() -> Result<SubjectPage, ClientError> {
        Err(ClientError::Api(api::Error::new(ErrorCode::Conflict, "a shard was split")))
    }

    #[test]
    fn an_export_across_a_split_has_each_key_once() {
        let mut answers = [
            (None, page_of(&["a", "c"], Some("before"))),
            (Some("before"), conflict()),
            (None, page_of(&["a", "b"], Some("after"))),
            (Some("after"), page_of(&["c", "d"], None)),
        ]
        .into_iter();
        let mut fetch = |request: &ExportSubject| {
            let (cursor, answer) = answers.next().unwrap();
            assert_eq!(request.cursor.as_deref(), cursor);
            answer
        };
        let mut pages = Pages::of("1".to_owned(), None);
        let items = std::iter::from_fn(|| pages.next(&mut fetch).unwrap()).flatten();
        assert_eq!(json!(Vec::from_iter(items.map(|item| item.key))), json!(["a", "c", "b", "d"]));
    }

    #[test]
    fn an_export_that_never_gets_past_its_first_page_fails() {
        let fetch =
            |request: &ExportSubject| if request.cursor.is_some() { conflict() } else { page_of(&["a"], Some("x")) };
        let mut pages = Pages::of("1".to_owned(), None);
        assert_eq!((0..).position(|_| pages.next(fetch).is_err()), Some(RESTARTS_MAX + 1));
    }
}
