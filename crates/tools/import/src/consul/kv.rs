//! Copies the KV store. Keys are read in transactions, whose bodies can name keys that no URL can.

use super::client::{Client, segment};
use super::ordered::Ordered;
use super::{Options, Report};
use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The keys of one read. Consul takes at least 64 operations.
const BATCH_KEYS: usize = 64;

/// A key, as Consul lists it.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Entry {
    pub key: String,
    flags: u64,
    pub value: Option<String>,
    pub session: String,
    lock_index: u64,
    create_index: u64,
    modify_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Results {
    results: Option<Vec<Found>>,
}

#[derive(Deserialize)]
struct Found {
    #[serde(rename = "KV")]
    entry: Entry,
}

/// Without a target it only reads. Returns the target with the locked keys still to be written, if it keeps indexes.
pub fn copy<'a>(
    source: &Client<'_>,
    target: Option<&'a Client<'a>>,
    options: &Options,
    report: &mut Report,
) -> Result<Option<Ordered<'a>>, Error> {
    let keys: Vec<String> = source.get("kv/?keys")?;
    // A wrong port, login or namespace ends the import here, and not with a refusal of each key.
    target.map(Client::probe).transpose()?;
    let mut ordered = target.map(|target| Ordered::begin(source, target, options.replace)).transpose()?.flatten();
    report.renumbered = target.is_some() && ordered.is_none();
    source.control.begin("keys", keys.len() as u64);
    for batch in keys.chunks(BATCH_KEYS) {
        let entries = read(source, batch)?;
        let encoded_bytes: usize = entries.iter().flat_map(|entry| &entry.value).map(String::len).sum();
        match (&mut ordered, target) {
            (Some(ordered), _) => ordered.copy(entries, report)?,
            (None, Some(target)) => write_renumbered(target, &entries, options, report)?,
            (None, None) => report.keys += entries.len() as u64,
        }
        source.control.advance(batch.len() as u64);
        source.control.note(|progress| {
            progress.keys = report.keys;
            progress.bytes += encoded_bytes as u64 / 4 * 3;
        });
    }
    Ok(ordered)
}

/// Writes keys as any client would, so they get new indexes and lose their locks.
fn write_renumbered(
    target: &Client<'_>,
    entries: &[Entry],
    options: &Options,
    report: &mut Report,
) -> Result<(), Error> {
    let write_all = |share: &[Entry]| -> Result<Vec<_>, Error> {
        share.iter().map(|entry| write(target, entry, options.replace)).collect()
    };
    let refusals: Result<Vec<_>, Error> = std::thread::scope(|scope| {
        let shares = entries.chunks(entries.len().div_ceil(options.connections).max(1));
        let writers: Vec<_> = shares.map(|share| scope.spawn(move || write_all(share))).collect();
        writers.into_iter().map(|writer| writer.join().expect("a writer does not panic")).collect()
    });
    for (entry, refusal) in entries.iter().zip(refusals?.concat()) {
        if let Some(why) = refusal {
            report.omit(&format!("key {}", entry.key), &why);
            continue;
        }
        report.keys += 1;
        report.released_locks += u64::from(!entry.session.is_empty());
    }
    Ok(())
}

/// The entries of those keys that still exist.
fn read(server: &Client<'_>, keys: &[String]) -> Result<Vec<Entry>, Error> {
    let operations: Vec<_> = keys.iter().map(|key| json!({ "KV": { "Verb": "get", "Key": key } })).collect();
    let answer = server.send("txn", Some(json!(operations).to_string().as_bytes()))?;
    match (answer.status, keys.len()) {
        (409, 1) => Ok(Vec::new()),
        (409 | 413, 2..) => keys.chunks(1).try_fold(Vec::new(), |mut all, key| {
            all.extend(read(server, key)?);
            Ok(all)
        }),
        _ => Ok(server.json::<Results>(&answer)?.results.into_iter().flatten().map(|found| found.entry).collect()),
    }
}

/// Returns why the entry is not on the target, if so.
fn write(target: &Client<'_>, entry: &Entry, replaces: bool) -> Result<Option<String>, Error> {
    let Ok(value) = STANDARD.decode(entry.value.as_deref().unwrap_or_default()) else {
        return Ok(Some("its value is not base64".to_owned()));
    };
    target.control.pace(value.len())?;
    let condition = if replaces { "" } else { "&cas=0" };
    let answer = target.send(&format!("kv/{}?flags={}{condition}", segment(&entry.key), entry.flags), Some(&value))?;
    if answer.refusal().is_some() || target.json(&answer)? {
        return Ok(answer.refusal());
    }
    let known = read(target, std::slice::from_ref(&entry.key))?;
    let is_same = known.iter().any(|known| (&known.value, known.flags) == (&entry.value, entry.flags));
    Ok((!is_same).then(|| "the target has another value; --replace overwrites it".to_owned()))
}
