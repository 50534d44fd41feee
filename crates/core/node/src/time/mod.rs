//! The time by which keys and records expire.
//!
//! ```text
//!   wall clocks of all members ─ heartbeats ─▶ ClusterClock ─ cluster time ─▶ ShardTime ─ stamps ─▶ the shard's log
//! ```
//!
//! Invariants:
//! - Once a node has synchronised, its cluster time departs from the monotonic clock only as far as a majority of wall clocks does.
//! - A shard's time goes back only through a log entry, and only after everything that had expired was deleted.
//! - The retention time is never ahead of the cluster time, and follows no forward step within a day.
//!
//! Not here: leases and timeouts, which use the monotonic clock alone.

mod cluster_clock;
mod retention_clock;
mod shard_time;
#[cfg(test)]
mod tests;

pub use cluster_clock::{ClockState, ClockStatus, KnownTime};
pub(crate) use cluster_clock::{ClusterClock, Sample};
pub use shard_time::{REWIND_ABOVE_MS, ShardTime};
pub use state::sites::SkippedTime;
