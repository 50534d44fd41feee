//! A purge leaves no removed key or replaced value in any file.

use super::*;

const MARKER: &[u8] = b"erased-marker";

fn holds_marker(disk: &MemDisk) -> bool {
    let holds = |bytes: Vec<u8>| bytes.windows(MARKER.len()).any(|window| window == MARKER);
    Disk::list(disk).unwrap().iter().filter_map(|name| disk.contents(name)).any(holds)
}

/// A tree of several levels. Each of them has the marker in keys and values, and all of those are hidden.
fn tree_with_hidden_markers() -> Fixture {
    let mut fixture = Fixture::new(TableOptions { compression: false, ..options() });
    let mut hiding = Changes::new();
    for round in 0..60 {
        let numbers: Vec<u64> = (0..300).map(|_| fixture.rng.below(50_000) * 2).collect();
        fixture.put(numbers, 100);
        let odd = key(fixture.rng.below(50_000) * 2 + 1);
        let named = [&odd[..], MARKER].concat();
        let marked = Changes::from([(odd.clone(), Some(MARKER.to_vec())), (named.clone(), Some(vec![round]))]);
        fixture.write(Purpose::State, &marked);
        hiding.extend([(odd, Some(vec![round])), (named, None)]);
        if round % 20 == 19 {
            fixture.write(Purpose::State, &std::mem::take(&mut hiding));
        }
        fixture.settle(Pace::Busy);
    }
    assert!(fixture.tree.current().levels.iter().filter(|run| !run.is_empty()).count() >= 2);
    assert!(holds_marker(&fixture.disk));
    fixture
}

#[test]
fn hidden_entries_leave_every_level_while_writes_go_on() {
    let mut fixture = tree_with_hidden_markers();
    let is_purged = (0..2_000).any(|round| {
        if round % 4 == 0 {
            let numbers: Vec<u64> = (0..20).map(|_| fixture.rng.below(50_000) * 2).collect();
            fixture.put(numbers, 100);
        }
        fixture.compaction.round(Pace::Busy).unwrap();
        fixture.tree.purge(1)
    });
    assert!(is_purged && !holds_marker(&fixture.disk));
    fixture.reopen();
    fixture.check();
}

#[test]
fn a_purge_waits_for_snapshots_of_replaced_tables() {
    let mut fixture = tree_with_hidden_markers();
    let snapshot = fixture.tree.current();
    assert!(!fixture.tree.purge(1));
    fixture.settle(Pace::Busy);
    assert!(!fixture.tree.purge(1) && holds_marker(&fixture.disk));
    drop(snapshot);
    fixture.settle(Pace::Busy);
    assert!(fixture.tree.purge(1) && !holds_marker(&fixture.disk));
    fixture.check();
}

#[test]
fn a_purge_that_a_restart_interrupts_can_be_repeated() {
    for steps in [1, 3, 10] {
        let mut fixture = tree_with_hidden_markers();
        fixture.tree.purge(1);
        for _ in 0..steps {
            fixture.compaction.round(Pace::Busy).unwrap();
        }
        fixture.reopen();
        assert!(!fixture.tree.purge(1));
        fixture.settle(Pace::Busy);
        assert!(fixture.tree.purge(1) && !holds_marker(&fixture.disk), "after {steps} steps");
        fixture.check();
    }
}
