//! The names of objects.
//!
//! ```text
//!   polder-backup.json                       the marker: format and cluster
//!   job-000007-001/                          a timeline: job 7, first attempt
//!     rounds/000012/000012345                round 12,345, in a folder of a thousand
//!     data/000012/000012345-9f0c…            records or log entries, written while that round was open
//! ```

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

/// The number of a group, or the round of an object, from the last part of its name.
pub fn number(name: &str) -> Option<u64> {
    name.split('-').next()?.parse().ok()
}
