//! Which timeline a restore takes after the clocks have stepped.

use super::bench::Bench;
use cluster::BackupSchedule;
use stdx::WallMs;

fn newest_timeline(bench: &Bench) -> String {
    bench.archive().timelines().unwrap().pop().unwrap().unwrap().name
}

#[test]
fn a_time_before_the_clocks_fell_behind_comes_from_the_timeline_that_lived_through_it() {
    let mut bench = Bench::new();
    bench.start(Some(BackupSchedule::default()), &[]);
    bench.run(20);
    let (before, first) = (bench.wall_ms - 10_000, newest_timeline(&bench));
    bench.wall_ms -= 86_400_000;
    bench.run(20);
    let behind = bench.wall_ms - 5_000;
    bench.wall_ms += 86_400_000;
    bench.run(20);
    let second = newest_timeline(&bench);
    assert_ne!(first, second);
    let source = |at| bench.archive().plan(Some(WallMs(at)), &[]).unwrap().timeline.name;
    assert_eq!([before, behind, bench.wall_ms - 10_000].map(source), [first, second.clone(), second]);
}
