use super::*;
use crate::replica::testing::{Bench, SHARDED};
use cluster::Control;

const CHILD: ShardId = ShardId(9);
const UPPER_HALF: SlotRange = SlotRange { start: 8_192, end: 16_383 };

/// The leader of a shard with one key, whose upper slots go to a new shard.
fn splitting() -> (Bench, Resharding) {
    let mut bench = Bench::new(SHARDED);
    bench.execute("SET a 1");
    let handle = &bench.state.handle;
    handle.describe(Extent { child: Some((CHILD, UPPER_HALF)), ..handle.extent() }, false, &handle.map().unwrap());
    (bench, Resharding::new(SplitConfig::default(), Rules::default(), Mono(u64::MAX)))
}

/// Takes some steps, in which the new shard acknowledges every part. Returns how many parts were marked as the last.
fn copy(bench: &mut Bench, resharding: &mut Resharding, is_quiet: bool) -> usize {
    let mut last_parts = 0;
    for _ in 0..8 {
        let others = &mut Others { reasons: WaitReasons::default(), quiesce: &mut || is_quiet };
        bench.run(|proposer, cx| resharding.step(others, proposer, cx)).unwrap();
        for (to, message) in bench.sent() {
            let Control::Handoff(Handoff::Part { mark, is_last, .. }) = message else { continue };
            assert_eq!((to, resharding.pauses()), (CHILD, is_last));
            resharding.acknowledged(mark, bench.now);
            last_parts += usize::from(is_last);
        }
    }
    last_parts
}

#[test]
fn slots_are_handed_over_in_a_pause_after_the_last_part() {
    let (mut bench, mut resharding) = splitting();
    assert_eq!(copy(&mut bench, &mut resharding, true), 1);
    assert!(resharding.pauses());
    bench.commit();
    assert_eq!(bench.state.slots, Some(SlotRange { start: 0, end: UPPER_HALF.start - 1 }));
}

#[test]
fn open_transactions_put_off_the_pause() {
    let (mut bench, mut resharding) = splitting();
    assert_eq!(copy(&mut bench, &mut resharding, false), 0);
    assert_eq!((resharding.pauses(), bench.commit()), (false, None));
}

#[test]
fn a_refused_handover_ends_the_pause() {
    let (mut bench, mut resharding) = splitting();
    copy(&mut bench, &mut resharding, true);
    resharding.refused(bench.now);
    assert!(!resharding.pauses());
}
