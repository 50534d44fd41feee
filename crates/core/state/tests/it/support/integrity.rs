//! What must hold in any applied state.

use super::{MapView, streams};
use bytes::Bytes;
use state::records::{self, Garbage, Kind, Name, Part as Parts, Record, Type};
use state::{Budget, DATABASES_MAX, Layout};
use std::collections::{BTreeMap, BTreeSet};

/// A sub-record.
pub type Part<'v> = (&'v Bytes, &'v Bytes);

/// Checks that counts, expiry index, sub-records and garbage agree with the keys.
pub fn check(view: &MapView, layout: Layout) {
    let living: BTreeSet<u32> = (0..DATABASES_MAX)
        .map(|db| {
            let mapped = view.0.get(&records::directory_key(db)[..]);
            mapped.map_or(u32::from(db), |v| u32::from_be_bytes(v.as_ref().try_into().unwrap()))
        })
        .collect();
    let mut counts: BTreeMap<Bytes, u64> = BTreeMap::new();
    let mut index: BTreeSet<Bytes> = BTreeSet::new();
    let mut flushed: BTreeSet<Bytes> = BTreeSet::new();
    let mut homes: BTreeSet<Vec<u8>> = BTreeSet::new();
    let mut dead: BTreeSet<u32> = BTreeSet::new();
    let mut spans = Vec::new();
    for (key, end) in of_kind(view, Kind::Garbage) {
        match Garbage::of_key(key).expect("garbage records decode") {
            Garbage::Keyspace(keyspace) => drop(dead.insert(keyspace)),
            Garbage::Collection(prefix) => drop(homes.insert(prefix.to_vec())),
            Garbage::Span(start) => spans.push((Bytes::copy_from_slice(&start), end.clone())),
            Garbage::Slots(..) => panic!("no shard is split here"),
        }
    }
    assert!(living.is_disjoint(&dead), "a database uses a keyspace that is being deleted");
    for (key, value) in of_kind(view, Kind::Meta) {
        let record = Record::decode(value).unwrap();
        let keyspace = keyspace_of(key);
        let name = Name::new(0, keyspace, records::user_key_of_meta(key));
        assert_eq!(name.record(), &key[..], "a key lies where it is looked for");
        if !living.contains(&keyspace) {
            flushed.extend(record.head.due_ms().map(|at| Bytes::copy_from_slice(&name.expiry_key(at))));
            assert!(dead.contains(&keyspace), "a flushed key that nobody will delete");
            continue;
        }
        if let Some(at) = record.head.due_ms() {
            index.insert(Bytes::copy_from_slice(&name.expiry_key(at)));
        }
        let slot = (layout == Layout::Sharded).then(|| name.slot());
        *counts.entry(Bytes::copy_from_slice(&records::count_key(keyspace, slot))).or_default() += 1;
        if let Some(home) = record.home().unwrap() {
            let prefix = records::sub_prefix(keyspace, home.slot, home.version).to_vec();
            let parts: Vec<_> = of_kind(view, Kind::Sub).filter(|(k, _)| k.starts_with(&prefix)).collect();
            match record.head.kind {
                Type::SortedSet => check_order(&parts),
                Type::Hash => check_schedule(&record, &parts),
                Type::Stream => streams::check(&record, &parts, &spans),
                Type::String => check_chunks(&record, &parts),
                Type::List => check_runs(&record, &parts),
                _ => {}
            }
            let parts =
                parts.iter().filter(|(k, _)| k[15] == Parts::Member as u8 || k[15] == Parts::Element as u8).count();
            let mut body = stdx::codec::Reader::new(record.body.slice(records::Home::LEN..));
            let counted = match record.head.kind {
                // What a stream counts was checked, without those parts that wait for deletion.
                Type::Stream | Type::String => 0,
                Type::List => list_indexes(&record).len() as u64,
                _ => body.varint().unwrap(),
            };
            assert_eq!(counted, parts as u64, "a collection counts its parts");
            assert!(homes.insert(prefix), "two keys share a collection, or it is garbage");
        }
    }
    for (key, value) in of_kind(view, Kind::Count).filter(|(k, _)| living.contains(&keyspace_of(k))) {
        let counted = u64::from_be_bytes(value.as_ref().try_into().unwrap());
        assert_eq!(counted, counts.remove(key).unwrap_or(0), "the count {key:?}");
    }
    assert!(counts.is_empty(), "keys that are not counted: {counts:?}");
    let stored = of_kind(view, Kind::Expiry).map(|(k, _)| k.clone());
    // The sweeper may have dealt with a flushed key's record before its key is deleted.
    let stored: BTreeSet<Bytes> = stored.filter(|k| !flushed.contains(k)).collect();
    assert_eq!(stored, index, "the expiry index holds exactly the keys that expire");
    for (key, _) in of_kind(view, Kind::Sub).filter(|(k, _)| !dead.contains(&keyspace_of(k))) {
        let waits = spans.iter().any(|(start, end)| start <= key && key < end);
        assert!(waits || homes.contains(&key[..15]), "a part of no collection");
    }
}

/// Checks that a spilled string knows its size, and has no byte beyond its end and no record of zeros that hides nothing.
fn check_chunks(record: &Record, parts: &[Part<'_>]) {
    let mut body = stdx::codec::Reader::new(record.body.slice(records::Home::LEN..));
    let (len, stored, patched) = (body.varint().unwrap(), body.varint().unwrap(), body.u8().unwrap());
    assert_eq!(stored, parts.iter().map(|(k, v)| (k.len() + v.len()) as u64).sum::<u64>(), "a string counts its bytes");
    if patched == 2 {
        let [(key, value)] = parts else { panic!("a detached string has one fragment") };
        assert_eq!((&key[15..], value.len() as u64), (&[Parts::Fragment as u8, 0, 0, 0, 0][..], len));
        let patches = body.take(body.remaining()).unwrap();
        let offsets = patches.chunks(4).map(|patch| u32::from_be_bytes(patch.try_into().unwrap()) >> 8);
        assert!(offsets.chain([len as u32]).is_sorted_by(|a, b| a < b), "patches ascend, inside the string");
        return;
    }
    let mut last_page = None;
    for (key, value) in parts {
        assert_eq!(key[15], Parts::Fragment as u8);
        let number = u64::from(u32::from_be_bytes(key[16..].try_into().unwrap()));
        let (page, chunk) = (number / 64, (number % 64).checked_sub(1));
        let (at, room) = chunk.map_or((0, 8192), |chunk| (chunk * 256, 256));
        assert!(at < 8192 && value.len() <= room && page * 8192 + at + value.len() as u64 <= len, "a part lies inside");
        assert!(value.last().map_or(last_page == Some(page), |last| *last != 0), "zeros are left out");
        assert!(chunk.is_none() || patched == 1, "readers look for chunks");
        last_page = if chunk.is_none() { Some(page) } else { last_page };
    }
}

/// The indexes in the runs of a spilled list.
fn list_indexes(record: &Record) -> Vec<u64> {
    let mut body = stdx::codec::Reader::new(record.body.slice(records::Home::LEN..));
    let [head, tail] = [(); 2].map(|()| u64::from_be_bytes(body.take(8).unwrap().as_ref().try_into().unwrap()));
    body.varint().unwrap();
    let mut indexes = if body.remaining() == 0 { Vec::from_iter(head..tail) } else { Vec::new() };
    while body.remaining() > 0 {
        let start = head + body.varint().unwrap();
        indexes.extend(start..start + body.varint().unwrap());
    }
    indexes
}

/// Checks that a list has a record for each index in its runs, and no other.
fn check_runs(record: &Record, parts: &[Part<'_>]) {
    let mut indexes = list_indexes(record);
    indexes.sort_unstable();
    let stored = parts.iter().map(|(key, _)| u64::from_be_bytes(key[16..].try_into().unwrap()));
    assert_eq!(Vec::from_iter(stored), indexes, "a list's runs are its records");
}

/// Checks that each field that expires has its Due record, and that the key knows the first and the last.
fn check_schedule(record: &Record, parts: &[Part<'_>]) {
    let of = |part: Parts| parts.iter().filter(move |(k, _)| k[15] == part as u8);
    let expiring = of(Parts::Member).filter(|(_, v)| v[0] & 0x80 != 0).map(|(k, v)| [&v[1..9], &k[20..]].concat());
    let expiring: BTreeSet<Vec<u8>> = expiring.collect();
    let due: BTreeSet<Vec<u8>> = of(Parts::Due).map(|(k, _)| k[16..].to_vec()).collect();
    assert_eq!(due, expiring, "fields that expire are in the order of time");
    let time = |due: Option<&Vec<u8>>| due.map(|due| u64::from_be_bytes(due[..8].try_into().unwrap()));
    let last = if due.len() < of(Parts::Member).count() { Some(u64::MAX) } else { time(due.last()) };
    let known = record.head.fields.map(|f| (f.next_ms, f.last_ms));
    assert_eq!(known, time(due.first()).zip(last), "the key knows the first and the last time");
}

/// Checks that each member of a sorted set has its place, and that blocks count what lies between them.
fn check_order(parts: &[Part<'_>]) {
    let of = |part: Parts| parts.iter().filter(move |(k, _)| k[15] == part as u8);
    let places: BTreeSet<&[u8]> = of(Parts::Score).map(|(k, _)| &k[16..]).collect();
    for (key, score) in of(Parts::Member) {
        let bits = u64::from_be_bytes(score.as_ref().try_into().unwrap());
        let sortable = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
        let place = [&sortable.to_be_bytes()[..], &key[20..]].concat();
        assert!(places.contains(&place[..]), "a member without its place");
    }
    assert_eq!(of(Parts::Member).count(), places.len(), "a place of no member");
    for (level, most) in [(Parts::Block, 128), (Parts::Section, 8192)] {
        let count = |v: &Bytes| stdx::codec::Reader::new(v.clone()).varint().unwrap();
        let runs: Vec<(&[u8], u64)> = of(level).map(|(k, v)| (&k[16..], count(v))).collect();
        assert!(places.first().is_none_or(|first| runs[0].0 <= *first), "entries in front of the first {level:?}");
        for (i, (fence, count)) in runs.iter().enumerate() {
            let end = runs.get(i + 1).map(|(next, _)| *next);
            let inside = places.iter().filter(|p| **p >= *fence && end.is_none_or(|end| **p < end)).count();
            assert_eq!(inside as u64, *count, "a {level:?} counts its entries");
            assert!((1..=most).contains(count), "no {level:?} is empty or too large");
        }
    }
}

/// Checks that nothing is left but living keys.
pub fn check_clean(view: &MapView) {
    assert_eq!(of_kind(view, Kind::Garbage).count(), 0);
    let budget = Budget::read(view).unwrap();
    if budget.limit > 0 {
        let bytes = |kind| of_kind(view, kind).map(|(k, v)| k.len() + v.len()).sum::<usize>() as u64;
        let empty = Budget::default().size();
        assert_eq!(budget.size(), empty + bytes(Kind::Meta) + bytes(Kind::Sub), "the size of the data is exact");
    }
}

fn of_kind(view: &MapView, kind: Kind) -> impl Iterator<Item = (&Bytes, &Bytes)> {
    view.0.iter().filter(move |(k, _)| k[0] == kind as u8)
}

fn keyspace_of(key: &[u8]) -> u32 {
    u32::from_be_bytes(key[1..5].try_into().unwrap())
}
