//! The names of objects.
//!
//! ```text
//!   polder-backup.json                       the marker: format and cluster
//!   job-000007-001/                          a timeline: job 7, first attempt
//!     rounds/000012/000012345                round 12,345, in a folder of a thousand
//!     data/000012/000012345-9f0c…            records or log entries, written while that round was open
//!     rounds/000012/000012000-000012249-….pack    the small objects of a folder that are named after these rounds
//! ```

use std::ops::RangeInclusive;

pub const MARKER: &str = "polder-backup.json";
pub const ROUNDS: &str = "rounds";
pub const DATA: &str = "data";
/// Rounds in one folder, so that finding the newest takes two short listings.
pub const GROUP: u64 = 1_000;

pub fn timeline(job: u32, number: u32) -> String {
    format!("job-{job:06}-{number:03}")
}

/// The job and the number of a timeline.
pub fn parse_timeline(name: &str) -> Option<(u32, u32)> {
    let (job, number) = name.strip_prefix("job-")?.split_once('-')?;
    Some((job.parse().ok()?, number.parse().ok()?)).filter(|(job, number)| timeline(*job, *number) == name)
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
