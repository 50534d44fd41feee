//! Readahead, and the filters of ascending keys.

use super::*;
use crate::engine::table::filter_scan::FilterScan;

/// Tables with several partitions, and a cache that could hold them all.
fn large_tables() -> Fixture {
    Fixture::new(TableOptions { table_bytes: 1 << 20, block_cache_bytes: 64 << 20, ..options() })
}

#[test]
fn a_long_scan_reads_everything_and_caches_little() {
    let mut fixture = large_tables();
    fixture.put(0..30_000, 100);
    fixture.check();
    let cached = fixture.tree.files.blocks.weight();
    assert!((16_000..300_000).contains(&cached), "{cached} bytes of 3 MB are cached");

    // Blocks of other sizes, and large values between blocks.
    for (step, len) in [(97, 16_000), (501, 40_000), (7, 3)] {
        fixture.put((0..30_000).step_by(step), len);
    }
    fixture.check();
    fixture.settle(Pace::Calm);
    fixture.check();
}

#[test]
fn damage_in_the_window_fails_only_a_scan_that_reaches_it() {
    let mut fixture = large_tables();
    fixture.put(0..500, 1_000);
    assert!(fixture.disk.rot(&fixture.table_names()[0], 300_000, 1));
    let version = fixture.tree.current();
    version.scan(&key(0), &key(285), &mut |_, _| ControlFlow::Continue(())).unwrap();
    assert!(matches!(read_all(version.as_ref()), Err(EngineError::Damaged(_))));
}

#[test]
fn a_filter_scan_finds_every_key_and_few_others() {
    let mut fixture = large_tables();
    fixture.put((1_000..61_000).step_by(3), 100);
    fixture.put((20_001..70_000).step_by(30), 10);
    fixture.put(80_000..80_010, 10);
    let version = fixture.tree.current();
    for step in [1, 13, 9_001] {
        let (mut filters, mut false_positives) = (FilterScan::new(version.runs()), 0);
        for key in (0..90_000).step_by(step).map(key) {
            let (is_stored, is_found) = (fixture.expected.contains_key(&key), filters.may_contain(&key));
            assert!(is_found || !is_stored, "{} is missed", key.escape_ascii());
            false_positives += usize::from(is_found && !is_stored);
        }
        assert!(false_positives <= 2 + 90_000 / step / 20, "{false_positives} false positives");
    }
}
