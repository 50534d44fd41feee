//! Random histories with crashes, failing syncs, full disks and key rotations, compared with a map.

use super::*;

const KEYS: u64 = 1500;

fn random_key(rng: &mut Rng) -> Vec<u8> {
    let number = rng.below(KEYS);
    match number % 500 {
        0 => Vec::new(),
        1 => [key(number), vec![b'x'; 5000], vec![rng.below(4) as u8]].concat(),
        2 => key(number)[..1 + rng.below(8) as usize].to_vec(),
        _ => key(number),
    }
}

fn random_changes(rng: &mut Rng) -> Changes {
    let (count, removed_of_ten) = (rng.below(250), [0, 2, 9][rng.below(3) as usize]);
    let from = rng.one_in(3).then(|| rng.below(KEYS));
    let change = |index| {
        let key = from.map_or_else(|| random_key(rng), |from| key(from + index));
        let len = if rng.one_in(400) { rng.below(40_000) } else { rng.below(200) } as usize;
        let value = if rng.one_in(2) { noise(rng, len) } else { vec![index as u8; len] };
        (key, (rng.below(10) >= removed_of_ten).then_some(value))
    };
    (0..count).map(change).collect()
}

fn check_reads(view: &dyn View, expected: &Contents, rng: &mut Rng) {
    for _ in 0..10 {
        let key = random_key(rng);
        assert_eq!(view.get(&key).unwrap().as_deref(), expected.get(&key).map(Vec::as_slice));
    }
    let (start, end, limit) = (random_key(rng), random_key(rng), rng.range(1, 150) as usize);
    let in_range = || expected.iter().filter(|(key, _)| (&start..&end).contains(key));
    for is_reverse in [false, true] {
        let mut found = Vec::new();
        let mut visit = |key: &[u8], value: &Bytes| {
            found.push((key.to_vec(), value.to_vec()));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let wanted: Vec<_> = if is_reverse {
            view.scan_reverse(&start, &end, &mut visit).unwrap();
            in_range().rev().take(limit).collect()
        } else {
            view.scan(&start, &end, &mut visit).unwrap();
            in_range().take(limit).collect()
        };
        assert!(found.iter().map(|(key, value)| (key, value)).eq(wanted), "a scan differs, reverse: {is_reverse}");
    }
}

/// What the histories have exercised.
#[derive(Default, Debug)]
struct Seen {
    restarts_with_trimmed_tables: u32,
    failed_ingestions_that_came_up: u32,
    refusals: u32,
    levels: usize,
}

struct History<'a> {
    fixture: Fixture,
    /// What a restart may find instead of `expected`: the results of ingestions that failed with `Io`.
    in_doubt: Vec<Contents>,
    snapshot: Option<(Arc<Version>, Contents)>,
    seen: &'a mut Seen,
}

impl History<'_> {
    fn ingest(&mut self) {
        let Fixture { tree, rng, expected, .. } = &mut self.fixture;
        let changes = random_changes(rng);
        match ingest(tree, if rng.one_in(4) { Purpose::Copy } else { Purpose::State }, &changes) {
            Ok(()) => {
                apply(expected, &changes);
                self.in_doubt.clear();
            }
            Err(EngineError::Full(_)) => self.seen.refusals += 1,
            Err(EngineError::Io(_)) => {
                let mut possible = expected.clone();
                apply(&mut possible, &changes);
                self.in_doubt.push(possible);
            }
            Err(other) => panic!("{other}"),
        }
    }

    fn compact(&mut self) {
        let pace = if self.fixture.rng.one_in(4) { Pace::Calm } else { Pace::Busy };
        let result = self.fixture.compaction.round(pace);
        assert!(matches!(result, Ok(_) | Err(EngineError::Io(_) | EngineError::Full(_))), "{result:?}");
    }

    /// A kill that is followed by a power cut must not lose what the process between them has seen.
    fn restart(&mut self) {
        let fixture = &mut self.fixture;
        self.snapshot = None;
        fixture.disk.heal();
        if fixture.rng.one_in(2) {
            fixture.disk.kill();
        } else {
            fixture.disk.crash(&mut fixture.rng);
        }
        fixture.reopen();
        let version = fixture.tree.current();
        let found = read_all(version.as_ref()).unwrap();
        if found != fixture.expected {
            assert!(self.in_doubt.contains(&found), "a restart finds whole ingestions only, and all that succeeded");
            self.seen.failed_ingestions_that_came_up += 1;
        }
        self.in_doubt.clear();
        fixture.expected = found;
        self.seen.restarts_with_trimmed_tables += u32::from(version.tables().any(|table| table.is_trimmed));
        assert_eq!(fixture.table_names().len(), version.tables().count(), "no other table stays");
    }

    fn step(&mut self) {
        let Fixture { disk, rng, keys, tree, expected, .. } = &mut self.fixture;
        match rng.below(100) {
            0..40 => self.ingest(),
            40..82 => self.compact(),
            82..88 => disk.halt_after(rng.range(1, 20)),
            88..90 => disk.fail_syncs(1),
            90 => disk.set_capacity(Some(disk.used_bytes() + rng.below(60_000))),
            91..95 => disk.set_capacity(None),
            95 => drop(keys.rotate()),
            96..99 => self.snapshot = Some((tree.current(), expected.clone())),
            _ => self.restart(),
        }
        if self.fixture.disk.is_halted() {
            self.restart();
        }
        let Fixture { rng, tree, expected, .. } = &mut self.fixture;
        let (version, contents) = match &self.snapshot {
            Some((version, contents)) if rng.one_in(3) => (version.clone(), contents),
            _ => (tree.current(), &*expected),
        };
        if rng.one_in(3) {
            check_reads(version.as_ref(), contents, rng);
        }
        self.seen.levels = self.seen.levels.max(version.levels.iter().filter(|run| !run.is_empty()).count());
    }
}

#[test]
fn histories_with_faults_equal_a_map() {
    let mut seen = Seen::default();
    for seed in 0..12 {
        let options = TableOptions {
            table_bytes: [2 << 10, 16 << 10, 64 << 10][seed % 3],
            group_bytes: seed % 2 * 7,
            low_space_bytes: if seed % 4 == 3 { u64::MAX } else { 100_000 },
            ..options()
        };
        let fixture = Fixture { rng: Rng::new(seed as u64), ..Fixture::new(options) };
        let mut history = History { fixture, in_doubt: Vec::new(), snapshot: None, seen: &mut seen };
        (0..300).for_each(|_| history.step());
        history.restart();
    }
    assert!(seen.restarts_with_trimmed_tables > 0 && seen.failed_ingestions_that_came_up > 0, "{seen:?}");
    assert!(seen.refusals > 0 && seen.levels >= 2, "{seen:?}");
}

/// Stops the machine after each single write, sync and rename of an ingestion and of the compaction that follows.
#[test]
fn a_power_cut_at_any_call_keeps_whole_ingestions() {
    for calls in 0.. {
        let mut fixture = Fixture::new(TableOptions { table_bytes: 1 << 10, ..options() });
        fixture.keys.rotate();
        (0..3).for_each(|round| fixture.put((round..60).step_by(2), 300));
        let changes: Changes = (0..60).step_by(3).map(|n| (key(n), (n % 2 == 0).then(|| vec![1; 300]))).collect();
        let mut after = fixture.expected.clone();
        apply(&mut after, &changes);

        fixture.disk.halt_after(calls);
        let is_acknowledged = ingest(&fixture.tree, Purpose::State, &changes).is_ok();
        while fixture.compaction.round(Pace::Calm).is_ok_and(|round| round != Round::Idle) {}
        let was_halted = fixture.disk.is_halted();
        fixture.disk.crash(&mut Rng::new(calls));
        fixture.reopen();
        let found = read_all(fixture.tree.current().as_ref()).unwrap();
        assert!(found == after || (found == fixture.expected && !is_acknowledged), "after {calls} calls");
        if !was_halted {
            assert!(calls > 30 && fixture.tree.current().ingested.is_empty(), "the compaction was included");
            break;
        }
    }
}

#[test]
fn a_first_start_that_is_interrupted_begins_again() {
    for calls in 0..8 {
        let (disk, keys) = (MemDisk::new(), Arc::new(MemKeys::new(1)));
        disk.halt_after(calls);
        let _ = open(&disk, keys.clone(), &options());
        disk.crash(&mut Rng::new(calls));
        assert_eq!(read_all(open(&disk, keys, &options()).unwrap().current().as_ref()).unwrap(), Contents::new());
    }
}

/// One table with several partitions, and one whose root needs wide offsets.
#[test]
fn every_key_of_a_large_table_is_found_from_both_sides() {
    let long = |n: u64| [vec![(n / 2) as u8; 40_000], vec![n as u8]].concat();
    for (keys, len) in [(Vec::from_iter((0..10_000).map(|n| key(2 * n))), 3), (Vec::from_iter((0..16).map(long)), 4000)]
    {
        let mut fixture = Fixture::new(TableOptions { table_bytes: 8 << 20, block_cache_bytes: 8 << 20, ..options() });
        fixture.write(Purpose::State, &keys.iter().map(|key| (key.clone(), Some(vec![1; len]))).collect());
        fixture.check();
        let version = fixture.tree.current();
        for pair in keys.windows(2) {
            let between = [&pair[0][..], &[0]].concat();
            assert_eq!((version.get(&pair[1]).unwrap().unwrap().len(), version.get(&between).unwrap()), (len, None));
            let mut found = Vec::new();
            let mut first = |key: &[u8], _: &Bytes| {
                found.push(key.to_vec());
                ControlFlow::Break(())
            };
            version.scan_reverse(&[], &pair[1], &mut first).unwrap();
            version.scan(&between, &[0xff], &mut first).unwrap();
            assert!(found == pair);
        }
    }
}
