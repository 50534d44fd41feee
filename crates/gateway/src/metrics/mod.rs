//! The request metrics and hot spots that all ports report to.

mod hot;
mod requests;

pub use hot::{HotRates, HotSpots, SampledKey};
pub use requests::{ErrorKind, Protocol, RequestCounts, RequestLabels, RequestMetrics, RequestScope, UNKNOWN_COMMAND};
