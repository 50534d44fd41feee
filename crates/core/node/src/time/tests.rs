use super::ClockState::{Estimated, Holdover, Synchronised, Unchecked};
use super::*;
use std::time::Duration;
use stdx::{Mono, NodeId, WallMs, WallOffset};

const TRUE_US: i64 = 1_800_000_000_000_000;
const HOUR_S: i64 = 3_600;
const TIMEOUT: Duration = Duration::from_secs(1);

/// Members that exchange heartbeats without delay.
struct Members {
    clocks: Vec<ClusterClock>,
    now: Mono,
    /// How far the latest stamp in their logs is ahead.
    logged_s: i64,
}

impl Members {
    fn new(count: u64) -> Members {
        Members {
            clocks: (0..count).map(|id| ClusterClock::new(NodeId(id), TIMEOUT)).collect(),
            now: Mono(0),
            logged_s: -60,
        }
    }

    /// Runs the first nodes for three seconds, with clocks that are ahead by these seconds.
    /// Returns each one's state, and the error of its cluster time in seconds.
    fn run(&mut self, ahead_s: &[i64]) -> Vec<(ClockState, i64)> {
        let members: Vec<_> = (0..self.clocks.len() as u64).map(NodeId).collect();
        for _ in 0..30 {
            self.now = self.now + Duration::from_millis(100);
            for (at, ahead) in ahead_s.iter().enumerate() {
                let machine = WallOffset(TRUE_US + ahead * 1_000_000);
                self.clocks[at].update(self.now, machine, &members, || WallOffset(TRUE_US + self.logged_s * 1_000_000));
                let clocks = Some(self.clocks[at].clocks(self.now));
                let sample = Sample { clocks, echo: self.now, held: Duration::ZERO, received: self.now };
                (0..ahead_s.len()).filter(|to| *to != at).for_each(|to| self.clocks[to].record(members[at], sample));
            }
        }
        let statuses = self.clocks[..ahead_s.len()].iter().map(ClusterClock::status);
        statuses.map(|status| (status.state, (status.cluster.0 - TRUE_US + 500_000).div_euclid(1_000_000))).collect()
    }
}

#[test]
fn a_minority_moves_nothing_and_a_majority_moves_all() {
    for step in [HOUR_S, -HOUR_S] {
        let mut members = Members::new(5);
        assert_eq!(members.run(&[step, step, 0, 0, 0]), [(Synchronised, 0); 5]);
        assert_eq!(members.run(&[step, step, 0]), [(Holdover, 0); 3], "most of the living are no majority");
        assert_eq!(members.run(&[step]), [(Holdover, 0)]);
        assert_eq!(members.run(&[step, step, step, 0, 0]), [(Synchronised, step); 5]);
        assert_eq!(members.run(&[0; 5]), [(Synchronised, 0); 5]);
    }
}

#[test]
fn a_node_that_restarts_alone_keeps_the_time_unless_its_machine_was_off() {
    let earliest = WallOffset(TRUE_US);
    for step in [HOUR_S, -HOUR_S] {
        let mut members = Members::new(3);
        members.clocks[0].recall(KnownTime::exact(earliest));
        assert_eq!(members.run(&[step]), [(Unchecked, 0)]);
        assert_eq!(members.run(&[step; 3]), [(Synchronised, step); 3], "a majority still moves it");
    }
    let mut single = Members::new(1);
    single.clocks[0].recall(KnownTime::exact(earliest));
    assert_eq!(single.run(&[HOUR_S]), [(Synchronised, HOUR_S)]);

    let (mut members, rebooted) = (Members::new(3), KnownTime::at_least(earliest));
    members.clocks[0].recall(rebooted);
    assert_eq!(members.run(&[HOUR_S]), [(Unchecked, HOUR_S)]);
    assert!(members.clocks[0].status().known.is_some_and(|known| known.earliest == earliest && !known.is_exact));
    members.run(&[HOUR_S, 0, 0]);
    assert!(members.clocks[0].status().is_confirmed());
}

#[test]
fn a_step_is_reported_for_an_hour() {
    let mut members = Members::new(3);
    let mut step_after = |wait_s, ahead: [i64; 3]| {
        members.now = members.now + Duration::from_secs(wait_s);
        members.run(&ahead);
        members.clocks[0].status().step_seconds().round() as i64
    };
    assert_eq!(step_after(0, [HOUR_S, 0, 0]), 0, "a correction at the start is no step");
    assert_eq!(step_after(0, [60; 3]), 60);
    assert_eq!([0, 3_500, 100].map(|wait_s| step_after(wait_s, [0; 3])), [-60, -60, 0]);
}

#[test]
fn retention_follows_only_a_step_that_lasts() {
    const YEAR_S: i64 = 365 * 24 * HOUR_S;
    let mut members = Members::new(1);
    members.run(&[0]);
    assert_eq!(members.clocks[0].status().retention, WallMs(0), "the clock may have been wrong from the start");
    let mut error_after = |hours, ahead_s| {
        for _ in 0..hours {
            members.now = members.now + Duration::from_hours(1);
            members.run(&[ahead_s]);
        }
        let true_ms = WallOffset(TRUE_US).wall(members.now).0;
        (members.clocks[0].status().retention.0 as i64 - true_ms as i64 + 500).div_euclid(1_000)
    };
    // A day of wrong clocks, beginning at every hour of a period.
    for _ in 0..24 {
        assert_eq!([error_after(1, 0), error_after(24, YEAR_S)], [0, 0]);
    }
    assert_eq!([error_after(25, YEAR_S), error_after(1, 0)], [YEAR_S, 0]);
}

#[test]
fn a_single_node_follows_its_clock() {
    let mut members = Members::new(1);
    for step in [0, HOUR_S, -HOUR_S] {
        assert_eq!(members.run(&[step]), [(Synchronised, step)]);
    }
}

#[test]
fn a_starting_node_takes_the_time_of_a_running_one() {
    for ahead in [[HOUR_S, 0], [-HOUR_S, 0], [0, HOUR_S], [0, -HOUR_S]] {
        let mut members = Members::new(3);
        members.run(&[0; 3]);
        members.run(&[0; 2]);
        members.clocks[0] = ClusterClock::new(NodeId(0), TIMEOUT);
        assert_eq!(members.run(&ahead[..1]), [(Unchecked, ahead[0])]);
        assert_eq!(members.run(&ahead), [(Holdover, 0); 2]);
    }
}

#[test]
fn starting_nodes_that_disagree_are_never_ahead() {
    let mut members = Members::new(3);
    assert_eq!(members.run(&[HOUR_S, 0]), [(Estimated, 0); 2]);
    assert_eq!(members.run(&[HOUR_S]), [(Estimated, 0)]);

    let mut members = Members::new(3);
    assert_eq!(members.run(&[-HOUR_S, 0]), [(Estimated, -60); 2], "nor behind the log");
    assert_eq!(members.run(&[-HOUR_S, 0, 0]), [(Synchronised, 0); 3]);
}

#[test]
fn a_wrong_clock_is_not_confirmed_by_its_own_stamps() {
    let mut members = Members { logged_s: HOUR_S, ..Members::new(3) };
    let rebooted = KnownTime::at_least(WallOffset(TRUE_US - 90_000_000));
    members.clocks.iter_mut().for_each(|clock| clock.recall(rebooted));
    members.run(&[HOUR_S]);
    assert_eq!(members.run(&[HOUR_S, 0]), [(Estimated, 0); 2]);
    assert_eq!(members.run(&[-HOUR_S, 0]), [(Estimated, -90); 2], "nor is it behind the saved time");
}

#[test]
fn a_starting_node_remembers_the_times_that_its_correction_skipped() {
    let rebooted = KnownTime::at_least(WallOffset(TRUE_US - 3 * HOUR_S * 1_000_000));
    let restarted = KnownTime { estimate: Some(WallOffset(TRUE_US - HOUR_S * 1_000_000)), ..rebooted };
    // The saved time, the error of the machine's clock, and the seconds that are skipped.
    for (known, error, seconds) in
        [(rebooted, -HOUR_S, HOUR_S), (rebooted, 0, 0), (rebooted, HOUR_S, 0), (restarted, 0, HOUR_S)]
    {
        let mut members = Members::new(3);
        members.clocks[0].recall(known);
        members.run(&[error]);
        assert_eq!(members.run(&[error, 0, 0]), [(Synchronised, 0); 3]);
        let skipped =
            members.clocks[0].status().known.unwrap().skipped.map_or(0, |skipped| skipped.to_ms - skipped.from_ms);
        assert!((skipped as i64 / 1000).abs_diff(seconds) < 10, "{known:?} {error}: {skipped}");
    }
}

#[test]
fn only_a_site_is_rewound_without_a_majority() {
    let (time, now_ms) = (ShardTime::default(), TRUE_US as u64 / 1000);
    time.set_trust(Some(Mono(0)), false);
    let known = KnownTime::at_least(WallOffset(TRUE_US));
    time.set_known(Some((known, Mono(0))));
    let rewinds = |wall_ms, is_site| time.needs_rewind(Mono(0), WallMs(wall_ms), now_ms + 60_000, is_site);
    assert_eq!([rewinds(now_ms, true), rewinds(now_ms, false), rewinds(now_ms - 60_000, true)], [true, false, false]);
}

#[test]
fn delayed_heartbeats_do_not_take_the_time_back() {
    let mut members = Members::new(3);
    members.run(&[0; 3]);
    let (sent, received) = (members.now, members.now + Duration::from_millis(1_500));
    let sample = Sample { clocks: Some(members.clocks[1].clocks(sent)), echo: sent, held: Duration::ZERO, received };
    let (clock, ids) = (&mut members.clocks[0], [0, 1, 2].map(NodeId));
    ids[1..].iter().for_each(|peer| clock.record(*peer, sample));
    clock.update(received, WallOffset(TRUE_US), &ids, || WallOffset(0));
    assert_eq!(clock.status().cluster, WallOffset(TRUE_US));
}

#[test]
fn a_shard_ignores_the_clock_until_its_worker_has_seen_it_checked() {
    let time = ShardTime::default();
    time.set_trust(None, false);
    assert_eq!(time.advance_ms(WallMs(9_000), 100), 100);
    time.set_trust(Some(Mono(7)), true);
    assert!(!time.tick(Mono(6), 100) && time.tick(Mono(7), 100));
    assert_eq!(
        [time.read_ms(WallMs(9_000), 100), time.read_ms(WallMs(200), 100)],
        [9_000, 200],
        "a read changes nothing"
    );
}
