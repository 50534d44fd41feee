//! How a cluster tells its own backups from those of a copy of it, which has the same name and IDs.
//!
//! A job stamps each round of an archive with a point of the cluster's lineage. Points are committed through the system shard before
//! they are used, so a later leader knows the stamps of all earlier ones, and a copy only those from before it was taken.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use stdx::WallMs;
use stdx::lineage::{EPOCHS_MAX, Lineage, Point};

/// Limit on the remembered own histories. The oldest is dropped, and its destination forks again if the cluster returns to it.
const OWN_MAX: usize = 64;
/// Limit on the remembered other histories. The one that was written least recently is dropped.
const OTHERS_MAX: usize = 256;
/// A history that was not written for so long has no writer: twice the longest interval of log uploads.
pub const QUIET_MS: u64 = 600_000;

/// Names the timelines that one cluster has written to a destination. Each fork begins a history with a random ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HistoryId(pub u32);

impl HistoryId {
    /// The history that a destination begins with, also in earlier releases.
    pub const FIRST: HistoryId = HistoryId(0);

    /// Whether it is [`HistoryId::FIRST`].
    #[must_use]
    pub fn is_first(&self) -> bool {
        *self == HistoryId::FIRST
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_first() { f.write_str("first") } else { write!(f, "{:08x}", self.0) }
    }
}

impl FromStr for HistoryId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<HistoryId, Self::Err> {
        let id = u32::from_str_radix(text, 16).map_or(HistoryId::FIRST, HistoryId);
        Some(id).filter(|id| id.to_string() == text).ok_or("a history is `first` or 8 hexadecimal digits")
    }
}

/// The cluster's own histories, and the others that its jobs have found. Needs `Feature::Lineage`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Histories {
    /// The stamps. Each is an epoch of its own, one position after the previous one.
    pub lineage: Lineage,
    /// The histories that the cluster has begun, oldest first. At each destination, it writes the last one that exists there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own: Vec<HistoryId>,
    /// The histories of other writers at its destinations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<HistoryId, OtherHistory>,
}

/// A history that a copy of the cluster has written, or the cluster itself before it was reverted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OtherHistory {
    /// The job that found it.
    pub job: u32,
    /// When that was.
    pub found_ms: u64,
    /// When it had last been written then, by its writer's clock.
    pub written_ms: u64,
    /// An admin has accepted what it held up to this time.
    pub dismissed_ms: Option<u64>,
}

/// A change of the [`Histories`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum HistoryChange {
    /// Adds a stamp, unless the lineage has moved on. So a leader with an outdated map can declare no fork.
    Stamp {
        /// The head of the lineage that the job decided by.
        after: Point,
        /// Random.
        epoch: u64,
        /// A history that the cluster begins, because the one that it wrote has another writer.
        fork: Option<HistoryId>,
    },
    /// A job has found another history, or found that it was written again.
    Report {
        /// The job.
        job: u32,
        /// The history.
        history: HistoryId,
        /// When it was last written.
        written_ms: u64,
    },
    /// An admin accepts the other histories as they are.
    Dismiss,
}

impl Histories {
    pub(crate) fn is_default(&self) -> bool {
        *self == Histories::default()
    }

    /// Whether a round with this stamp may be the cluster's own. One without a stamp, or with one older than the lineage reaches,
    /// counts as such.
    #[must_use]
    pub fn includes(&self, stamp: Option<Point>) -> bool {
        let oldest = self.lineage.head().position.saturating_sub(EPOCHS_MAX as u64);
        stamp.is_none_or(|stamp| stamp.position < oldest || self.lineage.relation_of(stamp).is_included())
    }

    /// The other histories that no admin has dismissed.
    pub fn open_forks(&self) -> impl Iterator<Item = (HistoryId, &OtherHistory)> {
        self.others.iter().filter(|(_, other)| other.dismissed_ms.is_none()).map(|(id, other)| (*id, other))
    }

    /// Whether a history that was last written at this time needs a [`HistoryChange::Report`].
    #[must_use]
    pub fn is_news(&self, history: HistoryId, written_ms: u64) -> bool {
        self.others.get(&history).is_none_or(|other| other.dismissed_ms.is_some_and(|until| until < written_ms))
    }

    /// Whether what a history shares with the cluster's may be destroyed: it is dismissed, and has no writer.
    #[must_use]
    pub fn releases(&self, history: HistoryId, written_ms: u64, now: WallMs) -> bool {
        let dismissed_ms = self.others.get(&history).and_then(|other| other.dismissed_ms);
        dismissed_ms >= Some(written_ms) && now.0.saturating_sub(written_ms) >= QUIET_MS
    }

    pub(crate) fn change(&mut self, change: &HistoryChange, now: WallMs) {
        match *change {
            HistoryChange::Stamp { after, epoch, fork } if after == self.lineage.head() => {
                self.lineage.begin_epoch(epoch);
                self.lineage.advance_to(after.position + 1);
                self.own.extend(fork);
                self.own.drain(..self.own.len().saturating_sub(OWN_MAX));
            }
            HistoryChange::Report { job, history, written_ms } if self.is_news(history, written_ms) => {
                let stalest = self.others.iter().min_by_key(|(_, other)| other.written_ms).map(|(id, _)| *id);
                if let Some(stalest) = stalest.filter(|_| self.others.len() >= OTHERS_MAX) {
                    self.others.remove(&stalest);
                }
                self.others.insert(history, OtherHistory { job, found_ms: now.0, written_ms, dismissed_ms: None });
            }
            HistoryChange::Dismiss => {
                for other in self.others.values_mut() {
                    other.dismissed_ms.get_or_insert(now.0.max(other.written_ms));
                }
            }
            HistoryChange::Stamp { .. } | HistoryChange::Report { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(histories: &mut Histories, epoch: u64) -> Option<Point> {
        histories.change(&HistoryChange::Stamp { after: histories.lineage.head(), epoch, fork: None }, WallMs(0));
        Some(histories.lineage.head())
    }

    #[test]
    fn a_copy_knows_only_the_stamps_from_before_it_was_taken() {
        let mut original = Histories::default();
        let shared = stamp(&mut original, 1);
        let mut copy = original.clone();
        let (ours, theirs) = (stamp(&mut original, 2), stamp(&mut copy, 3));
        assert_eq!([None, shared, ours, theirs].map(|stamp| original.includes(stamp)), [true, true, true, false]);
        for epoch in 4..200 {
            stamp(&mut original, epoch);
            assert!(original.includes(shared) && original.includes(ours), "after epoch {epoch}");
        }
    }

    #[test]
    fn an_outdated_leader_declares_no_fork() {
        let mut histories = Histories::default();
        let late = HistoryChange::Stamp { after: histories.lineage.head(), epoch: 2, fork: Some(HistoryId(7)) };
        stamp(&mut histories, 1);
        histories.change(&late, WallMs(0));
        let json = serde_json::to_string(&histories).unwrap();
        assert_eq!(json, r#"{"lineage":{"ended":[],"head":{"epoch":1,"position":1}}}"#);
    }

    #[test]
    fn a_dismissal_lasts_until_the_history_is_written_again() {
        let (mut histories, history) = (Histories::default(), HistoryId(7));
        let report = |written_ms| HistoryChange::Report { job: 1, history, written_ms };
        histories.change(&report(10), WallMs(20));
        assert!(!histories.releases(history, 10, WallMs(u64::MAX)));
        histories.change(&HistoryChange::Dismiss, WallMs(30));
        histories.change(&report(30), WallMs(40));
        assert_eq!(histories.open_forks().count(), 0);
        assert_eq!([29, 30].map(|ms| histories.releases(history, 30, WallMs(QUIET_MS + ms))), [false, true]);
        histories.change(&report(31), WallMs(50));
        assert_eq!(histories.open_forks().count(), 1);
    }

    #[test]
    fn a_history_has_one_spelling() {
        assert_eq!(["first", "0000002a"].map(str::parse), [Ok(HistoryId::FIRST), Ok(HistoryId(42))]);
        assert!(["", "2a", "00000000", "0000002A", "+000002a"].iter().all(|text| text.parse::<HistoryId>().is_err()));
    }
}
