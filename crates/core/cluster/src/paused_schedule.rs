//! A backup schedule that is remembered and does not run. Starting any schedule ends the pause.
//!
//! It is no job, so nothing touches its destination, which may belong to another cluster.

use crate::admin_command::Refusal;
use crate::map::ClusterMap;
use crate::{BackupChange, BackupEnd, BackupJob, BackupSpec};
use serde::{Deserialize, Serialize};
use stdx::WallMs;

/// The options of a paused schedule. Needs `Feature::PausedSchedules`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PausedSchedule {
    /// What it ran with.
    pub spec: BackupSpec,
    /// Whether a restore brought it. Its destination and subject keys are then another cluster's.
    pub inherited: bool,
}

impl ClusterMap {
    /// The map with the paused schedule running, from which a client derives the request that resumes it.
    #[must_use]
    pub fn as_if_resumed(&self) -> ClusterMap {
        let mut map = self.clone();
        if let Some(PausedSchedule { spec, .. }) = map.paused_schedule.take() {
            map.backups.jobs.insert(map.backups.last_job + 1, BackupJob { spec, started_ms: 0, end: None });
        }
        map
    }

    pub(crate) fn pause_schedule(&mut self, now: WallMs) -> Result<(), Refusal> {
        match self.backups.find_running(true) {
            Some((id, spec)) => {
                self.paused_schedule = Some(PausedSchedule { spec: spec.clone(), inherited: false });
                self.change_backups(&BackupChange::End(id, BackupEnd::Stopped), now)
            }
            None if self.paused_schedule.is_some() => Ok(()),
            None => Err(Refusal::BackupSpec("no backup schedule is running".to_owned())),
        }
    }

    pub(crate) fn settle_paused_schedule(&mut self) {
        if self.backups.find_running(true).is_some() {
            self.paused_schedule = None;
        }
    }
}
