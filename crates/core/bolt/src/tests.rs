//! Files written and read back, whole and damaged.

use crate::page::{Entries, Kind, Meta};
use crate::schema::{Lease, Place, Version};
use crate::{Damage, Error, PAGE_BYTES, Reader, Sorter, Writer};
use etcd::mvccpb::KeyValue;
use proptest::prelude::*;
use prost::Message as _;
use std::io::Cursor;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

fn write(buckets: &[(&str, &Pairs)]) -> Vec<u8> {
    let mut writer = Writer::new(Cursor::new(Vec::new())).unwrap();
    for (name, pairs) in buckets {
        let mut bucket = writer.bucket(name);
        pairs.iter().for_each(|(key, value)| bucket.put(key, value).unwrap());
        bucket.end().unwrap();
    }
    let (out, bytes) = writer.finish().unwrap();
    assert_eq!((out.get_ref().len() as u64, bytes % PAGE_BYTES as u64), (bytes, 0));
    out.into_inner()
}

fn read(file: &[u8], bucket: &str) -> Result<Pairs, Error> {
    let mut found = Vec::new();
    Reader::open(Cursor::new(file))?.pairs::<Error>(bucket, |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(found)
}

fn numbered(count: u32, value: impl Fn(u32) -> usize) -> Pairs {
    (0..count).map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; value(n)])).collect()
}

/// Every branch page with how many entries it has.
fn branches(file: &[u8]) -> Vec<u16> {
    let header = |page: &[u8]| (u16::from_le_bytes([page[8], page[9]]), u16::from_le_bytes([page[10], page[11]]));
    let numbered = file.chunks(PAGE_BYTES).enumerate().filter(|(n, page)| page[..8] == (*n as u64).to_le_bytes());
    numbered.map(|(_, page)| header(page)).filter(|(kind, _)| *kind == 1).map(|(_, entries)| entries).collect()
}

#[test]
fn buckets_of_every_size_are_read_back() {
    // None, in the tree of buckets, one leaf, two levels, three levels.
    for count in [0, 1, 20, 100, 5_000, 60_000] {
        let pairs = numbered(count, |n| if n % 1_000 == 7 { 20_000 } else { 10 });
        let others = numbered(3, |_| 5);
        let file = write(&[("key", &pairs), ("meta", &others), ("auth", &Vec::new())]);
        assert!(read(&file, "key").unwrap() == pairs, "{count}");
        assert_eq!((read(&file, "meta").unwrap(), read(&file, "auth").unwrap()), (others, Vec::new()));
        assert_eq!(read(&file, "nothing").unwrap(), Vec::new());
        assert!(branches(&file).iter().all(|entries| *entries >= 2), "{count}: {:?}", branches(&file));
    }
}

#[test]
fn an_empty_file_byte_by_byte() {
    let file = write(&[("b", &vec![(b"k".to_vec(), b"v".to_vec())])]);
    assert_eq!(file.len(), 4 * PAGE_BYTES);
    let meta = "01000000000000000400000000000000\
                edda0ced020000000010000000000000\
                03000000000000000000000000000000\
                020000000000000004000000000000000100000000000000";
    assert_eq!(hex(&file[PAGE_BYTES..][..72]), meta);
    assert_eq!(hex(&file[2 * PAGE_BYTES..][..16]), "02000000000000001000000000000000");
    let root = "03000000000000000200010000000000\
                01000000100000000100000032000000\
                6200000000000000000000000000000000\
                00000000000000000200010000000000\
                000000001000000001000000010000006b76";
    assert_eq!(hex(&file[3 * PAGE_BYTES..][..83]), root);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn keys_have_to_ascend() {
    let mut writer = Writer::new(Cursor::new(Vec::new())).unwrap();
    let mut bucket = writer.bucket("key");
    bucket.put(b"b", b"").unwrap();
    assert!(bucket.put(b"b", b"").is_err());
    assert!(bucket.put(b"a", b"").is_err());
    bucket.put(b"c", b"").unwrap();
}

#[test]
fn the_later_of_both_beginnings_counts_and_one_is_enough() {
    let pairs = numbered(500, |_| 30);
    let whole = write(&[("key", &pairs)]);
    for page in 0..2 {
        let mut file = whole.clone();
        file[page * PAGE_BYTES + 40] ^= 1;
        assert!(read(&file, "key").unwrap() == pairs);
    }
    assert!(matches!(read(&whole[..100], "key"), Err(Error::Damaged { damage: Damage::Missing, .. })));
    assert!(matches!(read(b"REDIS0011", "key"), Err(Error::Foreign)));
}

/// A file of so many bytes that says it has no end. Page 3 is the root, each of `pages` is a branch with so many further pages and these below it.
fn crafted(bytes: usize, pages: &[(u64, usize, Vec<u64>)]) -> Vec<u8> {
    let mut file = vec![0; bytes];
    let meta = Meta { page_bytes: PAGE_BYTES as u32, root: 3, free: 2, pages: u64::MAX, transaction: 0 };
    file[16..][..64].copy_from_slice(&meta.encode());
    for (number, further, below) in pages {
        let mut entries = Entries::default();
        below.iter().for_each(|page| entries.push(*page, b"", b""));
        let page = entries.encode(*number, Kind::Branch, *further);
        file[*number as usize * PAGE_BYTES..][..page.len()].copy_from_slice(&page);
    }
    file
}

#[test]
fn a_tree_is_no_larger_than_its_file() {
    // Each of 20 levels names the next one a hundred times.
    let levels: Vec<_> = (3..23).map(|page| (page, 0, vec![page + 1; 100])).chain([(23, 0, Vec::new())]).collect();
    let file = crafted(24 * PAGE_BYTES, &levels);
    assert!(matches!(read(&file, "key"), Err(Error::Damaged { damage: Damage::Endless, .. })));
}

#[test]
fn pages_that_are_held_together_have_a_limit() {
    // Either could be read alone.
    let further = (130 << 20) / PAGE_BYTES;
    let file = crafted(140 << 20, &[(3, further, vec![4]), (4, further, Vec::new())]);
    assert!(matches!(read(&file, "key"), Err(Error::Damaged { page: 4, damage: Damage::Header })));
}

#[test]
fn entries_of_a_page_do_not_share_their_bytes() {
    let value = vec![7; 3_000];
    let mut file = write(&[("key", &vec![(b"a".to_vec(), value.clone()), (b"b".to_vec(), Vec::new())])]);
    // The first page behind the free ones is the leaf; the second of its entries gets the value of the first one, too.
    let second = 3 * PAGE_BYTES + 32;
    assert_eq!(hex(&file[second..][..16]), "00000000c90b00000100000000000000");
    file[second + 4..][..8].copy_from_slice(&[16, 0, 0, 0, 1, 0, 0, 0]);
    file[second + 12..][..4].copy_from_slice(&3_000u32.to_le_bytes());
    assert!(matches!(read(&file, "key"), Err(Error::Damaged { page: 3, damage: Damage::Entry })));
}

#[test]
fn what_etcd_keeps_has_its_form() {
    let place = Place { revision: 258, part: 1 };
    assert_eq!(hex(&place.encode(false)), "00000000000001025f0000000000000001");
    assert_eq!(hex(&place.encode(true)), "00000000000001025f000000000000000174");
    assert_eq!(Lease { id: 7, ttl: 60, remaining: 0 }.encode_to_vec(), b"\x08\x07\x10\x3c");
    let kv = KeyValue { key: "k".into(), value: "v".into(), version: 2, ..KeyValue::default() };
    assert_eq!(Version::decode(&place.encode(false), &kv.encode_to_vec()), Some(Version::Put(kv)));
    let deleted = Version::deleted("k".into());
    assert_eq!(Version::decode(&place.encode(true), &deleted), Some(Version::Deleted("k".into())));
    assert_eq!((Version::decode(b"short", &deleted), Version::decode(&place.encode(true), b"\xff")), (None, None));
}

proptest! {
    #[test]
    fn records_are_sorted_and_equals_keep_their_order(
        records in prop::collection::vec((0..50i64, 0..300usize), 0..400),
        memory in 100..30_000usize,
    ) {
        let mut sorter = Sorter::new(Cursor::new(Vec::new()), memory);
        let mut expected: Vec<(i64, Vec<u8>)> = Vec::new();
        for (n, (order, len)) in records.into_iter().enumerate() {
            let mut record = n.to_le_bytes().to_vec();
            record.resize(8 + len, n as u8);
            expected.push((order, record.clone()));
            sorter.push(order, record).unwrap();
        }
        expected.sort_by_key(|(order, _)| *order);
        let mut sorted = sorter.sort().unwrap();
        let mut found = Vec::new();
        while let Some(record) = sorted.pop().unwrap() {
            found.push(record);
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn damage_is_an_error_or_other_pairs_but_nothing_worse(at in 0..40_000usize, to in any::<u8>(), cut in 0..60_000usize) {
        let mut file = write(&[("key", &numbered(900, |n| n as usize % 50))]);
        let len = file.len();
        file[at % len] = to;
        let _ = read(&file, "key");
        let _ = read(&file[..cut % len], "key");
    }
}
