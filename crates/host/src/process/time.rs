//! Feeds the machine's clock into the cluster time, and reports when the two differ.

use super::membership::Membership;
use crate::clock;
use crate::logging::journal;
use node::{ClockState, ClockStatus};
use stdx::Mono;

/// Synchronised clocks differ by milliseconds. One that is off by this much is wrong.
const SKEW_SECONDS_MAX: f64 = 2.0;

impl Membership {
    /// Updates the cluster time.
    pub fn compare_clocks(&self, now: Mono) {
        let machine = clock::machine_offset();
        let (before, after) = {
            let mut liveness = self.liveness.lock();
            (liveness.clock(), liveness.compare_clocks(now, machine))
        };
        clock::publish(after);
        let is_step = after.step.is_some() && after.step != before.step;
        if is_step || (before.state < ClockState::Holdover && after.state >= ClockState::Holdover) {
            let former = if is_step { before.cluster } else { machine };
            journal::redate(former.wall(now), after.cluster.wall(now));
        }
        match (skew(&before), skew(&after)) {
            (None, Some(skew)) => tracing::warn!(event = "clock-skew", "{skew}; the node serves by the cluster time"),
            (Some(_), None) => {
                tracing::info!(event = "clock-agrees", "the machine's clock agrees with the cluster time again")
            }
            _ => {}
        }
        if is_step {
            let step = stdx::show_step(after.step_seconds());
            tracing::warn!(event = "time-stepped", "the cluster time stepped {step}, with a majority of the clocks");
        }
    }

    /// This node's clocks.
    pub fn clock(&self) -> ClockStatus {
        self.liveness.lock().clock()
    }

    /// Describes the machine's clock, if it is wrong.
    pub fn clock_skew(&self) -> Option<String> {
        skew(&self.clock())
    }
}

fn skew(status: &ClockStatus) -> Option<String> {
    let seconds = status.skew_seconds();
    (seconds.abs() >= SKEW_SECONDS_MAX).then(|| format!("the machine's clock is {}", stdx::show_skew(seconds)))
}
