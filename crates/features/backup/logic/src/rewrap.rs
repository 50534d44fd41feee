//! Makes existing backups readable with another master key, without changing their objects.
//!
//! Every object carries its data key, wrapped by the master key of its time. A rewrap adds one record, `rewraps/NUMBER`, with all
//! those data keys wrapped by the new master key. A reader turns to the records when it cannot unwrap an object's own copy.

use crate::envelope::{self, Framed, KeyRing, UNSEALED_FORMAT, WrappedKey};
use crate::{Archive, Error, Store, Timeline, layout};
use encryption::{KeyError, MasterKey, SECRET_BYTES};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const FOLDER: &str = "rewraps";

/// The stored result of one rewrap.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    /// The label of the new master key.
    master_key: String,
    /// By timeline, the round up to which all objects are covered.
    timelines: BTreeMap<String, u64>,
    /// By a data key as objects carry it, its new form.
    keys: BTreeMap<String, WrappedKey>,
}

/// The records of a destination.
#[derive(Debug, Default)]
pub struct Rewraps {
    /// Newest first.
    records: Vec<Record>,
    /// Why other records cannot be used.
    pub damage: Vec<Error>,
}

/// What a rewrap did.
#[derive(Debug, Default)]
pub struct Rewrapped {
    /// The label of the new master key.
    pub master_key: String,
    /// The timelines that need no other key, each with the label of the key that wrote its newest round.
    pub timelines: BTreeMap<String, Option<String>>,
    /// The data keys that were rewrapped.
    pub data_keys: usize,
    /// Why other timelines were left out.
    pub problems: Vec<String>,
}

fn record_name(number: u64) -> String {
    format!("{FOLDER}/{number:06}")
}

impl Rewraps {
    pub(crate) fn read(store: &dyn Store) -> Result<Rewraps, Error> {
        let mut rewraps = Rewraps::default();
        for name in store.list(FOLDER)?.iter().rev().filter_map(|name| name.parse().ok()).map(record_name) {
            let body = envelope::read_unencrypted(store, &name)?;
            match body.and_then(|body| serde_json::from_slice(&body).map_err(|why| Error::damaged(&name, why))) {
                Ok(record) => rewraps.records.push(record),
                Err(error) => rewraps.damage.push(error),
            }
        }
        Ok(rewraps)
    }

    /// The other forms of a data key, newest first.
    pub(crate) fn copies<'a>(&'a self, key: &'a WrappedKey) -> impl Iterator<Item = &'a WrappedKey> {
        self.records.iter().filter_map(|record| record.keys.get(&key.wrapped_key))
    }

    /// The labels of the master keys that a restore from `timeline` needs, oldest first.
    #[must_use]
    pub fn needed_keys(&self, timeline: &Timeline) -> Vec<String> {
        let Timeline { name, head, summary, .. } = timeline;
        let covered =
            self.records.iter().find_map(|record| Some((*record.timelines.get(name)?, record.master_key.as_str())));
        let uses =
            summary.keys().into_iter().map(|label| (summary.key_use.0.get(label).copied().unwrap_or(*head), label));
        let (mut needed, replaced): (Vec<_>, Vec<_>) =
            uses.partition(|(last, _)| covered.is_none_or(|(round, _)| *last > round));
        let is_listed = |label: &str| needed.iter().any(|(_, other)| *other == label);
        let replacement = covered.filter(|(_, label)| !replaced.is_empty() && !is_listed(label));
        needed.extend(replacement);
        needed.sort_unstable();
        needed.into_iter().map(|(_, label)| label.to_owned()).collect()
    }
}

impl Archive {
    /// The records of earlier rewraps. This needs no key.
    ///
    /// # Errors
    /// Those of the store.
    pub fn rewraps(&self) -> Result<Rewraps, Error> {
        Rewraps::read(&*self.store)
    }

    /// Wraps the data keys of all timelines with `new`, after unwrapping them with it or with one of `old`. Reads every object,
    /// and tells `progress` its size. It may be repeated, and run while jobs write.
    ///
    /// # Errors
    /// The store fails, or `new` cannot be used. Nothing is changed then.
    pub fn rewrap(
        &self,
        new: &Arc<dyn MasterKey>,
        old: &[Arc<dyn MasterKey>],
        progress: &mut dyn FnMut(u64),
    ) -> Result<Rewrapped, Error> {
        let ring = KeyRing::new(old.iter().chain([new]).cloned().collect()).with_rewraps(self.store.clone());
        // Versions only rise, so no key below is wrapped by an older one than this.
        let master_key = wrap_verified(&**new, &[0; SECRET_BYTES])?.label();
        let mut record = Record { master_key: master_key.clone(), ..Record::default() };
        let mut done = Rewrapped { master_key, ..Rewrapped::default() };
        for timeline in self.timelines()? {
            let Ok(timeline) = timeline.map_err(|error| done.problems.push(error.to_string())) else { continue };
            if timeline.summary.keys().is_empty() {
                continue;
            }
            let (keys, newest) = self.data_keys(&timeline, progress)?;
            let mut problems = BTreeSet::new();
            for key in keys {
                match ring.unwrap(&key) {
                    Ok(plain) => drop(record.keys.insert(key.wrapped_key, wrap_verified(&**new, plain.secret())?)),
                    Err(error) => problems.extend([format!("{}: {error}", timeline.name)]),
                }
            }
            if problems.is_empty() {
                record.timelines.insert(timeline.name.clone(), timeline.head);
                done.timelines.insert(timeline.name, newest);
            }
            done.problems.extend(problems);
        }
        if !record.keys.is_empty() {
            let name = record_name(self.numbers(FOLDER)?.last().map_or(1, |last| last.saturating_add(1)));
            let json = serde_json::to_vec(&record).expect("numbers and strings always have a JSON form");
            self.store.create(&name, envelope::seal(UNSEALED_FORMAT, &name, &json, None, false, None))?;
        }
        Ok(Rewrapped { data_keys: record.keys.len(), ..done })
    }

    /// The data keys of a timeline's objects, and the label of its newest round's master key.
    fn data_keys(
        &self,
        timeline: &Timeline,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(BTreeSet<WrappedKey>, Option<String>), Error> {
        let (mut keys, mut newest, head) = (BTreeSet::new(), None, layout::round(&timeline.name, timeline.head));
        self.each_object(timeline, &mut |name, bytes| {
            progress(bytes.len() as u64);
            let key = match Framed::check(name, bytes) {
                // No key opens a damaged object.
                Err(Error::Damaged { .. }) => None,
                framed => framed?.key(),
            };
            if name == head {
                newest = key.as_ref().map(WrappedKey::label);
            }
            keys.extend(key);
            Ok(())
        })?;
        Ok((keys, newest))
    }
}

/// A policy that allows only encryption must show before the old key is retired.
fn wrap_verified(master: &dyn MasterKey, secret: &[u8; SECRET_BYTES]) -> Result<WrappedKey, KeyError> {
    let key = WrappedKey::new(master, secret)?;
    if master.unwrap(&key.bytes())? != *secret {
        return Err(KeyError::Unavailable(format!("{} does not decrypt what it encrypts", master.name())));
    }
    Ok(key)
}

#[cfg(test)]
mod tests;
