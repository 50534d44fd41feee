//! What keeps a large engine manageable: table sizes that grow, and work that threads share.

use super::*;

#[test]
fn the_number_of_tables_grows_far_slower_than_the_data() {
    const KEYS: u64 = 8_000;
    for stride in [1, 7_919] {
        let mut fixture = Fixture::new(TableOptions { level_tables: 16, compression: false, ..options() });
        for flush in (0..KEYS).step_by(400) {
            fixture.put((flush..flush + 400).map(|number| number * stride % KEYS), 500);
            fixture.settle(Pace::Busy);
        }
        fixture.check();
        let version = fixture.tree.current();
        let last = &version.levels[version::LEVELS - 1];
        let mean = version::bytes_of(last) / last.len() as u64;
        assert!(mean > 3 * fixture.options.table_bytes, "stride {stride}: tables of {mean} bytes");
        let largest = last.iter().map(Table::bytes).max().unwrap();
        assert!(fixture.tree.compaction_reserve_bytes() >= largest, "a table of {largest} bytes can be compacted");
    }
}

#[test]
fn large_values_wait_longer_for_their_compaction_during_writes() {
    for (keys, value_bytes, waiting_runs) in [(600, 500, 0), (30, 10_000, 1)] {
        let mut fixture = Fixture::new(TableOptions { compression: false, ..options() });
        for keys in [keys, keys * 3 / 2] {
            fixture.put(0..keys, value_bytes);
            fixture.settle(Pace::Busy);
        }
        assert_eq!(fixture.tree.current().ingested.len(), waiting_runs, "values of {value_bytes} bytes");
        fixture.settle(Pace::Calm);
        assert_eq!(fixture.tree.current().ingested.len(), 0);
        fixture.check();
    }
}

#[test]
fn a_small_engine_holds_no_space_back() {
    let mut fixture = Fixture::new(options());
    fixture.put(0..1_000, 200);
    fixture.settle(Pace::Calm);
    assert_eq!(fixture.tree.compaction_reserve_bytes(), 0);
}

#[test]
fn threads_share_compactions_and_starts() {
    let rounds = [1, 4].map(|threads| {
        let mut fixture =
            Fixture::new(TableOptions { compaction_threads: threads, opening_threads: threads, ..options() });
        let (mut rng, mut rounds) = (Rng::new(2), 0);
        for flush in 0..24 {
            // Some flushes overlap nothing, so that tables are kept across the bounds of parts.
            let first = if flush % 3 == 0 { 10_000 + flush * 1_000 } else { 0 };
            fixture
                .put(Vec::from_iter((0..600).map(|_| first + rng.below(if first > 0 { 1_000 } else { 9_000 }))), 100);
            fixture.remove(Vec::from_iter((0..100).map(|_| rng.below(9_000))));
            while fixture.compaction.round(Pace::Busy).unwrap() != Round::Idle {
                rounds += 1;
                fixture.check();
                if rounds % 7 == 0 {
                    fixture.reopen();
                }
            }
        }
        rounds
    });
    assert!(rounds[1] < rounds[0], "four threads need {} steps, and one {}", rounds[1], rounds[0]);
}
