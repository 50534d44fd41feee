//! Readers, one that applies, one that flushes and one that takes snapshots, all at once.

use super::*;
use crate::{MemEngine, TableEngine, TableOptions};
use std::sync::atomic::{AtomicBool, Ordering};

const KEYS: u64 = 50;
const ROUNDS: u64 = 400;

/// Every round sets all keys to its number, so any reader must find them equal, and equal to the applied index.
fn race(engine: Arc<dyn Engine>) {
    let store = open(&engine);
    let replica = store.create_replica(ShardId(1), at(0)).unwrap();
    let round = |n: u64| (0..KEYS).map(|k| put(&format!("key{k:04}"), &n.to_string())).collect::<Vec<_>>();
    apply(&replica, 1, round(1));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for reader in 0..2u64 {
            let (replica, done) = (&replica, &done);
            scope.spawn(move || {
                let mut k = reader;
                while !done.load(Ordering::Relaxed) {
                    k = (k + 7) % KEYS;
                    let guard = replica.read();
                    let expected = b(&guard.applied().index.to_string());
                    assert_eq!(guard.get(format!("key{k:04}").as_bytes()).unwrap(), Some(expected.clone()));
                    let all = scanned(&guard, b"key0010", b"key0020");
                    assert!(all.len() == 10 && all.iter().all(|(_, v)| *v == expected));
                }
            });
        }
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                store.flush().unwrap();
            }
        });
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let snapshot = replica.snapshot().unwrap();
                let expected = b(&snapshot.applied().index.to_string());
                let all = drained(&snapshot, 200);
                assert!(all.len() as u64 == KEYS && all.values().all(|v| *v == expected));
            }
        });
        for n in 2..ROUNDS {
            apply(&replica, n, round(n));
        }
        done.store(true, Ordering::Relaxed);
    });
    store.flush().unwrap();
    assert_eq!(replica.flushed().index, ROUNDS - 1);
    assert_eq!(store.memory().active + store.memory().frozen, 0);
}

#[test]
fn in_memory() {
    race(Arc::new(MemEngine::new()));
}

#[test]
fn on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let options = TableOptions { reserve_bytes: 0, ..TableOptions::default() };
    race(Arc::new(TableEngine::open(dir.path(), &options, Arc::new(encryption::NoKeys)).unwrap()));
}

#[test]
fn a_flush_does_not_wait_for_the_end_of_a_long_scan() {
    let store = open(&(Arc::new(MemEngine::new()) as Arc<dyn Engine>));
    let replica = store.create_replica(ShardId(1), at(0)).unwrap();
    apply(&replica, 1, (0..KEYS).map(|k| put(&format!("key{k:04}"), "v")).collect());
    let (mut all, view) = (scanned(&replica.read(), b"key", b"kez"), replica.long_read_view());
    let (mut seen, mut flushed_meanwhile) = (Vec::new(), false);
    std::thread::scope(|scope| {
        let mut flush = None;
        view.scan(b"key", b"kez", &mut |key, value| {
            seen.push((Bytes::copy_from_slice(key), value.clone()));
            let flush = flush.get_or_insert_with(|| scope.spawn(|| store.flush().unwrap()));
            // Until it is over, or waits for the lock that this piece holds.
            while !flush.is_finished() && replica.state.try_read().is_some() {
                std::thread::yield_now();
            }
            flushed_meanwhile = replica.state.read_recursive().frozen.len() + usize::from(flush.is_finished()) > 0;
            ControlFlow::Continue(())
        })
        .unwrap();
    });
    assert!(flushed_meanwhile);
    assert_eq!(seen, all);
    all.reverse();
    assert_eq!(scanned_reverse(&view, b"key", b"kez"), all);
}
