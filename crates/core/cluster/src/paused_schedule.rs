//! A backup schedule that is remembered and does not run. Starting any schedule ends the pause.
//!
//! It is no job, so nothing touches its destination, which may belong to another cluster.

use crate::admin_command::Refusal;
use crate::{BackupEnd, BackupJob, BackupSpec, Backups};
use serde::{Deserialize, Serialize};

/// The options of a paused schedule. Needs `Feature::PausedSchedules`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PausedSchedule {
    /// What it ran with.
    pub spec: BackupSpec,
    /// Whether a restore brought it. Its destination and subject keys are then another cluster's.
    pub inherited: bool,
}

impl Backups {
    /// The jobs with the paused schedule running, from which a client derives the request that resumes it.
    #[must_use]
    pub fn as_if_resumed(&self, paused: Option<&PausedSchedule>) -> Backups {
        let mut backups = self.clone();
        if let Some(PausedSchedule { spec, .. }) = paused {
            backups.jobs.insert(self.last_job + 1, BackupJob { spec: spec.clone(), started_ms: 0, end: None });
        }
        backups
    }

    /// Stops the running schedule, and keeps its options in `paused`.
    pub(crate) fn pause(&mut self, paused: &mut Option<PausedSchedule>) -> Result<(), Refusal> {
        match self.find_running(true) {
            Some((id, spec)) => {
                *paused = Some(PausedSchedule { spec: spec.clone(), inherited: false });
                self.end(id, &BackupEnd::Stopped)
            }
            None if paused.is_some() => Ok(()),
            None => Err(Refusal::BackupSpec("no backup schedule is running".to_owned())),
        }
    }

    /// Ends the pause if a schedule runs.
    pub(crate) fn settle_pause(&self, paused: &mut Option<PausedSchedule>) {
        if self.find_running(true).is_some() {
            *paused = None;
        }
    }
}
