//! What compaction writes, what it leaves alone, and the space that it frees.

use super::*;

/// A tree whose last level holds keys `0..count`, with values of 200 bytes.
fn settled(count: u64, options: TableOptions) -> Fixture {
    let mut fixture = Fixture::new(options);
    (0..4).for_each(|round| fixture.put((round..count).step_by(4), 200));
    fixture.settle(Pace::Calm);
    assert!(fixture.tree.current().ingested.is_empty());
    fixture
}

fn written_by(fixture: &mut Fixture, work: impl FnOnce(&mut Fixture)) -> u64 {
    let before = fixture.disk.stats().written_bytes;
    work(fixture);
    fixture.disk.stats().written_bytes - before
}

/// The proportions of a million keys of the benchmark: 24 flushes of nearly a table each.
#[test]
fn random_keys_are_written_less_than_four_times() {
    let (mut fixture, keys) = (Fixture::new(TableOptions { table_bytes: 64 << 10, ..options() }), 6000);
    let written = written_by(&mut fixture, |fixture| {
        for first in (0..keys).step_by(250) {
            fixture.put((first..first + 250).map(|n| n * 7919 % keys), 200);
            fixture.settle(Pace::Busy);
            assert!(fixture.tree.current().ingested.len() < 8);
        }
    });
    fixture.check();
    assert!(written < 4 * keys * 209, "{written}");
    assert!(fixture.disk.used_bytes() < keys * 209 * 11 / 10, "replaced tables are deleted");
}

/// Every flush has records at both ends of the key space, so its key range alone says nothing.
#[test]
fn tables_that_no_change_touches_are_not_rewritten() {
    let mut fixture = settled(2200, options());
    (0..8).for_each(|_| fixture.put([0, 1000, 2199], 200));
    let written = written_by(&mut fixture, |fixture| fixture.settle(Pace::Busy));
    assert_eq!(fixture.tree.current().runs().count(), 1, "everything has reached the last level");
    assert!(written < fixture.disk.used_bytes() / 6, "{written}");
    fixture.check();
}

#[test]
fn debt_grows_with_ingestions_and_compaction_pays_it() {
    let debt = |fixture: &Fixture| {
        let (tree, version) = (&fixture.tree, fixture.tree.current());
        Policy { version: &version, options: &tree.options, pace: Pace::Busy, active_key: KeyId::PLAINTEXT }
            .debt_bytes()
    };
    let mut fixture = settled(2200, options());
    assert_eq!(debt(&fixture), 0);
    (0..8).for_each(|_| fixture.put([0, 1000, 2199], 200));
    assert!(debt(&fixture) > 8 * 3 * 200);
    fixture.settle(Pace::Busy);
    assert_eq!(debt(&fixture), 0);
}

#[test]
fn a_copy_moves_down_without_being_rewritten() {
    let mut fixture = settled(100, options());
    for part in 0..40u64 {
        let record = |n: u64| ([&key(50)[..], &key(part * 100 + n)].concat(), Some(noise(&mut fixture.rng, 200)));
        let changes = (0..100).map(record).collect();
        fixture.write(Purpose::Copy, &changes);
    }
    assert_eq!(fixture.tree.current().ingested.len(), 1, "the parts are one run");
    let written = written_by(&mut fixture, |fixture| fixture.settle(Pace::Busy));
    assert!(fixture.tree.current().ingested.is_empty() && written < fixture.disk.used_bytes() / 8, "{written}");
    fixture.check();
}

#[test]
fn large_groups_get_tables_of_their_own() {
    // Groups of a hundred keys.
    let fixture = settled(1000, TableOptions { group_bytes: 7, ..options() });
    for table in fixture.tree.current().tables() {
        assert_eq!(table.first_key[..7], table.last_key()[..7]);
    }
}

#[test]
fn keys_that_were_never_flushed_leave_no_tombstones() {
    let mut fixture = settled(2000, options());
    fixture.write(Purpose::State, &(0..2000).map(|n| ([key(n), vec![0]].concat(), None)).collect());
    let tombstones: u64 = fixture.tree.current().tables().map(|table| table.summary().tombstones).sum();
    assert!(tombstones < 60, "{tombstones}: only false positives of the filters");
}

#[test]
fn ascending_keys_leave_few_tables() {
    let mut fixture = Fixture::new(TableOptions { table_bytes: 1 << 20, ..options() });
    for number in 0..300 {
        fixture.put([number], 10);
        fixture.settle(Pace::Busy);
        assert!(fixture.table_names().len() <= 33);
    }
    assert_eq!(fixture.tree.current().levels.iter().flatten().count(), 1);
    fixture.check();
}

#[test]
fn a_few_large_values_among_small_ones_free_their_space() {
    for is_overwritten in [false, true] {
        let mut fixture = Fixture::new(TableOptions { table_bytes: 256 << 10, ..options() });
        let bytes = |fixture: &Fixture| fixture.tree.current().tables().map(|table| table.bytes()).sum::<u64>();
        let large = || (0..10_000).step_by(100);
        fixture.put(0..10_000, 60);
        let live = bytes(&fixture);
        fixture.put(large(), 100_000);
        fixture.settle(Pace::Calm);
        if is_overwritten {
            fixture.put(large(), 60)
        } else {
            fixture.remove(large())
        }
        fixture.settle(Pace::Calm);
        assert!(bytes(&fixture) <= live * 13 / 10, "{} bytes for {live}", bytes(&fixture));
        fixture.check();
    }
}

#[test]
fn removed_keys_free_their_space_when_nobody_writes() {
    let mut fixture = settled(5000, options());
    fixture.remove(0..5000);
    fixture.settle(Pace::Calm);
    assert_eq!(fixture.table_names(), [""; 0]);
}

#[test]
fn a_snapshot_keeps_its_tables_until_it_is_dropped() {
    let mut fixture = settled(1000, options());
    let (snapshot, contents) = (fixture.tree.current(), fixture.expected.clone());
    fixture.remove(0..1000);
    fixture.settle(Pace::Calm);
    assert!(read_all(snapshot.as_ref()).unwrap() == contents);
    drop(snapshot);
    fixture.settle(Pace::Calm);
    assert_eq!(fixture.table_names(), [""; 0]);
}

#[test]
fn a_disk_that_was_filled_by_overwriting_is_compacted_in_little_space() {
    let mut fixture = Fixture::new(TableOptions { reserve_bytes: 128 << 10, low_space_bytes: 256 << 10, ..options() });
    (0..3).for_each(|_| fixture.put(0..4000, 200));
    let full = fixture.disk.used_bytes();
    fixture.disk.set_capacity(Some(full + (100 << 10)));
    assert!(matches!(fixture.tree.check_free_space(Purpose::State), Err(EngineError::Full(_))));
    fixture.settle(Pace::Busy);
    assert!(fixture.disk.used_bytes() < full * 2 / 5 && fixture.disk.stats().full == 0);
    fixture.put(0..10, 200);
    fixture.check();
}

#[test]
fn a_full_disk_gets_back_the_space_of_one_large_value_among_many_runs() {
    let mut fixture = Fixture::new(TableOptions { reserve_bytes: 32 << 10, low_space_bytes: 512 << 10, ..options() });
    (0..7).for_each(|round| fixture.put((round..4000).step_by(7), 200));
    fixture.put([5000], 50_000);
    let full = fixture.disk.used_bytes();
    fixture.disk.set_capacity(Some(full + (110 << 10)));
    fixture.remove([5000]);
    fixture.settle(Pace::Busy);
    assert!(fixture.disk.used_bytes() < full - 30_000 && fixture.disk.stats().full == 0);
    fixture.check();
}

#[test]
fn a_compaction_that_does_not_fit_is_undone_and_waits_for_space() {
    let mut fixture = Fixture::new(TableOptions { reserve_bytes: 32 << 10, low_space_bytes: 256 << 10, ..options() });
    (0..8).for_each(|round| fixture.put((round..1000).step_by(8), 200));
    let used = fixture.disk.used_bytes();
    fixture.disk.set_capacity(Some(used + (40 << 10)));
    let last = (0..4).map(|_| fixture.compaction.round(Pace::Busy)).last().unwrap();
    assert!(matches!(last, Err(EngineError::Full(_))), "{last:?}");
    assert_eq!((fixture.disk.used_bytes(), fixture.disk.stats().full), (used, 0), "the disk was never filled");
    assert_eq!(written_by(&mut fixture, |fixture| drop(fixture.compaction.round(Pace::Calm))), 0);

    // With most keys removed the output is small, and fits.
    fixture.remove(20..1000);
    fixture.settle(Pace::Busy);
    assert!(fixture.disk.used_bytes() < used / 10);
    fixture.check();
}

#[test]
fn a_first_level_that_does_not_fit_at_once_is_compacted_in_parts() {
    let mut fixture = Fixture::new(TableOptions { reserve_bytes: 32 << 10, ..options() });
    fixture.put(0..4000, 200);
    fixture.settle(Pace::Calm);
    (0..8).for_each(|round| fixture.put((round..4000).step_by(40), 200));
    fixture.disk.set_capacity(Some(fixture.disk.used_bytes() + (170 << 10)));
    fixture.settle(Pace::Busy);
    assert!(fixture.tree.current().ingested.len() < 8 && fixture.disk.stats().full == 0);
    fixture.check();
}

#[test]
fn a_snapshot_does_not_let_compaction_use_up_the_disk() {
    let mut fixture = Fixture::new(TableOptions { reserve_bytes: 32 << 10, low_space_bytes: 512 << 10, ..options() });
    (0..3).for_each(|_| fixture.put(0..4000, 200));
    let (snapshot, full) = (fixture.tree.current(), fixture.disk.used_bytes());
    fixture.disk.set_capacity(Some(full + (400 << 10)));
    (0..200).for_each(|_| drop(fixture.compaction.round(Pace::Busy)));
    assert_eq!(fixture.tree.check_free_space(Purpose::State), Ok(()));
    drop(snapshot);
    fixture.settle(Pace::Busy);
    assert!(fixture.disk.used_bytes() < full * 2 / 5);
    fixture.check();
}

#[test]
fn a_small_compressed_engine_stays_compressed() {
    let mut fixture = Fixture::new(options());
    fixture.write(Purpose::Copy, &(0..2000).map(|n| (key(n), Some(vec![7; 400]))).collect());
    (0..8).for_each(|round| fixture.put((round..2000).step_by(100), 10));
    fixture.settle(Pace::Calm);
    assert!(fixture.disk.used_bytes() < 2000 * 400 / 5);
    fixture.check();
}

#[test]
fn an_ingestion_that_does_not_fit_leaves_nothing() {
    let mut fixture = settled(100, options());
    let used = fixture.disk.used_bytes();
    fixture.disk.set_capacity(Some(used + (50 << 10)));
    let changes = (0..1000).map(|n| (key(n), Some(vec![1; 200]))).collect();
    assert!(matches!(ingest(&fixture.tree, Purpose::State, &changes), Err(EngineError::Full(_))));
    assert_eq!(fixture.disk.used_bytes(), used);
    fixture.put(0..10, 200);
    fixture.check();
}

#[test]
fn copies_end_before_state_and_state_before_removals() {
    let fixture = Fixture::new(TableOptions { reserve_bytes: 4000, ..options() });
    for (free, expected) in [(16_000, 3), (15_999, 2), (3999, 1), (999, 0)] {
        fixture.disk.set_capacity(Some(fixture.disk.used_bytes() + free));
        let purposes = [Purpose::Removal, Purpose::State, Purpose::Copy];
        let fits = purposes.map(|purpose| ingest(&fixture.tree, purpose, &Changes::new()).is_ok());
        assert_eq!(fits, [0, 1, 2].map(|rank| rank < expected), "{free} bytes free");
    }
}

#[test]
fn what_stays_is_compressed_unless_that_is_off() {
    for compression in [true, false] {
        let mut fixture = Fixture::new(TableOptions { compression, ..options() });
        for round in 0..8 {
            fixture.write(Purpose::State, &(round..2000).step_by(8).map(|n| (key(n), Some(vec![7; 400]))).collect());
        }
        fixture.settle(Pace::Calm);
        assert_eq!(fixture.disk.used_bytes() < 2000 * 400 / 5, compression);
        assert_eq!(fixture.disk.used_bytes() > 2000 * 400, !compression);
        fixture.check();
    }
}

/// So the memory of a compaction does not depend on how many runs have such values.
#[test]
fn a_large_value_is_read_only_for_its_own_key() {
    let mut fixture = Fixture::new(TableOptions { table_bytes: 8 << 20, ..options() });
    fixture.put([1], 600_000);
    fixture.disk.fail_reads(&fixture.table_names()[0], 40..600_000);
    (0..3).for_each(|_| fixture.put(0..3, 300_000));
    fixture.settle(Pace::Calm);
    assert_eq!((fixture.disk.stats().faults, fixture.table_names().len()), (0, 1));
    fixture.check();
}

#[test]
fn the_block_cache_is_bounded() {
    let fixture = settled(5000, options());
    fixture.check();
    let cached = fixture.tree.files.blocks.weight();
    assert!(cached > 0 && cached <= fixture.options.block_cache_bytes, "{cached}");
}

#[test]
fn a_stepped_engine_compacts_when_it_is_stepped_or_an_ingestion_has_to_wait() {
    let opened = TableEngine::open_stepped(MemDisk::new(), Path::new("engine"), options(), Arc::new(MemKeys::new(1)));
    let (engine, compactor) = opened.unwrap();
    let flush = |_| {
        engine.ingest(Purpose::State, &mut std::iter::once(Change::put(b"key", b"value"))).unwrap();
        engine.first_level_runs()
    };
    assert_eq!(Vec::from_iter((0..15).map(flush)), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1, 2, 3, 4]);
    assert!(compactor.is_awake() && !compactor.step() && !compactor.is_awake(), "four runs are not due during writes");
    compactor.wake_idle();
    assert!(compactor.step() && engine.first_level_runs() == 0);
}
