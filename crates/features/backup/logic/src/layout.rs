//! The names of objects.
//!
//! ```text
//!   polder-backup.json                       the marker: format and cluster
//!   job-000007-001/                          a timeline: job 7, first attempt
//!     rounds/000012/000012345                round 12,345, in a folder of a thousand
//!     data/000012/000012345-9f0c…            records or log entries, written while that round was open
//!     rounds/000012/000012000-000012249-….pack    the small objects of a folder that are named after these rounds
//!   job-000007-001-3fa9c2d1/                 a timeline of a later history
//!   histories/3fa9c2d1                       how that history began
//! ```

use cluster::HistoryId;
use std::fmt;
use std::ops::RangeInclusive;

pub const MARKER: &str = "polder-backup.json";
pub const HISTORIES: &str = "histories";
pub const ROUNDS: &str = "rounds";
pub const DATA: &str = "data";
/// Rounds in one folder, so that finding the newest takes two short listings.
pub const GROUP: u64 = 1_000;

/// The name of a timeline. Within a history, later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TimelineId {
    pub job: u32,
    pub number: u32,
    pub history: HistoryId,
}

impl TimelineId {
    pub fn parse(name: &str) -> Option<TimelineId> {
        let mut parts = name.strip_prefix("job-")?.split('-');
        let (job, number) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let history = parts.next().map_or(Ok(HistoryId::FIRST), str::parse).ok()?;
        Some(TimelineId { job, number, history }).filter(|id| id.to_string() == name)
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job-{:06}-{:03}", self.job, self.number)?;
        if self.history.is_first() { Ok(()) } else { write!(f, "-{}", self.history) }
    }
}

pub fn group(timeline: &str, kind: &str, group: u64) -> String {
    format!("{timeline}/{kind}/{group:06}")
}

pub fn round(timeline: &str, round: u64) -> String {
    format!("{}/{round:09}", group(timeline, ROUNDS, round / GROUP))
}

pub fn data(timeline: &str, round: u64, token: u64) -> String {
    format!("{}/{round:09}-{token:016x}", group(timeline, DATA, round / GROUP))
}

pub fn pack(folder: &str, rounds: &RangeInclusive<u64>, hash: u64) -> String {
    format!("{folder}/{:09}-{:09}-{hash:016x}.pack", rounds.start(), rounds.end())
}

/// The rounds of a pack, from the last part of its name; `None` for any other object.
pub fn pack_rounds(name: &str) -> Option<RangeInclusive<u64>> {
    let (first, rest) = name.strip_suffix(".pack")?.split_once('-')?;
    Some(first.parse().ok()?..=number(rest)?)
}

/// The round of an object, or the last round of a pack.
pub fn last_round(name: &str) -> Option<u64> {
    pack_rounds(name).map_or_else(|| number(name), |rounds| Some(*rounds.end()))
}

/// The folder of an object, and the last part of its name.
pub fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

/// The number of a group, the round of an object, or the first round of a pack, from the last part of its name.
pub fn number(name: &str) -> Option<u64> {
    name.split('-').next()?.parse().ok()
}
