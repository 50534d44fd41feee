use super::{Damage, FileError, Found, Position, Reader};
use crate::item::{Content, Item, WHOLE_BYTES_MAX, elements};
use crate::report::Reason;
use bytes::Bytes;
use proptest::prelude::*;
use state::rdb::{Value, crc64, decode};

/// A file of these records, with its checksum.
fn file(version: &str, records: &[&[u8]]) -> Vec<u8> {
    let mut out = [b"REDIS", version.as_bytes()].concat();
    records.iter().for_each(|record| out.extend_from_slice(record));
    out.push(0xff);
    let checksum = crc64(0, &out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

fn read(bytes: &[u8]) -> Result<Vec<Found>, FileError> {
    let mut found = Vec::new();
    let mut reader = Reader::open(bytes)?;
    while reader.record::<FileError>(&mut |f| {
        found.push(f);
        Ok(())
    })? {}
    Ok(found)
}

fn b(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Database, key, value and expiry of an item that is whole.
fn whole(found: &Found) -> (u32, Bytes, Value, Option<u64>) {
    match found {
        Found::Item(Item { db, key, content: Content::Whole(payload, expire_ms) }) => {
            (*db, key.clone(), decode(payload).expect("a sound payload"), *expire_ms)
        }
        other => panic!("not whole: {other:?}"),
    }
}

#[test]
fn keys_come_with_their_database_and_expiry() {
    let bytes = file(
        "0011",
        &[
            b"\xfa\x09redis-ver\x057.2.4",
            b"\xf5\x10#!lua name=lib\n0",
            b"\xfe\x00\xfb\x02\x01",
            b"\x00\x01a\x02hi",
            // In seconds, and used a while ago; a number as a key and as a value.
            b"\xfd\x01\x00\x00\x00\xf8\x05\x00\xc0\x07\xc1\x00\x80",
            b"\xfe\x03",
            // In milliseconds, and used often.
            b"\xfc\x02\x00\x00\x00\x00\x00\x00\x00\xf9\x07\x01\x01l\x02\x01x\x01y",
        ],
    );
    let found = read(&bytes).unwrap();
    assert_eq!(found[0], Found::Functions(b("#!lua name=lib\n0")));
    assert_eq!(whole(&found[1]), (0, b("a"), Value::String(b("hi")), None));
    assert_eq!(whole(&found[2]), (0, b("7"), Value::String(b("-32768")), Some(1000)));
    assert_eq!(whole(&found[3]), (3, b("l"), Value::List(vec![b("x"), b("y")]), Some(2)));
    assert_eq!(found.len(), 4);
}

#[test]
fn old_encodings_are_passed_on() {
    let zipmap = b"\x01\x01f\x02\x01vw\x00\xff";
    let ziplist = b"\x0f\0\0\0\x0a\0\0\0\x02\0\x00\x01m\x03\xf4\xff";
    let ziplist = [&(ziplist.len() as u8).to_le_bytes()[..], &ziplist[1..]].concat();
    let record = |kind: u8, packed: &[u8]| [&[kind, 1, b'k', packed.len() as u8][..], packed].concat();
    let bytes = file("0003", &[&record(9, zipmap), &record(10, &ziplist), b"\x03\x01k\x01\x01m\x032.5"]);
    let values: Vec<_> = read(&bytes).unwrap().iter().map(|found| whole(found).2).collect();
    let expected = [
        Value::Hash(vec![(b("f"), b("vw"))]),
        Value::List(vec![b("m"), b("3")]),
        Value::SortedSet(vec![(2.5, b("m"))]),
    ];
    assert_eq!(values, expected);
}

#[test]
fn a_large_value_comes_in_parts() {
    let member = [&[0x41, 0][..], &[b'x'; 256]].concat();
    let count = 3 * WHOLE_BYTES_MAX / 256;
    let mut record = vec![1, 1, b'l', 0x80];
    record.extend_from_slice(&(count as u32).to_be_bytes());
    (0..count).for_each(|_| record.extend_from_slice(&member));
    let found = read(&file("0010", &[b"\xfc\x09\0\0\0\0\0\0\0", &record])).unwrap();
    let mut seen = 0;
    for part in &found[..found.len() - 1] {
        let Found::Item(Item { content: Content::Part(value, before), .. }) = part else { panic!("{part:?}") };
        assert_eq!(*before, seen, "parts say what is before them");
        seen += elements(value);
    }
    assert_eq!(seen, count as u64);
    assert!(found.len() > 5, "{} parts", found.len());
    assert!(matches!(&found[found.len() - 1], Found::Item(Item { content: Content::End(Some(9), _), .. })));
}

#[test]
fn what_cannot_be_moved_is_passed_over_and_named() {
    let module = |name: &[u8; 9]| {
        let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let id = name.iter().fold(0u64, |n, c| n << 6 | letters.iter().position(|l| l == c).unwrap() as u64) << 10;
        [&[0x81][..], &id.to_be_bytes()].concat()
    };
    // A number, a double, a string, the end.
    let body = b"\x02\x05\x04\0\0\0\0\0\0\0\0\x05\x02hi\x00";
    let value = [&b"\x07\x01m"[..], &module(b"ReJSON-RL"), body].concat();
    let note = [&b"\xf7"[..], &module(b"graphdata"), b"\x02\x01\x00"].concat();
    let found = read(&file("0011", &[&note, &value, b"\x00\x01a\x01b"])).unwrap();
    assert_eq!(found[0], Found::Refused(0, Bytes::new(), Reason::ModuleNote("graphdata".to_owned())));
    assert_eq!(found[1], Found::Refused(0, b("m"), Reason::Module("ReJSON-RL".to_owned())));
    assert_eq!(whole(&found[2]).1, b("a"));
}

#[test]
fn an_element_that_is_too_long_is_not_kept() {
    // 65 MiB in a list, behind a short element; three bytes promise them.
    let len = 65u64 << 20;
    let mut record = b"\x01\x01l\x02\x01x\xc3\x03\x80".to_vec();
    record.extend_from_slice(&(len as u32).to_be_bytes());
    record.extend_from_slice(b"\x00y\x20");
    let found = read(&file("0011", &[&record, b"\x00\x01a\x01b"])).unwrap();
    assert_eq!(found[0], Found::Refused(0, b("l"), Reason::StringTooLong(len)));
    assert_eq!(found.len(), 2);
}

#[test]
fn a_name_longer_than_any_value_is_not_taken_for_the_empty_key() {
    let len = 65u32 << 20;
    let record = [&b"\x00\xc3\x03\x80"[..], &len.to_be_bytes(), b"\x00y\x20\x01v"].concat();
    let refused = Found::Refused(0, Bytes::new(), Reason::KeyTooLong(u64::from(len)));
    assert_eq!(read(&file("0011", &[&record])).unwrap(), [refused]);
}

#[test]
fn damage_is_found_and_placed() {
    let good = file("0011", &[b"\xfe\x00", b"\x00\x01a\x02hi", b"\x01\x01l\x02\x01x\x01y"]);
    for cut in 9..good.len() {
        match read(&good[..cut]) {
            Err(FileError::Damaged { offset, damage: Damage::Truncated }) => assert_eq!(offset, cut as u64),
            other => panic!("cut at {cut}: {other:?}"),
        }
    }
    let mut changed = good.clone();
    changed[15] ^= 1;
    let at = good.len() as u64;
    assert!(matches!(read(&changed), Err(FileError::Damaged { offset, damage: Damage::Checksum }) if offset == at));

    assert!(matches!(read(b"{\"no\": \"rdb\"}"), Err(FileError::Foreign)));
    assert!(matches!(read(b"RED"), Err(FileError::Foreign)));
    let unknown = file("0011", &[b"\x1f\x01a\x01"]);
    assert!(matches!(read(&unknown), Err(FileError::Damaged { damage: Damage::Type(31), .. })));
}

#[test]
fn reading_goes_on_at_a_position() {
    let bytes = file("0011", &[b"\xfe\x05", b"\x00\x01a\x01b", b"\x00\x01c\x01d"]);
    let mut reader = Reader::open(&bytes[..]).unwrap();
    let ignore = &mut |_| Ok::<_, FileError>(());
    assert!(reader.record(ignore).unwrap() && reader.record(ignore).unwrap());
    let position: Position = reader.position();
    let mut rest = Reader::open(&bytes[..]).unwrap().resume(&bytes[position.offset as usize..], position);
    let mut keys = Vec::new();
    while rest
        .record::<FileError>(&mut |found| {
            keys.push(whole(&found));
            Ok(())
        })
        .unwrap()
    {}
    assert_eq!(keys, [(5, b("c"), Value::String(b("d")), None)]);
}

proptest! {
    /// Whatever a file holds, reading it ends with its end or an error.
    #[test]
    fn no_bytes_do_harm(body in prop::collection::vec(any::<u8>(), 0..400)) {
        for magic in [b"REDIS0011", b"REDIS0014", b"VALKEY080"] { let _ = read(&[magic, &body[..]].concat()); }
    }
}
