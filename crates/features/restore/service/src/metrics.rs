//! How far a standby trails its source.

use host::Node;
use telemetry::Registry;

/// Adds the lag, on a standby whose first load is complete.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    if let Some(lag) = crate::standby::lag(node) {
        metrics.gauge("polder_standby_lag_seconds", "The age of the standby's data.", lag.as_secs_f64());
    }
}
