//! How long a full disk keeps log entries for a backup.
//!
//! Truncating an entry that is not archived costs the schedule a gap and a full backup. Keeping it delays the return of free space.
//! So the log waits for an archive that makes progress, unless deletions need the space.

use super::ConsensusSide;
use crate::space::Claim;
use std::time::Duration;
use stdx::Mono;
use storage::Disk;

/// Several uploads at the default interval.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(15);

/// While a shard's archive is behind its engine: the last archived entry, and when that was first seen.
#[derive(Debug, Default)]
pub(super) struct ArchiveLag(Option<(u64, Mono)>);

impl ArchiveLag {
    /// Records the last archived entry, or `None` if the archive holds up no truncation.
    pub fn observe(&mut self, archived: Option<u64>, now: Mono) {
        self.0 = archived.map(|index| self.0.filter(|(seen, _)| *seen == index).unwrap_or((index, now)));
    }

    pub fn is_behind(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the archive has been behind at the same entry for `timeout`.
    pub fn exceeds(&self, timeout: Duration, now: Mono) -> bool {
        self.0.is_some_and(|(_, since)| now.since(since) >= timeout)
    }
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// How long a full disk waits for the progress of an archive.
    pub(super) fn archive_timeout(&self) -> Duration {
        let is_reserve_intact = self.space.weakest_claim().is_some_and(|claim| claim <= Claim::Upkeep);
        if is_reserve_intact { ARCHIVE_TIMEOUT } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_archive_without_progress_times_out() {
        let mut lag = ArchiveLag::default();
        let steps = [(0, Some(5)), (14, Some(5)), (20, Some(6)), (35, Some(6)), (99, Some(6)), (100, None)];
        let timed_out = steps.map(|(second, archived)| {
            let now = Mono(second * 1_000_000_000);
            lag.observe(archived, now);
            lag.exceeds(ARCHIVE_TIMEOUT, now)
        });
        assert_eq!(timed_out, [false, false, false, true, true, false]);
    }
}
