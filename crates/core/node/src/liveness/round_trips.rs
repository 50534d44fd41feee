//! When a heartbeat lists the sender's round trips to all nodes, and when the lists of all nodes are compared.
//!
//! Doing either at every heartbeat costs each node N² bytes or comparisons. So both happen at once after a significant change, and
//! otherwise once per refresh period, which grows with N. The refresh repairs lost heartbeats and follows small changes.

use cluster::health::{RoundTrips, SLOW_US_MIN, Sign};
use std::sync::Arc;
use stdx::NodeId;

/// Peers per tick that get an unchanged list. In a cluster of three nodes, every heartbeat has it.
const REFRESHES_PER_TICK: usize = 2;
/// Round trips below this many microseconds affect no verdict, neither their own nor as the median of others.
const NEGLIGIBLE_US: u64 = SLOW_US_MIN / 5;
/// A round trip has changed significantly when it differs by more than one part in this many.
const SIGNIFICANT_PARTS: u64 = 4;

/// Whether tick number `round` refreshes the peer at `position` among `peers`.
pub fn is_refresh_due(round: u64, position: usize, peers: usize) -> bool {
    (round + position as u64).is_multiple_of(peers.div_ceil(REFRESHES_PER_TICK).max(1) as u64)
}

/// Whether two lists name different nodes, or a round trip differs significantly.
pub fn differ(old: &Arc<RoundTrips>, new: &Arc<RoundTrips>) -> bool {
    let time_differs = |times: (&Option<u64>, &Option<u64>)| match times {
        (Some(a), Some(b)) => *a.max(b) >= NEGLIGIBLE_US && a.abs_diff(*b) > a.min(b) / SIGNIFICANT_PARTS,
        (a, b) => a != b,
    };
    !Arc::ptr_eq(old, new) && (!old.keys().eq(new.keys()) || old.values().zip(new.values()).any(time_differs))
}

/// The result of the last comparison of all nodes' round trips, with its inputs.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The version of the cluster map, whose roles decide which nodes are compared.
    pub map_version: u64,
    /// The nodes whose lists were compared.
    pub observers: Vec<NodeId>,
    /// Whether a list has changed significantly since.
    pub is_stale: bool,
    /// The signs that may mean trouble.
    pub signs: Vec<Sign>,
}
