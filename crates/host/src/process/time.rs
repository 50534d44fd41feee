//! Feeds the machine's clock into the cluster time, reports when the two differ, and saves the time for the next start.

use super::membership::Membership;
use crate::logging::journal;
use crate::{Node, clock, datadir, tasks};
use node::{ClockState, ClockStatus, KnownTime};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, WallOffset};

/// Synchronised clocks differ by milliseconds. One that is off by this much is wrong.
const SKEW_SECONDS_MAX: f64 = 2.0;
/// After a reboot, the saved time is older than the shutdown by at most this.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// A change of the time by more than this is saved within that time.
const SAVED_STEP_MIN: Duration = Duration::from_millis(250);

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
            let former =
                if is_step { before.cluster.wall(now) } else { before.cluster.wall(now).max(machine.wall(now)) };
            journal::redate(former, after.cluster.wall(now));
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

/// Saves what the node knows of the time whenever that changes, and at intervals.
pub(super) async fn keep_time_saved(node: Arc<Node>) {
    let mut saved: Option<(Mono, KnownTime, WallOffset)> = None;
    while !node.config.is_gateway() {
        let (now, ClockStatus { known, machine, .. }) = (clock::now(), node.membership.clock());
        let is_near = |a: WallOffset, b: WallOffset| Duration::from_micros(a.0.abs_diff(b.0)) <= SAVED_STEP_MIN;
        let is_saved = |known: &KnownTime| {
            saved.is_some_and(|(at, saved, saved_machine)| {
                let offset = |time: &KnownTime| time.estimate.unwrap_or(time.earliest);
                let is_same = is_near(offset(&saved), offset(known)) && is_near(saved_machine, machine);
                now.since(at) < SAVE_INTERVAL && saved.is_exact == known.is_exact && is_same
            })
        };
        if let Some(known) = known.filter(|known| !is_saved(known)) {
            saved = Some((now, known, machine));
            let directory = node.config.data_dir.clone();
            tasks::blocking(move || save(&directory, known, now)).await;
        }
        tokio::time::sleep(SAVED_STEP_MIN).await;
    }
}

/// Blocks on the disk. After an error the previous file stays, and the logs report the failing disk.
pub(super) fn save(directory: &Path, known: KnownTime, now: Mono) {
    if let Err(error) = datadir::save_time(directory, known, now) {
        tracing::debug!(%error, "cannot save the time");
    }
}

fn skew(status: &ClockStatus) -> Option<String> {
    let seconds = status.skew_seconds();
    (seconds.abs() >= SKEW_SECONDS_MAX).then(|| format!("the machine's clock is {}", stdx::show_skew(seconds)))
}
