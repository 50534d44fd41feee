use super::*;
use crate::event::tests::write;
use crate::{Record, RecordLine, Verifier, Violation};
use std::collections::BTreeMap;

type Memory = BTreeMap<Vec<u8>, Bytes>;

impl Store for Memory {
    type Error = DecodeError;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, DecodeError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), DecodeError> {
        let _ = self.range(start.to_vec()..end.to_vec()).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        match value {
            Some(value) => self.insert(key.to_vec(), value),
            None => self.remove(key),
        };
    }
}

/// A log with one block for each time.
fn log_at(times: impl IntoIterator<Item = u64>) -> Memory {
    let mut store = Memory::new();
    times.into_iter().for_each(|ms| append_event(&mut store, &write(b"k", ms).encode(), WallMs(ms)).unwrap());
    store
}

fn batch(writer: u64, number: u64, count: usize) -> Message {
    let mut events = Vec::new();
    (0..count).for_each(|_| events.put_bytes(&write(&[b'k'; 200], 1).encode()));
    Message::decode(Message::Append(Batch { writer, number, events: events.into() }).encode()).unwrap()
}

fn page(store: &mut Memory, cursor: Cursor, seed: u8) -> Page {
    let message = Message::Read { cursor: Some(cursor), sign: Some((Seed([seed; 32]), "c".into())) };
    Page::decode(handle(store, &Message::decode(message.encode()).unwrap(), WallMs(5000)).unwrap()).unwrap()
}

fn after(seq: u64) -> Cursor {
    Cursor::After { seq, since: WallMs(0) }
}

fn records(page: &Page) -> Vec<Record> {
    page.blocks.iter().flat_map(|block| block.records().unwrap()).collect()
}

fn seqs(page: &Page) -> Vec<u64> {
    records(page).iter().map(|record| record.position.seq).collect()
}

fn export(store: &mut Memory, seed: u8) -> Vec<String> {
    let page = page(store, after(0), seed);
    let lines = records(&page).into_iter().map(|record| RecordLine::from(&record).to_json());
    [page.signed.clone().unwrap().0.to_json()].into_iter().chain(lines).collect()
}

fn verify(lines: &[String], kept: &[&str]) -> Result<u64, Violation> {
    let key = page(&mut Memory::new(), after(0), 1).signed.unwrap().1;
    let mut verifier = Verifier::new(key, &crate::parse_checkpoints(kept.join("\n").as_bytes()).unwrap())?;
    lines.iter().try_for_each(|line| verifier.line(line.as_bytes()))?;
    verifier.finish().map(|report| report.records)
}

#[test]
fn resent_and_delayed_batches_are_appended_once() {
    let mut store = Memory::new();
    for (writer, number) in [(7, 1), (7, 1), (8, 1), (7, 2), (7, 1), (8, 1)] {
        handle(&mut store, &batch(writer, number, 2), WallMs(1)).unwrap();
    }
    assert_eq!(page(&mut store, after(0), 1).head_seq, 6);
}

#[test]
fn only_the_idlest_writer_is_forgotten() {
    let mut store = Memory::new();
    for writer in 0..WRITERS_MAX as u64 {
        store.insert(numbered(WRITER, writer).to_vec(), [&[1][..], &(writer ^ 5).to_le_bytes()].concat().into());
    }
    handle(&mut store, &batch(u64::MAX, 1, 1), WallMs(1)).unwrap();
    assert_eq!(store.keys().filter(|key| key[0] == WRITER).count(), WRITERS_MAX);
    assert!(!store.contains_key(&numbered(WRITER, 5)[..]));
}

#[test]
fn pages_are_bounded_and_cover_the_log_in_both_directions() {
    let mut store = Memory::new();
    handle(&mut store, &batch(1, 1, 3000), WallMs(1)).unwrap();
    let (mut forward, mut backward) = (Vec::new(), Vec::new());
    while forward.len() < 3000 {
        let page = page(&mut store, after(forward.len() as u64), 1);
        assert!(page.encode().len() < PAGE_BYTES as usize + 2 * BLOCK_BYTES);
        forward.extend(records(&page));
    }
    while backward.len() < 3000 {
        let page = page(&mut store, Cursor::Before(3001 - backward.len() as u64), 1);
        backward.extend(page.blocks.iter().flat_map(|block| block.records().unwrap().into_iter().rev()));
    }
    backward.reverse();
    assert_eq!(forward, backward);
    assert_eq!(forward[2999].position, page(&mut store, after(0), 1).signed.unwrap().0.head());
}

#[test]
fn a_search_by_time_misses_nothing_when_clocks_differ() {
    let times = [10, 20, 50, 30, 40, 60];
    let mut store = log_at(times);
    for since in 1..70 {
        let first = times.iter().position(|ms| *ms >= since).map(|at| at as u64 + 1);
        let page = page(&mut store, Cursor::After { seq: 0, since: WallMs(since) }, 1);
        assert_eq!(seqs(&page).first().copied(), first, "{since}");
    }
}

#[test]
fn retention_removes_a_prefix_and_the_rest_verifies() {
    let mut store = log_at([1000, 2000, 3000, 4000]);
    let before = export(&mut store, 1);
    trim(&mut store, Retention { max_age_ms: 2500, max_bytes: u64::MAX }, WallMs(4000)).unwrap();
    assert_eq!(seqs(&page(&mut store, after(0), 1)), [2, 3, 4]);
    let max_bytes = page(&mut store, after(0), 1).bytes - 1;
    trim(&mut store, Retention { max_age_ms: u64::MAX, max_bytes }, WallMs(4000)).unwrap();
    assert_eq!(seqs(&page(&mut store, Cursor::Before(u64::MAX), 1)), [4, 3]);
    assert_eq!(verify(&export(&mut store, 1), &[&before[0]]), Ok(2));
    trim(&mut store, Retention { max_age_ms: 0, max_bytes: 0 }, WallMs(4000)).unwrap();
    assert_eq!(store.keys().map(|key| key[0]).collect::<Vec<_>>(), [HEAD, SIGNER]);
    assert_eq!(verify(&export(&mut store, 1), &[]), Ok(0));
}

#[test]
fn the_first_key_stays() {
    let mut store = Memory::new();
    assert_eq!(page(&mut store, after(0), 1).signed, page(&mut store, after(0), 2).signed);
}

#[test]
fn every_removed_or_swapped_line_and_every_changed_character_is_detected() {
    let lines = export(&mut log_at([1, 2, 3]), 1);
    assert_eq!(verify(&lines, &[]), Ok(3));
    for at in 0..lines.len() {
        let mut removed = lines.clone();
        removed.remove(at);
        assert!(verify(&removed, &[]).is_err(), "line {at} removed");
        let mut swapped = lines.clone();
        swapped.swap(at, (at + 1) % lines.len());
        assert!(verify(&swapped, &[]).is_err(), "line {at} swapped");
        for column in 0..lines[at].len() {
            let mut changed = lines.clone();
            changed[at].replace_range(column..=column, if &lines[at][column..=column] == "1" { "2" } else { "1" });
            assert!(verify(&changed, &[]).is_err(), "{}", changed[at]);
        }
    }
}

#[test]
fn kept_checkpoints_expose_a_log_that_the_key_holder_rewrote() {
    let honest = export(&mut log_at([1, 2, 3]), 1);
    let kept = [honest[0].as_str()];
    assert_eq!(verify(&export(&mut log_at([1, 2, 3, 4]), 1), &kept), Ok(4));
    assert_eq!(verify(&export(&mut log_at([1, 9, 3, 4]), 1), &kept), Err(Violation::Rewritten(3)));
    assert_eq!(verify(&export(&mut log_at([1, 2]), 1), &kept), Err(Violation::CutEnd { last: 2, signed: 3 }));
    let mut trimmed = log_at([1, 9, 3, 4, 5000]);
    trim(&mut trimmed, Retention { max_age_ms: 10, max_bytes: u64::MAX }, WallMs(5000)).unwrap();
    assert_eq!(verify(&export(&mut trimmed, 1), &kept), Err(Violation::Unanchored { first: 5 }));
    assert!(matches!(verify(&export(&mut log_at([1]), 2), &[]), Err(Violation::Signature(_))));
}

#[test]
fn consecutive_exports_verify_together() {
    let (first, all) = (export(&mut log_at([1, 2]), 1), export(&mut log_at([1, 2, 3, 4]), 1));
    assert_eq!(verify(&[&first[..], &all[..1], &all[3..]].concat(), &[]), Ok(4));
    assert_eq!(verify(&[&first[..], &all[3..]].concat(), &[]), Err(Violation::Unsigned(3)));
    assert_eq!(verify(&[&all[..1], &all[3..]].concat(), &[]), Err(Violation::CutStart { expected: 1, found: 3 }));
}
