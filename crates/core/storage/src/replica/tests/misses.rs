//! Reads of data that is not in memory. A `MemDisk` has no page cache, so whatever the engine has not cached is a miss.

use super::*;
use crate::{MemDisk, TableEngine, TableOptions, counting_waits, without_waiting};
use encryption::MemKeys;

const KEYS: usize = 3_000;

fn key(number: usize) -> String {
    format!("key:{number:06}")
}

/// Every hundredth value is too large for a block.
fn value(number: usize) -> String {
    number.to_string().repeat(if number.is_multiple_of(100) { 20_000 } else { 20 })
}

fn cold_replica() -> (Store, Arc<Replica>) {
    let (options, keys) = (TableOptions::default(), Arc::new(MemKeys::new(1)));
    let (engine, _) = TableEngine::open_stepped(MemDisk::new(), "engine".as_ref(), options, keys).unwrap();
    let store = open(&(Arc::new(engine) as Arc<dyn Engine>));
    let replica = store.create_replica(ShardId(1), at(0)).unwrap();
    apply(&replica, 1, (0..KEYS).map(|n| put(&key(n), &value(n))).collect());
    store.flush().unwrap();
    (store, replica)
}

#[test]
fn one_fetch_makes_a_lookup_succeed() {
    let (_store, replica) = cold_replica();
    for number in [1_234, 2_500] {
        let get = || without_waiting(|| replica.read().get(key(number).as_bytes()));
        replica.fetch(&get().unwrap_err(), 0);
        assert_eq!(get(), Ok(Ok(Some(b(&value(number))))));
    }
}

#[test]
fn one_fetch_makes_a_short_scan_succeed() {
    let (_store, replica) = cold_replica();
    for (is_reverse, from) in [(false, 1_210), (true, 2_210)] {
        let (scan, start, end) = (if is_reverse { scanned_reverse } else { scanned }, key(from), key(from + 50));
        let count = || {
            let mut visit = |_: &[u8], _: &Bytes| ControlFlow::Continue(());
            let (view, start, end) = (replica.read(), start.as_bytes(), end.as_bytes());
            let walk = || {
                if is_reverse { view.scan_reverse(start, end, &mut visit) } else { view.scan(start, end, &mut visit) }
            };
            without_waiting(walk).map(|_| scan(&view, start, end).len())
        };
        replica.fetch(&count().unwrap_err(), 8 << 10);
        assert_eq!(count(), Ok(50));
    }
}

#[test]
fn a_fetch_never_caches_a_value_that_was_replaced_meanwhile() {
    for flushes in [false, true] {
        let (store, replica) = cold_replica();
        let stored_key = [&replica.prefix(&replica.state.read())[..], key(7).as_bytes()].concat();
        replica.fetch_with(|engine| {
            let old = engine.get(&stored_key).unwrap().unwrap();
            apply(&replica, 2, vec![put(&key(7), "new")]);
            if flushes {
                store.flush().unwrap();
            }
            Some((&stored_key, old))
        });
        assert_eq!(store.cache_bytes_used(), 0);
        store.flush().unwrap();
        assert_eq!(replica.read().get(key(7).as_bytes()).unwrap(), Some(b("new")));
    }
}

#[test]
fn a_scan_that_waits_in_pieces_visits_every_pair_once() {
    for is_reverse in [false, true] {
        let (_store, replica) = cold_replica();
        apply(&replica, 2, (0..KEYS).step_by(7).map(|n| Op::Delete(b(&key(n)))).collect());
        apply(&replica, 3, (0..KEYS).step_by(11).map(|n| put(&format!("{}+", key(n)), "between")).collect());
        let scan =
            |view: &dyn View| if is_reverse { scanned_reverse(view, b"", b"z") } else { scanned(view, b"", b"z") };
        let (found, has_waited) = counting_waits(|| scan(&replica.long_read_view()));
        assert!(has_waited && found == scan(&replica.read()));
    }
}

#[test]
fn a_range_deletion_that_misses_changes_nothing() {
    let (_store, replica) = cold_replica();
    let batch = Batch { ops: vec![put("other", "1"), Op::DeleteRange(b(&key(10)), b(&key(2_000)))] };
    assert!(without_waiting(|| replica.apply(std::slice::from_ref(&batch), at(2))).is_err());
    assert_eq!((replica.applied(), contents(&replica).len()), (at(1), KEYS));
}
