//! Command statistics, latency samples, the slow log and `MONITOR`.
//!
//! ```text
//!   Call ─┬─ answered locally ─▶ TimingBatch ─ end_batch ─┬─▶ LocalStats ─ flush ─▶ Stats, RequestMetrics
//!         └─ sent to shards ──▶ last answer ─ finish_call ┴─ over a threshold ─▶ SlowLog, LatencyEvents
//! ```
//!
//! The clock is read once per batch of commands. Commands that take constant or logarithmic time share the time since
//! the last reading equally; any other command ends the batch.

mod call;
mod latency;
mod metering;
mod monitors;
mod redact;
mod slow_log;
mod stats;

pub use call::Call;
pub use latency::LatencyEvents;
pub use monitors::Monitors;
pub(crate) use redact::redacted;
pub use slow_log::SlowLog;
pub use stats::{LocalStats, Stats};
