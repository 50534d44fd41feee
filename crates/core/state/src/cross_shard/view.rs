//! The records that a coordinator has fetched, readable as if one shard held the whole namespace.

use super::TRANSACTION_BYTES_MAX;
use super::fetch::{Entry, Records, span_weight};
use super::listing::{Names, scan_names};
use super::needs::{Key, Listing, Span};
use super::ranges::Ranges;
use super::speculation::{Speculation, missed};
use crate::DATABASES_MAX;
use crate::records::{self, KeyBuf, Kind, Part, Record, System, key_hash, keyspace_of_record, slot_of_record};
use bytes::Bytes;
use command::SlotRange;
use std::cell::Ref;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use storage::{EngineError, View, Visit};

/// The records of a collection that a miss fetches at least. A scan fetches `GROWTH` times what it has already read.
const WINDOW: u64 = 64;
const GROWTH: u64 = 8;
/// The same for a search, whose records are read but not sent.
const SEARCH_GROWTH: u64 = 16;
const DOUBLINGS_MAX: u32 = 7;
/// The most that a guess asks for of the Member records beside one that it has missed.
const MEMBERS_AHEAD_BYTES: usize = 256 << 10;
/// The length of a collection's prefix in the keys of its Sub records.
pub(super) const SUB_PREFIX_BYTES: usize = 1 + 4 + records::Home::LEN;
/// The key count of a database that is not locked as a whole. No command reports it.
const UNKNOWN_COUNT: u64 = 1 << 40;

/// The records from one shard.
#[derive(Debug)]
pub(super) struct FromShard {
    pub slots: SlotRange,
    pub entries: BTreeMap<Bytes, Option<Bytes>>,
    /// The ranges of which `entries` has every record.
    covered: Ranges,
    /// The ranges of which it has every record with some value, and how many answers they took: by collection and value.
    searched: BTreeMap<(KeyBuf, Bytes), (Ranges, u32)>,
    /// The key of each collection's Meta record, by its prefix.
    pub owners: BTreeMap<KeyBuf, Bytes>,
    /// How often each collection has sent spans, by its prefix.
    span_rounds: BTreeMap<KeyBuf, u32>,
    pub names: Names,
    /// As in [`Records`].
    pub awaited: BTreeSet<Key>,
    counts: Vec<u64>,
    next_version: u64,
    pub fullness: super::fetch::Fullness,
    bytes: usize,
}

impl FromShard {
    fn new(slots: SlotRange) -> FromShard {
        let (entries, covered, searched, owners, span_rounds, names, counts, next_version, fullness, bytes) =
            Default::default();
        FromShard {
            slots,
            entries,
            covered,
            searched,
            owners,
            span_rounds,
            names,
            awaited: BTreeSet::new(),
            counts,
            next_version,
            fullness,
            bytes,
        }
    }

    /// The keys in a database, if the shard is locked as a whole.
    pub fn keys_in(&self, db: u16) -> u64 {
        self.counts.get(usize::from(db)).copied().unwrap_or(0)
    }

    fn cover(&mut self, spans: Vec<Span>) {
        let mut collections = BTreeSet::new();
        for Span { start, end, value, .. } in spans {
            let prefix = collection_prefix(&start);
            if let Some(value) = value {
                let (ranges, rounds) = self.searched.entry((prefix, value)).or_default();
                ranges.add(start, end);
                *rounds += 1;
            } else {
                self.covered.add(start, end);
                collections.insert(prefix);
            }
        }
        collections.into_iter().for_each(|prefix| *self.span_rounds.entry(prefix).or_default() += 1);
    }

    /// The Member records that a sorted set's fetched entries lack, if `missed` is one of them. A loop that reads entries in order and
    /// changes each would otherwise learn of them one by one.
    fn members_beside(&self, missed: &[u8]) -> Vec<Bytes> {
        let prefix = collection_prefix(missed);
        let (scores, mut bytes) = (records::sub_key(&prefix, Part::Score, &[]), 0);
        let entries = self.entries.range::<[u8], _>((Included(&scores[..]), Unbounded));
        let members = entries.map_while(|(key, _)| key.strip_prefix(&scores[..])?.get(size_of::<u64>()..));
        let keys = members.map(|name| records::sub_key(&prefix, Part::Member, &[&key_hash(name).to_be_bytes(), name]));
        let lacking = keys.filter(|key| !self.entries.contains_key(&key[..])).take_while(|key| {
            bytes += key.len();
            bytes <= MEMBERS_AHEAD_BYTES
        });
        let lacking = Vec::from_iter(lacking.map(|key| Bytes::copy_from_slice(&key)));
        if lacking.iter().any(|key| key == missed) { lacking } else { Vec::new() }
    }

    /// The bounds of the span to fetch for a scan. A search by rank scans one block of a sorted set, so once the set has sent entries,
    /// the span goes on into the following blocks.
    fn read_ahead(&self, (start, end): (&[u8], &[u8]), is_reverse: bool) -> (Bytes, Bytes) {
        let scores = records::sub_key(&collection_prefix(start), Part::Score, &[]);
        let mut later = self.entries.range::<[u8], _>((Included(&scores[..]), Unbounded));
        let is_walking = start.starts_with(&scores) && later.next().is_some_and(|(key, _)| key.starts_with(&scores));
        match (is_walking, is_reverse) {
            (false, _) => (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end)),
            (true, false) => (Bytes::copy_from_slice(start), Bytes::copy_from_slice(&records::successor(&scores))),
            (true, true) => (Bytes::copy_from_slice(&scores), Bytes::copy_from_slice(end)),
        }
    }

    /// How far a scan from `key` gets on known records. With `searched`, it needs only those with one value.
    fn reach<'a>(&'a self, mut key: &'a [u8], is_reverse: bool, searched: Option<&'a Ranges>) -> &'a [u8] {
        loop {
            let before = key;
            for ranges in [&self.covered].into_iter().chain(searched) {
                let (start, end) = ranges.at(key);
                key = if is_reverse { start } else { end };
            }
            if key == before {
                return key;
            }
        }
    }
}

/// What a transaction has fetched, by the first slot of each shard.
#[derive(Debug, Default)]
pub struct Fetched {
    pub(super) shards: BTreeMap<u16, FromShard>,
}

impl Fetched {
    /// Adds records of the shard with these slots.
    pub fn add(&mut self, slots: SlotRange, mut records: Records) {
        let shard = self.shards.entry(slots.start).or_insert_with(|| FromShard::new(slots));
        shard.names.add(&mut records);
        for Entry { key, value } in records.entries {
            let meta = value.as_ref().filter(|_| key.first() == Some(&(Kind::Meta as u8)));
            if let Some(home) = meta.and_then(|value| Record::decode(value).and_then(|record| record.home()).ok()?) {
                let db = keyspace_of_record(&key).unwrap_or(0);
                shard.owners.insert(records::sub_prefix(db, home.slot, home.version), key.clone());
            }
            shard.entries.insert(key, value);
        }
        shard.cover(records.covered);
        shard.awaited.extend(records.awaited);
        if !records.counts.is_empty() {
            shard.counts = records.counts;
        }
        (shard.next_version, shard.fullness) = (records.next_version, records.fullness);
        shard.bytes = shard.bytes.saturating_add(records.bytes as usize);
    }

    /// Drops the records of a shard whose locks were given up.
    pub fn forget(&mut self, slots: SlotRange) {
        self.shards.remove(&slots.start);
    }

    /// The size of the records. Beyond `TRANSACTION_BYTES_MAX` they may be incomplete.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.shards.values().map(|shard| shard.bytes).fold(0, usize::saturating_add)
    }

    /// The shard of a record that lies in a slot.
    pub(super) fn shard_of(&self, key: &[u8]) -> Option<&FromShard> {
        let slot = slot_of_record(key)?;
        self.shards.range(..=slot.0).next_back().map(|(_, shard)| shard).filter(|shard| shard.slots.contains(slot))
    }

    /// Whether every shard of the namespace has answered, and meets a condition.
    fn all(&self, meets: impl Fn(&FromShard) -> bool) -> bool {
        let follow = |next, shard: &FromShard| (shard.slots.start == next && meets(shard)).then(|| shard.slots.end + 1);
        self.shards.values().try_fold(0, follow) == Some(command::SLOT_COUNT)
    }

    pub(super) fn is_whole(&self) -> bool {
        self.all(|shard| !shard.counts.is_empty())
    }

    /// Whether all shards have sent a listing.
    pub(super) fn has_listing(&self, listing: &Listing) -> bool {
        self.all(|shard| shard.names.patterns.contains(listing))
    }

    pub(super) fn fullness(&self) -> super::fetch::Fullness {
        self.shards.values().map(|shard| shard.fullness).max().unwrap_or_default()
    }

    /// A version above those of all fetched collections, and of the groups in their streams.
    pub(super) fn next_version(&self) -> u64 {
        self.shards.values().map(|shard| shard.next_version).max().unwrap_or(1)
    }
}

/// The base of a run. A database's keyspace is its number. Whatever was not fetched is noted as a miss.
pub(super) struct FetchedView<'a> {
    /// The coordinator's shard, for scripts, functions and settings.
    pub own: &'a dyn View,
    pub speculation: &'a Speculation,
}

fn is(key: &[u8], kind: Kind) -> bool {
    key.first() == Some(&(kind as u8))
}

/// The prefix of the collection that a Sub or Garbage record belongs to.
fn collection_prefix(key: &[u8]) -> KeyBuf {
    let locator = key.iter().skip(if is(key, Kind::Sub) { 1 } else { 2 }).take(SUB_PREFIX_BYTES - 1);
    [Kind::Sub as u8].iter().chain(locator).copied().collect()
}

fn number(n: u64) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(&n.to_be_bytes()))
}

/// `None` for the keyspace that a flush in this run has allocated.
pub(super) fn database_of(key: &[u8]) -> Option<u16> {
    keyspace_of_record(key).filter(|db| *db < DATABASES_MAX.into()).map(|db| db as u16)
}

impl FetchedView<'_> {
    fn fetched(&self) -> Ref<'_, Fetched> {
        self.speculation.fetched.borrow()
    }

    fn noting_failure<T>(&self, read: Result<T, EngineError>) -> Result<T, EngineError> {
        read.inspect_err(|error| *self.speculation.own_failure.borrow_mut() = Some(error.clone()))
    }

    fn get_meta(&self, key: &[u8]) -> Option<Bytes> {
        let db = database_of(key)?;
        let known = self.fetched().shard_of(key).and_then(|shard| shard.entries.get(key)).cloned();
        if known.is_none() {
            self.speculation.miss(|needs| needs.keys.push(Key::new(db, records::user_key_of_meta(key))));
        }
        known?
    }

    /// The shard of the fetched collection that a Sub or Garbage record belongs to. Other collections were created in this run.
    fn collection_of(&self, key: &[u8]) -> Option<Ref<'_, FromShard>> {
        let has_owner = |shard: &&FromShard| shard.owners.contains_key(&collection_prefix(key));
        Ref::filter_map(self.fetched(), |fetched| fetched.shard_of(key).filter(has_owner)).ok()
    }

    /// A record that a command looks up by name reads as absent, so that one run finds all such misses. A record that must exist
    /// fails the command.
    fn get_sub(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let Some(shard) = self.collection_of(key) else { return Ok(None) };
        match shard.entries.get(key) {
            Some(value) => return Ok(value.clone()),
            None if key < shard.covered.at(key).1 => return Ok(None),
            None => self.speculation.miss(|needs| needs.records.push(Bytes::copy_from_slice(key))),
        }
        let (prefix, suffix) = key.split_at(key.len().min(SUB_PREFIX_BYTES + 1));
        let is_part = |part: Part| prefix.last() == Some(&(part as u8));
        if is_part(Part::Member) && !self.speculation.is_exact() {
            self.speculation.miss(|needs| {
                if needs.records.len() == 1 {
                    needs.records.extend(shard.members_beside(key));
                }
            });
        }
        if [Part::Member, Part::Entry, Part::Group, Part::Consumer, Part::Pending].into_iter().any(is_part) {
            return Ok(None);
        }
        if let Some(index) = suffix.try_into().ok().map(u64::from_be_bytes).filter(|_| is_part(Part::Element)) {
            // The bounds keep the scans away from the tombstones behind a queue.
            let at = |index: u64| [prefix, &index.to_be_bytes()].concat();
            let (window, aligned) = (self.window(&shard, key), index - index % WINDOW);
            if self.speculation.has_missed_span() {
                // The further misses of a loop ask for equal spans, which are fetched once.
                self.miss_span(&at(aligned), &at(aligned.saturating_add(WINDOW)), false, WINDOW);
            } else {
                self.miss_span(&at(index.saturating_sub(window)), key, true, window);
                self.miss_span(&at(index.saturating_add(1)), &at(index.saturating_add(window)), false, window);
            }
        } else if is_part(Part::Fragment) {
            self.miss_span(key, &records::successor(prefix), false, WINDOW);
        }
        Err(missed())
    }

    /// The first miss of a run fetches more each time, for a loop that walks one collection.
    fn window(&self, shard: &FromShard, key: &[u8]) -> u64 {
        let rounds = shard.span_rounds.get(&collection_prefix(key)).filter(|_| !self.speculation.has_missed_span());
        WINDOW << rounds.map_or(0, |rounds| DOUBLINGS_MAX.min(*rounds))
    }

    fn miss_span(&self, start: &[u8], end: &[u8], is_reverse: bool, limit: u64) {
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        self.speculation.miss(|needs| needs.spans.push(Span { start, end, is_reverse, limit, value: None }));
    }

    /// A script from another shard's cache.
    fn get_script(&self, key: &[u8]) -> Option<Bytes> {
        let found = self.fetched().shards.values().find_map(|shard| shard.entries.get(key)?.clone());
        if found.is_none() && !self.fetched().all(|shard| shard.entries.contains_key(key)) {
            self.speculation.miss(|needs| needs.records.push(Bytes::copy_from_slice(key)));
        }
        found
    }

    fn count(&self, db: u16) -> u64 {
        let fetched = self.fetched();
        let counts = fetched.shards.values().filter_map(|shard| shard.counts.get(usize::from(db)));
        if self.speculation.is_whole { counts.sum() } else { UNKNOWN_COUNT }
    }

    fn scan_collection(&self, start: &[u8], end: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(shard) = self.collection_of(start) else { return Ok(()) };
        let value = self.speculation.sought.borrow().clone();
        let searched = value.clone().and_then(|value| shard.searched.get(&(collection_prefix(start), value)));
        let ranges = searched.map(|(ranges, _)| ranges);
        let (known, missing) = if is_reverse {
            let from = shard.reach(end, true, ranges).max(start);
            ((from, end), (start, from))
        } else {
            let to = shard.reach(start, false, ranges).min(end);
            ((start, to), (to, end))
        };
        let entries = shard.entries.range::<[u8], _>((Included(known.0), Excluded(known.1)));
        let (mut weight, mut bytes) = (0, 1);
        let present = entries.filter_map(|(key, value)| Some((key, value.as_ref()?))).inspect(|(key, value)| {
            weight += span_weight(value);
            bytes += (key.len() + value.len()) as u64;
        });
        if !visit_all(present, is_reverse, visit) || missing.0 == missing.1 {
            return Ok(());
        }
        // Reading ahead takes at most half of the bytes that the transaction has left.
        let spare_bytes = TRANSACTION_BYTES_MAX.saturating_sub(self.fetched().bytes()) as u64 / 2;
        let ahead = (weight * GROWTH).min(weight * spare_bytes / bytes);
        let examined = WINDOW * SEARCH_GROWTH.pow(searched.map_or(0, |(_, rounds)| DOUBLINGS_MAX.min(*rounds)));
        let limit = self.window(&shard, start).max(ahead).max(examined);
        let (start, end) = shard.read_ahead(missing, is_reverse);
        self.speculation.miss(|needs| needs.spans.push(Span { start, end, is_reverse, limit, value }));
        Err(missed())
    }

    fn scan_any(&self, start: &[u8], end: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        if start >= end {
            return Ok(());
        }
        if is(start, Kind::Sub) || is(start, Kind::Garbage) {
            return self.scan_collection(start, end, is_reverse, visit);
        }
        if is(start, Kind::Script) || is(start, Kind::Library) {
            return self.noting_failure(if is_reverse {
                self.own.scan_reverse(start, end, visit)
            } else {
                self.own.scan(start, end, visit)
            });
        }
        if is(start, Kind::Meta) {
            return scan_names(self.speculation, (start, end), is_reverse, visit);
        }
        if is(start, Kind::Directory) {
            // The highest database tells how many there are.
            let db = self
                .fetched()
                .shards
                .values()
                .map(|shard| shard.counts.len() as u16)
                .max()
                .unwrap_or(0)
                .saturating_sub(1);
            let _ = visit(&records::directory_key(db), &Bytes::copy_from_slice(&u32::from(db).to_be_bytes()));
        }
        Ok(())
    }
}

/// Returns whether `visit` wants more.
pub(super) fn visit_all<'a>(
    mut records: impl DoubleEndedIterator<Item = (&'a Bytes, &'a Bytes)>,
    is_reverse: bool,
    visit: Visit<'_>,
) -> bool {
    let wants_more = |(key, value): (&Bytes, &Bytes)| visit(key, value).is_continue();
    if is_reverse { records.rev().all(wants_more) } else { records.all(wants_more) }
}

impl View for FetchedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(match key {
            _ if is(key, Kind::Meta) => self.get_meta(key),
            _ if is(key, Kind::Sub) => self.get_sub(key)?,
            _ if is(key, Kind::Count) => database_of(key).and_then(|db| number(self.count(db))),
            _ if is(key, Kind::Script) && self.speculation.searches_scripts.get() => {
                self.noting_failure(self.own.get(key))?.or_else(|| self.get_script(key))
            }
            _ if is(key, Kind::Script) || is(key, Kind::Library) => self.noting_failure(self.own.get(key))?,
            _ if key == records::system_key(System::Notifications) => self.noting_failure(self.own.get(key))?,
            _ if key == records::system_key(System::NextVersion) => number(self.speculation.first_version.get()),
            _ => None,
        })
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_any(start, end, false, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_any(start, end, true, visit)
    }
}
