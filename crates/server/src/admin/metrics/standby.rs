//! How far a standby trails its source.

use crate::clock;
use crate::node::Node;
use crate::standby::local_checkpoint;
use telemetry::Registry;

/// Adds the lag, on a standby whose first load is complete.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let Some((id, _)) = node.shared.table().map.standby() else { return };
    if let Some(header) = local_checkpoint(node).filter(|header| header.restore == id && header.time_ms > 0) {
        let lag_ms = clock::wall().0.saturating_sub(header.time_ms);
        metrics.gauge("polder_standby_lag_seconds", "The age of the standby's data.", lag_ms as f64 / 1000.0);
    }
}
