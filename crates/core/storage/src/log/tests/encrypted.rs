//! Encrypted entries: what reaches the disk, nonces, and keys that are missing or wrong.

use super::super::format::{RECORD_HEADER_BYTES, RecordHeader, seed};
use super::super::seal::{Context, Opener, Sealer};
use super::super::{LogEntry, LogError, LogWriter, Record};
use super::{Log, Open, entries, entry, open, options, shard, start, write};
use crate::disk::Disk;
use crate::memdisk::MemDisk;
use encryption::{KeyError, KeyId, Keys, MemKeys};
use std::collections::BTreeMap;
use std::sync::Arc;

const MARKER: &[u8] = b"user:ada@example.org";

fn one_key(seed: u64) -> Arc<MemKeys> {
    let keys = Arc::new(MemKeys::new(seed));
    keys.rotate();
    keys
}

fn open_with(disk: &MemDisk, keys: &Arc<MemKeys>) -> Open {
    Log::open_with_keys(disk.clone(), options(), keys.clone()).expect("opens")
}

fn marked(index: u64) -> Record {
    Record::Entries {
        shard: shard(1),
        entries: vec![LogEntry { data: MARKER.repeat(100).into(), ..entry(1, index, 0) }],
    }
}

fn files(disk: &MemDisk) -> Vec<Vec<u8>> {
    disk.list().unwrap().iter().filter_map(|name| disk.contents(name)).collect()
}

fn has_marker(disk: &MemDisk) -> bool {
    files(disk).iter().any(|bytes| bytes.windows(MARKER.len()).any(|window| window == MARKER))
}

/// The payloads of all entries in all files, including what earlier lives and cut rounds left, and whether each is encrypted.
fn stored_entries(disk: &MemDisk) -> Vec<(bool, Vec<u8>)> {
    let mut found = Vec::new();
    for bytes in files(disk) {
        for at in (4096..bytes.len().saturating_sub(RECORD_HEADER_BYTES)).step_by(8) {
            let is_entry = matches!(bytes[at + 32..at + 36], [2 | 3, _, 0 | 1, 0]);
            let parse = |sequence| RecordHeader::parse(&bytes[at..], seed(options().identity, sequence));
            if let Some(header) = is_entry.then(|| (1..1000).find_map(parse)).flatten() {
                let payload = &bytes[at + RECORD_HEADER_BYTES..];
                found.push((header.sealed, payload[..payload.len().min(header.length as usize)].to_vec()));
            }
        }
    }
    found
}

/// Asserts that the files hold nothing but entries under `key`, and that the log says so.
pub(super) fn check_only_key(disk: &MemDisk, writer: &LogWriter<MemDisk>, key: KeyId) {
    assert_eq!(Vec::from_iter(writer.bytes_by_key().into_keys()), [key]);
    for (sealed, payload) in stored_entries(disk) {
        // The sector after an intact header may have been lost in a crash.
        assert!(sealed && (payload.starts_with(&key.0.to_le_bytes()) || payload.starts_with(&[0; 4])));
    }
}

#[test]
fn an_idle_log_retires_plaintext_and_old_keys() {
    let (disk, keys) = (MemDisk::new(), Arc::new(MemKeys::new(1)));
    let (mut writer, reader, _) = open_with(&disk, &keys);
    (1..=40).for_each(|index| write(&mut writer, vec![marked(index)]).unwrap());
    write(&mut writer, vec![start(1, 20, 1)]).unwrap();
    writer.reclaim().unwrap();
    assert!(has_marker(&disk) && disk.list().unwrap().iter().any(|name| name.ends_with(".free")));
    let expected = reader.entries(shard(1), 21, 99, u64::MAX).unwrap();
    for _ in 0..2 {
        let key = keys.rotate();
        while writer.reclaim().unwrap().more {}
        check_only_key(&disk, &writer, key);
        assert!(!has_marker(&disk));
        assert_eq!(stored_entries(&disk).len(), 20);
        assert_eq!(reader.entries(shard(1), 21, 99, u64::MAX).unwrap(), expected);
    }
    assert_eq!(open_with(&disk, &keys).1.entries(shard(1), 21, 99, u64::MAX).unwrap(), expected);
}

#[test]
fn a_full_disk_takes_no_plaintext() {
    let (disk, keys) = (MemDisk::new(), Arc::new(MemKeys::new(1)));
    let (mut writer, reader, _) = open_with(&disk, &keys);
    disk.set_capacity(Some(disk.used_bytes()));
    keys.rotate();
    write(&mut writer, vec![marked(1)]).unwrap();
    assert!(!has_marker(&disk));
    assert!(reader.entries(shard(1), 1, 2, 0).unwrap()[0].data.starts_with(MARKER));
}

#[test]
fn no_nonce_repeats_after_recycling_cutting_or_copying() {
    let (disk, keys) = (MemDisk::new(), one_key(1));
    let mut seen = BTreeMap::new();
    let mut check = |disk: &MemDisk| {
        // An entry's first bytes are its key, salt and counter, and then ciphertext.
        for (_, payload) in stored_entries(disk) {
            let known = seen.entry(payload[..28].to_vec()).or_insert_with(|| payload[28..32].to_vec());
            assert_eq!(*known, payload[28..32]);
        }
    };
    for term in 1..20 {
        let copy = MemDisk::new();
        disk.list().unwrap().iter().for_each(|name| copy.set_contents(name, disk.contents(name).unwrap()));
        for (disk, term) in [(&copy, term + 100), (&disk, term)] {
            let (mut writer, reader, _) = open_with(disk, &keys);
            let last = reader.last(shard(1));
            write(&mut writer, vec![start(1, last.index, last.term)]).unwrap();
            writer.reclaim().unwrap();
            write(&mut writer, vec![entries(1, term, last.index + 1, last.index + 1, 4000)]).unwrap();
            // The next opening cuts this round, and writes over it.
            let torn = u64::from(writer.current.tail);
            write(&mut writer, vec![entries(1, term, last.index + 2, last.index + 2, 8)]).unwrap();
            check(disk);
            disk.rot(&format!("{:08}.log", writer.current.sequence), torn, 1);
        }
    }
    assert_eq!(seen.len(), 19 * 2 * 2);
}

#[test]
fn a_missing_or_wrong_key_is_no_damage_and_damage_is_no_wrong_key() {
    let (disk, keys) = (MemDisk::new(), one_key(1));
    write(&mut open_with(&disk, &keys).0, vec![marked(1)]).unwrap();
    let before = files(&disk);
    assert_eq!(Log::open(disk.clone(), options()).err(), Some(LogError::Key(KeyError::Missing(KeyId(1)))));
    assert_eq!(files(&disk), before);

    let other = one_key(2);
    let (mut writer, reader, recovered) = open_with(&disk, &other);
    assert_eq!(recovered.damaged, []);
    assert!(matches!(reader.entries(shard(1), 1, 2, 0), Err(LogError::Key(KeyError::Wrong(_)))));
    other.rotate();
    assert!(matches!(writer.reclaim(), Err(LogError::Key(KeyError::Wrong(_)))));
    drop(writer);

    let (_, reader, _) = open_with(&disk, &other);
    assert!(disk.rot("00000001.log", 4096 + 300, 1));
    assert!(matches!(reader.entries(shard(1), 1, 2, 0), Err(LogError::Damaged(_))));
}

#[test]
fn a_damaged_header_loses_no_entry() {
    let (disk, keys) = (MemDisk::new(), one_key(1));
    write(&mut open_with(&disk, &keys).0, vec![marked(1)]).unwrap();
    assert!(disk.rot("00000001.log", 32, 1));
    let (mut writer, reader, recovered) = open_with(&disk, &keys);
    assert_eq!(recovered.damaged, []);
    writer.reclaim().unwrap();
    check_only_key(&disk, &writer, KeyId(1));
    assert!(reader.entries(shard(1), 1, 2, 0).unwrap()[0].data.starts_with(MARKER));
}

#[test]
fn an_entry_opens_only_in_its_place() {
    let keys = one_key(1);
    let place = Context { shard: shard(3), term: 5, index: 9, kind: 1 };
    let mut payload = Vec::new();
    Sealer::new(keys.active().unwrap(), &*keys).seal(place, MARKER, &mut payload);
    assert_eq!(Opener::new(&*keys).open(place, &payload).unwrap(), MARKER);
    for moved in [
        Context { shard: shard(4), ..place },
        Context { term: 6, ..place },
        Context { index: 10, ..place },
        Context { kind: 0, ..place },
    ] {
        assert!(Opener::new(&*keys).open(moved, &payload).is_err());
    }
    assert!((0..payload.len()).all(|length| Opener::new(&*keys).open(place, &payload[..length]).is_err()));
}

#[test]
fn only_a_segment_with_a_key_has_the_second_format() {
    let (plain, sealed) = (MemDisk::new(), MemDisk::new());
    drop((open(&plain), open_with(&sealed, &one_key(1))));
    let version_and_key = |disk: &MemDisk| disk.contents("00000001.log").map(|bytes| (bytes[8], bytes[32]));
    assert_eq!([version_and_key(&plain), version_and_key(&sealed)], [Some((1, 0)), Some((2, 1))]);
}
