//! Function libraries merge one by one: for each name, the later change wins.
//!
//! A [`Ledger`] has the stamps of those changes. Without one, as before cluster version 26, all libraries have the setting's stamp.

use super::progress::decode;
use super::records::{self, LEDGER_KEY};
use super::settings::Stamp;
use crate::ctx::Ctx;
use crate::records::{Kind, library_range};
use crate::reply::Outcome;
use bytes::Bytes;
use prost::Message;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The deletions that a ledger remembers. A site that has missed an older one brings that library back.
const DELETIONS_MAX: usize = 1_024;

/// A record's key and value.
pub(super) type Pair = (Bytes, Bytes);

/// When each library was last loaded or deleted.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Ledger {
    /// The stamp of all other names, whether they have a library or not.
    #[prost(message, required, tag = "1")]
    base: Stamp,
    #[prost(btree_map = "string, message", tag = "2")]
    changes: BTreeMap<String, Stamp>,
}

/// A site's libraries.
#[derive(Clone, PartialEq)]
pub(super) struct Libraries {
    /// By name: the records of the library and of its functions.
    records: BTreeMap<String, Vec<Pair>>,
    ledger: Ledger,
}

/// The records of all libraries and functions.
pub(super) fn records(ctx: &Ctx<'_>) -> Outcome<Vec<Pair>> {
    Ok(records::scan(ctx, &[Kind::Library as u8], &[Kind::Library as u8 + 1], usize::MAX)?.records)
}

pub(super) fn ledger(ctx: &Ctx<'_>) -> Outcome<Option<Ledger>> {
    Ok(decode(ctx.get(&LEDGER_KEY)?)?)
}

/// Replaces the records of all libraries and functions.
pub(super) fn replace(ctx: &mut Ctx<'_>, new: Vec<Pair>) -> Outcome<()> {
    let (mut old, staging) = (BTreeMap::from_iter(records(ctx)?), ctx.staging()?);
    for (key, value) in new {
        if old.remove(&key).as_ref() != Some(&value) {
            staging.put(key, value);
        }
    }
    old.into_keys().for_each(|key| staging.delete(key));
    Ok(())
}

impl Libraries {
    /// `stamp` is that of the whole setting.
    pub fn new(pairs: Vec<Pair>, ledger: Option<Ledger>, stamp: Stamp) -> Libraries {
        let mut records = BTreeMap::<_, Vec<_>>::new();
        for (key, value) in pairs {
            // A function's record holds the name of its library.
            let name = String::from_utf8_lossy(key.strip_prefix(&library_range().0).unwrap_or(&value)).into_owned();
            records.entry(name).or_default().push((key, value));
        }
        Libraries { records, ledger: ledger.unwrap_or(Ledger { base: stamp, changes: BTreeMap::new() }) }
    }

    pub fn read(ctx: &Ctx<'_>, stamp: Stamp) -> Outcome<Libraries> {
        Ok(Libraries::new(records(ctx)?, ledger(ctx)?, stamp))
    }

    /// Stamps the libraries that differ from the records `before` a command.
    pub fn note_changes(&mut self, before: Vec<Pair>, stamp: Stamp) {
        let before = Libraries::new(before, None, stamp).records;
        let changed =
            before.keys().chain(self.records.keys()).filter(|name| before.get(*name) != self.records.get(*name));
        self.ledger.changes.extend(changed.map(|name| (name.clone(), stamp)));
        self.forget_old_deletions();
    }

    /// A name's last change. At the same stamp a deletion wins.
    fn change(&self, name: &str) -> (Stamp, bool, Option<&Vec<Pair>>) {
        let records = self.records.get(name);
        (self.ledger.changes.get(name).copied().unwrap_or(self.ledger.base), records.is_none(), records)
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.records.keys().chain(self.ledger.changes.keys())
    }

    /// Of two libraries that have a function of one name, the earlier is deleted.
    pub fn merged(&self, other: &Libraries) -> Libraries {
        let names = BTreeSet::from_iter(self.names().chain(other.names()));
        let mut winners =
            Vec::from_iter(names.into_iter().map(|name| (self.change(name).max(other.change(name)), name)));
        winners.sort_by_key(|((stamp, ..), _)| Reverse(*stamp));
        let base = self.ledger.base.max(other.ledger.base);
        let (mut merged, mut taken) = (Libraries::new(Vec::new(), None, base), BTreeSet::new());
        for ((stamp, _, records), name) in winners {
            merged.ledger.changes.extend((stamp > base).then(|| (name.clone(), stamp)));
            if let Some(records) = records.filter(|records| records.iter().all(|(key, _)| !taken.contains(key))) {
                taken.extend(records.iter().map(|(key, _)| key));
                merged.records.insert(name.clone(), records.clone());
            }
        }
        merged.forget_old_deletions();
        merged
    }

    fn forget_old_deletions(&mut self) {
        let deleted = self.ledger.changes.iter().filter(|(name, _)| !self.records.contains_key(*name));
        let mut deleted = Vec::from_iter(deleted.map(|(name, stamp)| (Reverse(*stamp), name.clone())));
        deleted.sort();
        deleted.iter().skip(DELETIONS_MAX).for_each(|(_, name)| _ = self.ledger.changes.remove(name));
    }

    pub fn save(self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        ctx.staging()?.put(Bytes::from_static(&LEDGER_KEY), self.ledger.encode_to_vec().into());
        replace(ctx, self.records.into_values().flatten().collect())
    }
}
