//! Keeps two clusters from writing one archive. The marker names the owner, and ownership never passes to another cluster, not even
//! to a promoted standby. These checks cover a marker that was deleted or replaced.

use crate::{Archive, Error};

impl Archive {
    /// Before a destination without a marker is claimed: refuses if it holds another cluster's backups.
    pub(crate) fn check_claimable(&self, source: u64) -> Result<(), Error> {
        if self.timeline_names()?.is_empty() {
            return Ok(());
        }
        let newest = self.timelines()?.into_iter().flatten().rfind(|timeline| timeline.summary.window().is_some());
        match newest.map(|timeline| self.plan_end(&timeline)).transpose() {
            Ok(Some(plan)) if plan.map.backups.source != source => Err(Error::Foreign),
            read => read.map(drop),
        }
    }

    /// Before a round is committed or objects are removed: refuses if the marker has come to name another cluster.
    pub(crate) fn check_fence(&self, source: u64) -> Result<(), Error> {
        match self.check_owner(source) {
            Err(Error::NoBackup | Error::Damaged { .. }) => Ok(()),
            checked => checked,
        }
    }
}
