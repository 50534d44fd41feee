//! Whether the cluster is a standby, and keeps up with its source.

use api::Finding;
use api::Severity::{Info, Warning};
use host::Node;
use std::time::Duration;

const LAG_MAX: Duration = Duration::from_secs(60);

/// `None` unless the cluster is a standby.
pub fn finding(node: &Node) -> Option<Finding> {
    node.shared.table().map.standby()?;
    Some(if crate::standby::lag(node).is_some_and(|lag| lag > LAG_MAX) {
        let remedy = "check that `polder backup restore --follow` runs, and `polder backup status` at the source";
        Finding::of_cluster(Warning, "standby-late", "the standby's data is over a minute old", remedy)
    } else {
        let remedy = "if its source is lost, run `polder backup restore --promote --from URL`";
        Finding::of_cluster(Info, "standby", "the cluster is a standby, and serves no clients", remedy)
    })
}
