//! Resizing the caches of a store.

use super::*;
use crate::MemEngine;

const KEYS: usize = 5000;

fn key(number: usize) -> String {
    format!("key:{number:06}")
}

fn replica() -> (Store, Arc<Replica>) {
    let store = open(&(Arc::new(MemEngine::default()) as Arc<dyn Engine>));
    let replica = store.create_replica(ShardId(1), at(0)).unwrap();
    (store, replica)
}

#[test]
fn caches_follow_their_budget_and_stay_coherent() {
    let (store, replica) = replica();
    for (index, budget) in (1..).zip([10 << 30, 400_000, 0, 10 << 30, 100_000]) {
        store.set_cache_bytes(budget);
        assert!(store.cache_bytes_used() <= budget);
        let value = format!("value {index}");
        apply(&replica, index, (0..KEYS).map(|n| put(&key(n), &value)).collect());
        store.flush().unwrap();
        assert!((0..KEYS).all(|n| replica.read().get(key(n).as_bytes()).unwrap() == Some(b(&value))));
        assert_eq!(contents(&replica), (0..KEYS).map(|n| (b(&key(n)), b(&value))).collect());
        let used = store.cache_bytes_used();
        assert!(((budget / 2).min(KEYS as u64 * 150)..=budget).contains(&used), "{used} of {budget}");
    }
}

#[test]
fn the_largest_cached_value_follows_the_budget() {
    let (store, replica) = replica();
    apply(&replica, 1, vec![put("large", &"x".repeat(1 << 20))]);
    store.flush().unwrap();
    for (budget, is_cached) in [(32 << 20, false), (1 << 30, true)] {
        store.set_cache_bytes(budget);
        replica.read().get(b"large").unwrap().unwrap();
        assert_eq!(store.cache_bytes_used() > 1 << 20, is_cached);
    }
}

#[test]
fn a_cached_value_does_not_keep_its_log_entry_in_memory() {
    let (store, replica) = replica();
    let entry = Bytes::from(vec![7; 4 << 20]);
    apply(&replica, 1, vec![Op::Put(b("k"), entry.slice(..100_000))]);
    replica.read().get(b"k").unwrap().unwrap();
    store.flush().unwrap();
    assert!(store.cache_bytes_used() > 100_000 && entry.is_unique());
}

#[test]
fn a_prefetch_fills_nothing_and_counts_nothing() {
    let (store, replica) = replica();
    let long = "k".repeat(70_000);
    apply(&replica, 1, (0..100).map(|n| put(&key(n), "flushed")).collect());
    store.flush().unwrap();
    (0..50).for_each(|n| drop(replica.read().get(key(n).as_bytes()).unwrap()));
    let large = "x".repeat(1000);
    apply(&replica, 2, vec![put(&key(0), ""), put(&key(1), &large), Op::Delete(b(&key(2))), put(&long, "v")]);
    let before = (store.cache_bytes_used(), store.cache_lookups());
    let keys = Vec::from_iter((0..200).map(key).chain([long, String::new()]));
    replica.read().prefetch(&Vec::from_iter(keys.iter().map(String::as_bytes)));
    assert_eq!((store.cache_bytes_used(), store.cache_lookups()), before);
    store.flush().unwrap();
    assert!(store.cache_bytes_used() < before.0 + 70_000, "a prefetched entry does not count as read");
}

#[test]
fn abridged_reads_follow_flushes_at_every_budget() {
    let (store, replica) = replica();
    let other = store.create_replica(ShardId(2), at(0)).unwrap();
    let (mut rng, mut expected) = (stdx::Rng::new(1), vec![None; KEYS]);
    for (index, budget) in (1..).zip([1 << 30, 1 << 30, 1 << 30, 100_000, 100_000, 0, 1 << 30, 1 << 30]) {
        store.set_cache_bytes(budget);
        let mut ops = Vec::new();
        for n in (0..KEYS).step_by(index as usize % 2 + 1) {
            let choices = [Some(("tagged", "t")), Some(("other", "other")), Some(("", "")), None];
            let choice = choices[rng.next_u64() as usize % choices.len()];
            ops.push(choice.map_or_else(|| Op::Delete(b(&key(n))), |(value, _)| put(&key(n), value)));
            expected[n] = choice.map(|(_, abridged)| b(abridged));
        }
        ops.push(Op::DeleteRange(b(&key(index as usize * 100)), b(&key(index as usize * 100 + 50))));
        expected[index as usize * 100..][..50].fill(None);
        apply(&replica, index, ops);
        for _ in 0..2 {
            for (n, value) in expected.iter().enumerate() {
                assert_eq!(replica.read().get_abridged(key(n).as_bytes(), &b't').unwrap(), *value, "{n}");
                assert_eq!(other.read().get_abridged(key(n).as_bytes(), &b't').unwrap(), None);
            }
            store.flush().unwrap();
        }
        assert!(store.cache_bytes_used() <= budget);
    }
}

#[test]
fn tags_spare_most_reads_of_values_that_exceed_the_cache() {
    let (store, replica) = replica();
    store.set_cache_bytes(400_000);
    let read = |n| replica.read().get_abridged(key(n).as_bytes(), &b't').unwrap();
    assert_eq!(read(0), None);
    apply(&replica, 1, (0..KEYS).map(|n| put(&key(n), &"t".repeat(1000))).collect());
    store.flush().unwrap();
    assert!((0..KEYS).all(|n| read(n) == Some(b("t"))));
    assert!(store.cache_lookups().misses < KEYS as u64 / 20, "{:?}", store.cache_lookups());
    assert_eq!(replica.read().get_abridged(key(1).as_bytes(), &b'x').unwrap().unwrap().len(), 1000);
}

#[test]
fn flushed_values_take_spare_cache_space_only_where_clients_read() {
    const BUDGET: u64 = 400_000;
    let (store, replica) = replica();
    store.set_cache_bytes(BUDGET);
    let write = |index, keys: std::ops::Range<usize>| {
        apply(&replica, index, keys.map(|n| put(&key(n), &format!("value {index}"))).collect());
        store.flush().unwrap();
    };
    let is_cached = |n| replica.read().possible_miss(key(n).as_bytes(), None).is_none();
    write(1, 0..100);
    assert!(!(0..100).any(is_cached));
    replica.note_client_read();
    write(2, 0..100);
    write(3, 100..KEYS);
    assert!((0..100).all(is_cached) && !(100..KEYS).all(is_cached), "unread values evict nothing");
    write(4, 0..1);
    assert_eq!(replica.read().get(key(0).as_bytes()).unwrap(), Some(b("value 4")));
}
