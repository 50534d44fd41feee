//! Measures one tenant on one node, and slows it down while a lighter one is delayed.
//!
//! The cluster's capacity is unknown, so the pace follows feedback as in TCP: it falls quickly while a tenant that uses less
//! for its weight waits behind other work, and rises slowly otherwise. Long scripts are too few for feedback, and their harm is
//! known beforehand, so they get a line of their own with a fixed pace.
//!
//! A tenant with deep pipelines first gets a `Window`, and a pace only if that is not enough.

use crate::account::Class;
use crate::contention::{BUSY_CORES, Contention};
use crate::delay::{Delay, DelayDetector};
use crate::limiter::{SMOOTHING, smooth};
use crate::line::{Line, Place};
use crate::report::{Load, Spent};
use crate::tenants::Surroundings;
use crate::usage::{Tally, Waits, shard_cost_ns};
use crate::window::Window;
use std::time::Duration;
use stdx::Mono;

/// The factors that change the pace in one tick.
const DECREASE: f64 = 0.7;
const INCREASE: f64 = 1.04;
/// The increase once nobody has been delayed for `RECOVERY_AFTER`.
const RECOVERY: f64 = 1.1;
const RECOVERY_AFTER: Duration = Duration::from_secs(3);
/// Pacing ends when the pace is this multiple of what the tenant uses.
const RELEASE: f64 = 4.0;
/// The lowest pace on all nodes together and on one node, in cores.
const FLOOR_CORES: f64 = 0.04;
const NODE_FLOOR_CORES: f64 = 0.01;
/// The estimated CPU time of a request that is served from the local replica.
const LOCAL_NS: u64 = 1_000;
/// A script that runs for so long delays the other writes of its shard noticeably.
const LONG_NS: u64 = 10_000_000;
/// The time constant of the mean time in long scripts. One script of half a second must not count as overload.
const STALL_SMOOTHING: Duration = Duration::from_secs(2);
/// The line of scripts is released when it has been empty for so long.
const SCRIPTS_RELEASE_AFTER: Duration = Duration::from_secs(1);
/// The longest that finished work delays a tenant's requests, and its scripts. Both end before a paced request is refused.
const REQUESTS_DEBT_MAX: Duration = Duration::from_secs(5);
const SCRIPTS_DEBT_MAX: Duration = Duration::from_secs(20);
/// The work on shards that one timely sample vouches for.
const SAMPLE_COVERS_NS: u64 = 1_000_000;

/// Which of a tenant's lines a request waits in.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    Requests,
    Scripts,
}

/// What a tenant has done since the last tick.
#[derive(Debug, Default)]
struct Activity {
    cost_ns: u64,
    shard_ns: u64,
    stall_ns: u64,
    waits: Waits,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    requests: Line,
    scripts: Line,
    pub window: Window,
    pub detector: DelayDetector,
    activity: Activity,
    /// See `Load`.
    cores: f64,
    stall: f64,
    /// The recent cost of one script, and of one long read.
    script_ns: u64,
    scan_ns: u64,
    /// When the pace last fell, and the lowest pace that it could have fallen to.
    decreased: Mono,
    lowest: f64,
    scripts_waited: Mono,
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 * 1e-9
}

/// The part of a script's time that counts as holding up its shard.
fn stall_ns(nanos: u64) -> u64 {
    if nanos >= LONG_NS { nanos } else { 0 }
}

impl Pacer {
    pub fn is_pacing(&self) -> bool {
        self.requests.pace().is_some() || self.scripts.pace().is_some()
    }

    /// Whether it has a pace or a window.
    pub fn is_limiting(&self) -> bool {
        self.is_pacing() || self.window.requests().is_some()
    }

    pub fn line(&mut self, lane: Lane) -> &mut Line {
        match lane {
            Lane::Requests => &mut self.requests,
            Lane::Scripts => &mut self.scripts,
        }
    }

    /// Queues a request, if its kind is paced.
    pub fn enqueue(&mut self, class: Class, now: Mono) -> Option<(Lane, Place)> {
        let (lane, estimate_ns) = match class {
            Class::Script if self.scripts.pace().is_some() => (Lane::Scripts, stall_ns(self.script_ns)),
            Class::Script => (Lane::Requests, self.script_ns),
            Class::Connection | Class::Read => (Lane::Requests, LOCAL_NS),
            Class::Scan => (Lane::Requests, self.scan_ns),
            Class::Write(bytes) => (Lane::Requests, shard_cost_ns(true, bytes)),
        };
        Some((lane, self.line(lane).join(seconds(estimate_ns), now)?))
    }

    #[inline]
    pub fn record(&mut self, tally: &Tally, now: Mono) {
        self.activity.cost_ns += tally.usage.cpu_ns;
        self.activity.shard_ns += tally.shard_ns;
        self.activity.waits += tally.waits;
        self.window.record(tally.pipeline_depth);
        self.requests.charge(seconds(tally.usage.cpu_ns), now);
    }

    pub fn record_spent(&mut self, Spent { is_script, nanos, .. }: Spent, now: Mono) {
        self.activity.cost_ns += nanos;
        self.activity.shard_ns += nanos;
        let recent = if is_script { &mut self.script_ns } else { &mut self.scan_ns };
        *recent = u64::midpoint(*recent, nanos);
        if nanos >= LONG_NS {
            self.detector.note_own_long_request(now);
            self.activity.stall_ns += if is_script { nanos } else { 0 };
        }
        match self.scripts.pace() {
            Some(_) if is_script => self.scripts.settle(seconds(stall_ns(nanos)), now),
            _ => self.requests.charge(seconds(nanos), now),
        }
    }

    /// Measures the last `elapsed`.
    pub fn measure(&mut self, elapsed: Duration, cx: Surroundings<'_>) -> Load {
        let Activity { cost_ns, shard_ns, stall_ns, waits } = std::mem::take(&mut self.activity);
        smooth(&mut self.cores, seconds(cost_ns) / elapsed.as_secs_f64(), elapsed, SMOOTHING);
        smooth(&mut self.stall, seconds(stall_ns) / elapsed.as_secs_f64(), elapsed, STALL_SMOOTHING);
        if cost_ns > 0 || waits.samples > 0 {
            self.detector.judge(waits, cx.lateness, cx.expected_latency, cx.now);
        }
        let (delay, pace) = (self.detector.delay(cx.now), self.requests.pace());
        // Rounding ends the decay, so that an idle tenant is left out of reports.
        let rounded = |mean: f64, steps: f64| (mean * steps).floor() / steps;
        Load {
            cores: rounded(self.cores, 1e5),
            stall: rounded(self.stall, 1e2),
            delay,
            severe_delay: self.detector.severe_delay(cx.now),
            may_queue: delay != Delay::None || shard_ns > u64::from(waits.samples) * SAMPLE_COVERS_NS,
            is_writer: self.detector.is_writer(cx.now),
            is_paced: pace.is_some(),
            is_above_lowest_pace: pace.is_some() && self.cores * DECREASE > self.lowest,
            script_lines: self.scripts.pace().is_some().into(),
        }
    }

    pub fn adjust(&mut self, contention: Contention, now: Mono) {
        self.adjust_requests(contention, now);
        if contention.is_stalling || !self.scripts.backlog(now).is_zero() {
            self.scripts_waited = now;
        }
        let goes_on = self.scripts.pace().is_some() && now.since(self.scripts_waited) < SCRIPTS_RELEASE_AFTER;
        match contention.script_pace {
            Some(pace) if goes_on || contention.is_stalling => self.scripts.set_pace(pace, SCRIPTS_DEBT_MAX, now),
            _ => self.scripts.release(),
        }
    }

    fn adjust_requests(&mut self, contention: Contention, now: Mono) {
        let Contention { load, mut allowed_cores, .. } = contention;
        let may_begin = (load.cores >= BUSY_CORES || load.is_paced) && self.cores > NODE_FLOOR_CORES;
        self.window.adjust(may_begin && allowed_cores.is_some_and(|allowed| load.cores > allowed), now);
        if self.window.is_effective(now) {
            allowed_cores = contention.allowed_cores_with_window.filter(|_| !self.window.is_settling(now));
        }
        let pace = match (self.requests.pace(), allowed_cores.filter(|allowed| load.cores > *allowed)) {
            (pace, Some(allowed)) if pace.is_some() || may_begin => {
                let part_here = (self.cores / load.cores).min(1.0);
                self.lowest = (allowed.max(FLOOR_CORES) * part_here).max(NODE_FLOOR_CORES);
                self.decreased = now;
                (DECREASE * pace.unwrap_or(self.cores).min(self.cores)).max(self.lowest)
            }
            (None, _) => return,
            (Some(pace), _) if pace > RELEASE * self.cores && self.requests.backlog(now).is_zero() => {
                return self.requests.release();
            }
            (Some(pace), _) if now.since(self.decreased) > RECOVERY_AFTER => pace * RECOVERY,
            (Some(pace), _) => pace * INCREASE,
        };
        self.requests.set_pace(pace, REQUESTS_DEBT_MAX, now);
    }

    pub fn release(&mut self) {
        self.window = Window::default();
        self.requests.release();
        self.scripts.release();
    }
}
