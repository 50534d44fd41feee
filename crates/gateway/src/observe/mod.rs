//! Command statistics, latency samples, the slow log and `MONITOR`; request metrics and hot spots.
//!
//! ```text
//!   Call ─┬─ answered locally ─▶ TimingBatch ─ end_batch ─┬─▶ LocalStats ─ flush ─▶ Stats, RequestMetrics
//!         └─ sent to shards ──▶ last answer ─ finish_call ┴─ over a threshold ─▶ SlowLog, LatencyEvents
//! ```
//!
//! The clock is read once per batch of commands. Commands that take constant or logarithmic time share the time since
//! the last reading equally; any other command ends the batch.

mod call;
mod hot;
mod latency;
mod metering;
mod monitors;
mod redact;
mod requests;
mod slow_log;
mod stats;

pub use call::Call;
pub(super) use call::TimingBatch;
pub use hot::{HotRates, HotSpots, SampledKey};
pub use latency::LatencyEvents;
pub use monitors::Monitors;
pub(crate) use redact::redacted;
pub use requests::{ErrorKind, Protocol, RequestCounts, RequestLabels, RequestMetrics, RequestScope, UNKNOWN_COMMAND};
pub use slow_log::SlowLog;
pub use stats::{LocalStats, Stats};
