//! Metrics: histograms that hot paths record into, and the registry that a scrape is rendered from.
//!
//! ```text
//!   atomics, Histograms ──▶ collector functions ──▶ Registry ──▶ prometheus-client ──▶ /metrics
//!   (owned by what they count)  (run on each scrape)
//! ```
//!
//! To add a metric, add one line to a collector. docs/reference/metrics.md is generated from those lines:
//!
//! ```
//! let mut metrics = telemetry::Registry::default();
//! metrics.gauge("polder_ready", "Whether the node can serve.", true);
//! metrics.counters("polder_requests_total", "Requests.").set(&[("protocol", "redis")], 7);
//! assert!(metrics.render().ends_with("polder_requests_total{protocol=\"redis\"} 7\n"));
//! ```
//!
//! Invariants: recording takes no lock and does not involve the registry; no label value can break a page.
//!
//! Not here: which metrics exist, clocks, HTTP.

mod durations;
mod histogram;
mod registry;
mod striped;
mod top_k;

pub use durations::{DurationCounts, Durations};
pub use histogram::Histogram;
pub use registry::{CONTENT_TYPE, Collecting, Collector, Family, Number, Registry};
pub use striped::{Counter, Striped};
pub use top_k::{Tally, TopK};
