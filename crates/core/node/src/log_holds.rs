//! What the readers of a replica's log still need of it: backup jobs, and replication streams.

use cluster::{ClusterMap, NamespaceId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::Mono;

/// The longest time for which streams keep the log of a merged shard.
pub const MERGED_LOG_KEPT: Duration = Duration::from_secs(60);

/// The last entry that each reader has.
#[derive(Debug, Default)]
pub struct LogHolds {
    /// By backup job. A hold lasts while the cluster map has its job.
    archived: Mutex<BTreeMap<u32, u64>>,
    /// By stream, each with the end of its lease.
    streamed: Mutex<BTreeMap<u64, (u64, Mono)>>,
    end: Mutex<Option<u64>>,
}

impl LogHolds {
    pub(crate) fn set_archived(&self, map: &ClusterMap, job: u32, index: u64) {
        let mut archived = self.archived.lock();
        archived.retain(|known, _| map.backups.running().any(|(job, _)| job == *known));
        archived.insert(job, index);
    }

    /// The entry after which running backup jobs need the log; `None` if none does. A job that has not reported needs all of it.
    pub(crate) fn needed_by_backups(&self, map: &ClusterMap, namespace: NamespaceId) -> Option<u64> {
        let archived = self.archived.lock();
        let jobs = map.backups.running().filter(|(_, spec)| spec.copies(map, namespace));
        jobs.map(|(job, _)| archived.get(&job).copied().unwrap_or(0)).min()
    }

    /// Keeps the entries after `index` for a stream, and returns that index. With `None` its hold stays where it is, which is at first
    /// the start of the log.
    pub fn renew(&self, reader: u64, index: Option<u64>, until: Mono) -> u64 {
        let mut holds = self.streamed.lock();
        let hold = holds.entry(reader).or_insert((0, until));
        *hold = (index.map_or(hold.0, |index| index.max(hold.0)), until);
        hold.0
    }

    /// Notes that the replica is removed and its log stays, with the committed entries up to `end`; or that the log is removed too.
    pub(crate) fn set_end(&self, end: Option<u64>) {
        *self.end.lock() = end;
    }

    /// The last committed entry of a log that outlives its replica.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        *self.end.lock()
    }

    /// The entry after which some stream needs the log.
    pub(crate) fn needed_by_streams(&self, now: Mono) -> Option<u64> {
        let mut holds = self.streamed.lock();
        holds.retain(|_, (_, until)| *until > now);
        holds.values().map(|(index, _)| *index).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_reader_holds_the_log_until_its_lease_ends() {
        let holds = LogHolds::default();
        assert_eq!([None, Some(7), None, Some(5)].map(|index| holds.renew(1, index, Mono(10))), [0, 7, 7, 7]);
        holds.renew(2, Some(9), Mono(20));
        assert_eq!([9, 10, 20].map(|now| holds.needed_by_streams(Mono(now))), [Some(7), Some(9), None]);
    }
}
