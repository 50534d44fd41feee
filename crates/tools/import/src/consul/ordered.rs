//! Copies keys and lock sessions with their indexes, through Polder's own endpoint.
//!
//! Locked keys come last, each with its session: the session's checks must exist by then, and its TTL starts when it arrives.

use super::Report;
use super::client::Client;
use super::kv::Entry;
use crate::Error;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The reads whose indexes cover every result that a client can block on.
const INDEXED: [&str; 5] =
    ["kv/?keys&separator=/", "catalog/nodes", "catalog/services", "health/state/any", "session/list"];
/// The keys and the sessions of one request, and the size of its values in base64.
const BATCH_ITEMS: usize = 100;
const BATCH_BYTES: usize = 512 << 10;

/// What the target has left out.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Omissions {
    keys: BTreeMap<String, String>,
    sessions: BTreeMap<String, String>,
    released: Vec<String>,
}

/// A target that keeps indexes.
pub struct Ordered<'a> {
    target: &'a Client<'a>,
    index: u64,
    /// The highest index that a client may have had from the target's KV store.
    seen: u64,
    replaces: bool,
    /// The keys that await their sessions, by those.
    locked: BTreeMap<String, Vec<Entry>>,
}

impl<'a> Ordered<'a> {
    /// Raises the target's index above the source's. `None` if the target or its user cannot do that.
    pub fn begin(source: &Client<'_>, target: &'a Client<'a>, replaces: bool) -> Result<Option<Ordered<'a>>, Error> {
        let mut index = 0;
        for path in INDEXED {
            index = index.max(source.send(path, None)?.index);
        }
        let seen = target.send(INDEXED[0], None)?.index;
        let answer = target.send("polder/import", Some(json!({ "Index": index }).to_string().as_bytes()))?;
        Ok(answer.refusal().is_none().then(|| Ordered { target, index, seen, replaces, locked: BTreeMap::new() }))
    }

    /// Writes the keys that are not locked.
    pub fn copy(&mut self, entries: Vec<Entry>, report: &mut Report) -> Result<(), Error> {
        let (free, locked): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.session.is_empty());
        locked.into_iter().for_each(|entry| self.locked.entry(entry.session.clone()).or_default().push(entry));
        self.write(&[], &free, report)
    }

    /// Writes the sessions and the keys that they hold.
    pub fn finish(mut self, source: &Client<'_>, report: &mut Report) -> Result<(), Error> {
        let sessions: Vec<Value> = source.get("session/list")?;
        source.control.begin("sessions", sessions.len() as u64);
        for sessions in sessions.chunks(BATCH_ITEMS) {
            let held = sessions.iter().filter_map(|session| self.locked.remove(session["ID"].as_str()?));
            let (held, omitted) = (Vec::from_iter(held.flatten()), report.omitted_sessions.len());
            self.write(sessions, &[], report)?;
            self.write(sessions, &held, report)?;
            report.sessions += (sessions.len() - (report.omitted_sessions.len() - omitted)) as u64;
            source.control.advance(sessions.len() as u64);
        }
        // Their sessions have ended meanwhile, or the token may not read them.
        let released = Vec::from_iter(std::mem::take(&mut self.locked).into_values().flatten());
        self.write(&[], &released, report)
    }

    /// Sends one request, or halves of it if it is too large.
    fn write(&self, sessions: &[Value], entries: &[Entry], report: &mut Report) -> Result<(), Error> {
        let bytes: usize =
            entries.iter().map(|entry| entry.key.len() + entry.value.as_ref().map_or(0, String::len)).sum();
        let halves = |report: &mut Report| {
            entries.chunks(entries.len().div_ceil(2)).try_for_each(|half| self.write(sessions, half, report))
        };
        if entries.len() > 1 && (entries.len() > BATCH_ITEMS || bytes > BATCH_BYTES) {
            return halves(report);
        }
        if sessions.is_empty() && entries.is_empty() {
            return Ok(());
        }
        self.target.control.pace(bytes / 4 * 3)?;
        let body = json!({ "Index": self.index, "Seen": self.seen, "Replace": self.replaces, "Sessions": sessions, "Entries": entries });
        let answer = self.target.send("polder/import", Some(body.to_string().as_bytes()))?;
        match (answer.refusal().filter(|_| matches!(answer.status, 400 | 413)), entries) {
            (Some(why), [entry]) => report.omit(&format!("key {}", entry.key), &why),
            (Some(_), [_, ..]) => halves(report)?,
            _ => {
                let Omissions { keys, sessions, released } = self.target.json(&answer)?;
                report.keys += entries.len().saturating_sub(keys.len()) as u64;
                report.released_locks += released.len() as u64;
                keys.iter().for_each(|(key, why)| report.omit(&format!("key {key}"), why));
                for (id, why) in sessions {
                    if report.omitted_sessions.insert(id.clone()) {
                        report.omit(&format!("session {id}"), &why);
                    }
                }
            }
        }
        Ok(())
    }
}
