//! The time by which old records are removed for good. It ignores a forward step of the cluster time until the step has lasted a day.

use std::time::Duration;
use stdx::{Mono, WallMs, WallOffset};

/// A step is ignored for one to two of these periods.
const PERIOD: Duration = Duration::from_hours(24);
/// A node cannot tell whether the clocks stepped before its start. A longer wait would stop retention on nodes that restart daily.
const STARTUP_WAIT: Duration = Duration::from_hours(1);

/// The lowest offset that the cluster time had in this period and the previous one.
#[derive(Debug)]
pub(super) struct RetentionClock {
    started: Mono,
    period_started: Mono,
    lowest: WallOffset,
    lowest_before: WallOffset,
}

impl RetentionClock {
    pub fn new(now: Mono, cluster: WallOffset) -> RetentionClock {
        RetentionClock { started: now, period_started: now, lowest: cluster, lowest_before: cluster }
    }

    /// Notes the cluster time. Returns the retention time, which is 0 while no record may be removed for its age.
    pub fn update(&mut self, now: Mono, cluster: WallOffset) -> WallMs {
        if now.since(self.period_started) >= PERIOD {
            (self.period_started, self.lowest_before, self.lowest) = (now, self.lowest, cluster);
        }
        self.lowest = self.lowest.min(cluster);
        if now.since(self.started) < STARTUP_WAIT { WallMs(0) } else { self.lowest.min(self.lowest_before).wall(now) }
    }
}
