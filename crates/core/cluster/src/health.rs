//! Detects slow nodes and partial partitions from the health samples of all nodes. Every node applies the same rules to nearly
//! the same samples, so they agree without coordination.
//!
//! | trouble | seen by | when |
//! |---|---|---|
//! | a slow disk | the node itself | a sync of its log takes four times as long as the median of the others, and 50 ms |
//! | a slow network | a majority of those that measure it | a round trip to it takes four times as long as their median to the others, and 50 ms |
//! | a cut | a third node | one of two nodes is not answered by the other, though the third is answered by both |
//!
//! If most nodes are slow, so is the median, and no node counts as slow.
//!
//! Not here: how long a symptom must last before it counts (`node::Liveness`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::NodeId;

/// A sync or round trip below this many microseconds is never slow: clients hardly notice which node leads.
pub const SLOW_US_MIN: u64 = 50_000;
/// A node is slow from this multiple of the other nodes' median.
const TIMES_SLOWER: u64 = 4;

/// The nodes that answer a node, with the microseconds of a round trip where they are known.
pub type RoundTrips = BTreeMap<NodeId, Option<u64>>;

/// A node's recent measurements, which it sends to its peers.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct HealthSample {
    /// How long a sync of its slowest log takes, in microseconds; `None` before the first.
    pub sync_us: Option<u64>,
    /// Free space of its fullest log, in bytes of entries.
    pub free_bytes: u64,
    /// The nodes that answer it.
    pub reaches: Arc<RoundTrips>,
}

/// A fault of a live node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trouble {
    /// Syncs of its log take long.
    SlowDisk,
    /// Round trips to it take long.
    SlowNetwork,
    /// A partial partition: one of the two nodes does not reach the other, though a third reaches both.
    CutFrom(NodeId),
}

/// A duration and its threshold, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Measured {
    /// The measured duration.
    pub us: u64,
    /// The duration from which it counts as slow; never zero.
    pub bound_us: u64,
}

/// The evidence for or against one fault of one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sign {
    /// The node.
    pub node: NodeId,
    /// The fault.
    pub trouble: Trouble,
    /// The measurement. Without one, the sign itself shows the fault.
    pub measured: Option<Measured>,
    /// The observing nodes, sorted.
    pub by: Vec<NodeId>,
}

impl Sign {
    /// Whether it shows a fault. A node that `already` has the fault must fall below half the threshold to clear it.
    #[must_use]
    pub fn is_bad(&self, already: bool) -> bool {
        self.measured.is_none_or(|m| m.us >= if already { m.bound_us / 2 } else { m.bound_us })
    }
}

/// Slow networks and cuts, by the round trips that the live nodes measured. Takes time quadratic in the number of nodes.
#[must_use]
pub fn network_signs(views: &BTreeMap<NodeId, &HealthSample>) -> Vec<Sign> {
    let mut all = networks(views);
    all.extend(cuts(views));
    all
}

/// Compares each node's sync time with the others', if a majority of the cluster has reported one.
#[must_use]
pub fn disk_signs(views: &BTreeMap<NodeId, &HealthSample>, nodes: usize) -> Vec<Sign> {
    let times = Times::new(views.iter().filter_map(|(id, view)| Some((*id, view.sync_us?))));
    if 2 * times.all.len() <= nodes {
        return Vec::new();
    }
    let sign = |(node, measured)| Sign { node, trouble: Trouble::SlowDisk, measured: Some(measured), by: vec![node] };
    times.measured().map(sign).collect()
}

/// Compares the round trips to each node with those to the others, as a majority of its observers measure them.
fn networks(views: &BTreeMap<NodeId, &HealthSample>) -> Vec<Sign> {
    let mut seen: BTreeMap<NodeId, Vec<(NodeId, Measured)>> = BTreeMap::new();
    for (observer, view) in views {
        let times = Times::new(view.reaches.iter().filter_map(|(id, us)| Some((*id, (*us)?))));
        times.measured().for_each(|(node, measured)| seen.entry(node).or_default().push((*observer, measured)));
    }
    let sign = |(node, mut seen): (NodeId, Vec<(NodeId, Measured)>)| {
        // Take the majority that measures it slowest, and the lowest of their measurements.
        seen.sort_by_key(|(_, m)| Reverse(m.us.saturating_mul(1_000) / m.bound_us));
        seen.truncate(seen.len() / 2 + 1);
        let measured = seen.last().map(|(_, measured)| *measured)?;
        let mut by: Vec<NodeId> = seen.iter().map(|(observer, _)| *observer).collect();
        by.sort_unstable();
        Some(Sign { node, trouble: Trouble::SlowNetwork, measured: Some(measured), by })
    };
    seen.into_iter().filter_map(sign).collect()
}

/// Both ends of each partial partition.
fn cuts(views: &BTreeMap<NodeId, &HealthSample>) -> Vec<Sign> {
    let reached = views.values().flat_map(|view| view.reaches.keys());
    let known: BTreeSet<NodeId> = views.keys().chain(reached).copied().collect();
    let mut pairs: BTreeMap<(NodeId, NodeId), Vec<NodeId>> = BTreeMap::new();
    for (here, view) in views {
        for there in known.iter().filter(|id| *id != here && !view.reaches.contains_key(id)) {
            let reaches_both =
                |view: &HealthSample| view.reaches.contains_key(here) && view.reaches.contains_key(there);
            let by: Vec<NodeId> = views.iter().filter(|(_, view)| reaches_both(view)).map(|(id, _)| *id).collect();
            if !by.is_empty() {
                pairs.insert((*here, *there), by.clone());
                pairs.insert((*there, *here), by);
            }
        }
    }
    let sign = |((node, from), by)| Sign { node, trouble: Trouble::CutFrom(from), measured: None, by };
    pairs.into_iter().map(sign).collect()
}

/// The durations of several nodes, for comparing each with the rest.
struct Times {
    all: Vec<(NodeId, u64)>,
    sorted: Vec<u64>,
}

impl Times {
    fn new(all: impl Iterator<Item = (NodeId, u64)>) -> Times {
        let all: Vec<(NodeId, u64)> = all.collect();
        let mut sorted: Vec<u64> = all.iter().map(|(_, us)| *us).collect();
        sorted.sort_unstable();
        Times { all, sorted }
    }

    /// Each duration with its threshold; empty if there is no other node to compare with.
    fn measured(&self) -> impl Iterator<Item = (NodeId, Measured)> + '_ {
        self.all.iter().filter_map(|(id, us)| Some((*id, Measured { us: *us, bound_us: self.bound(*us)? })))
    }

    /// The threshold for one of the durations, from the median of the rest. Of two medians the longer one counts.
    fn bound(&self, us: u64) -> Option<u64> {
        let own = self.sorted.partition_point(|other| *other < us);
        let middle = self.sorted.len().checked_sub(1)? / 2;
        let median = self.sorted.get(if middle < own { middle } else { middle + 1 })?;
        Some(median.saturating_mul(TIMES_SLOWER).max(SLOW_US_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Rng;

    const MS: u64 = 1_000;

    /// Nodes from 1 on, each with the time of a sync and of the round trips to all nodes from 1 on, in milliseconds; 0 where there is
    /// no answer.
    fn cluster(nodes: &[(u64, &[u64])]) -> BTreeMap<NodeId, HealthSample> {
        let health_sample = |(id, (sync, trips)): (u64, &(u64, &[u64]))| {
            let trips = (1..).map(NodeId).zip(*trips).filter(|(to, ms)| to.0 != id && **ms > 0);
            let reaches = trips.map(|(to, ms)| (to, Some(ms * MS))).collect();
            (NodeId(id), HealthSample { sync_us: Some(sync * MS), free_bytes: 0, reaches: Arc::new(reaches) })
        };
        (1..).zip(nodes).map(health_sample).collect()
    }

    fn bad(nodes: &[(u64, &[u64])]) -> Vec<(u64, Trouble, Vec<u64>)> {
        let views = cluster(nodes);
        let views = views.iter().map(|(id, view)| (*id, view)).collect();
        let bad =
            disk_signs(&views, nodes.len()).into_iter().chain(network_signs(&views)).filter(|sign| sign.is_bad(false));
        bad.map(|sign| (sign.node.0, sign.trouble, sign.by.iter().map(|id| id.0).collect())).collect()
    }

    const NEAR: &[u64] = &[1, 1, 1];
    const NONE: [(u64, Trouble, Vec<u64>); 0] = [];

    #[test]
    fn a_disk_is_slow_beside_those_of_the_others() {
        assert_eq!(bad(&[(100, NEAR), (1, NEAR), (2, NEAR)]), [(1, Trouble::SlowDisk, vec![1])]);
        assert_eq!(bad(&[(49, NEAR), (1, NEAR), (2, NEAR)]), NONE, "nobody notices that");
        assert_eq!(bad(&[(100, NEAR), (26, NEAR), (1, NEAR)]), NONE, "of two medians the longer counts");
        assert_eq!(bad(&[(100, NEAR), (100, NEAR), (1, NEAR)]), NONE, "most are");
        assert_eq!(bad(&[(100, &[1]), (1, &[1])]), [(1, Trouble::SlowDisk, vec![1])], "beside one other");
    }

    #[test]
    fn a_network_is_slow_if_most_see_it() {
        let far = bad(&[(1, &[0, 90, 90]), (1, &[90, 0, 1]), (1, &[90, 1, 0])]);
        assert_eq!(far, [(1, Trouble::SlowNetwork, vec![2, 3])], "it sees all others equally far");
        assert_eq!(bad(&[(1, &[0, 1, 90]), (1, &[1, 0, 1]), (1, &[90, 1, 0])]), NONE, "one link is no node");
        assert_eq!(bad(&[(1, &[0, 90, 90]), (1, &[90, 0, 90]), (1, &[90, 90, 0])]), NONE, "all are far");
    }

    #[test]
    fn a_cut_is_seen_by_whom_both_answer() {
        let (one, three) = (Trouble::CutFrom(NodeId(1)), Trouble::CutFrom(NodeId(3)));
        let cut = [(1, three, vec![2]), (3, one, vec![2])];
        assert_eq!(bad(&[(1, &[0, 1, 0]), (1, &[1, 0, 1]), (1, &[0, 1, 0])]), cut);
        assert_eq!(bad(&[(1, &[0, 1, 0]), (1, &[1, 0, 1]), (1, &[1, 1, 0])]), cut, "in one direction");
        assert_eq!(bad(&[(1, &[0, 1, 0]), (1, &[1, 0, 1])]), cut, "by a node that does not hear the third");
        assert_eq!(bad(&[(1, &[0, 1, 0]), (1, &[1, 0, 0])]), NONE, "the third is dead");
        assert_eq!(bad(&[(1, &[0, 0, 0]), (1, &[0, 0, 1]), (1, &[0, 1, 0])]), NONE, "nobody reaches both sides");
    }

    /// However the times are spread: at most half of the disks are slower than the others.
    #[test]
    fn most_nodes_are_never_slow() {
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let nodes = rng.range(1, 10);
            let mut draw = || if rng.one_in(2) { 1 + rng.below(400) } else { 1 };
            let trips: Vec<Vec<u64>> = (0..nodes).map(|_| (0..nodes).map(|_| draw()).collect()).collect();
            let drawn: Vec<(u64, &[u64])> = trips.iter().map(|trips| (draw(), trips.as_slice())).collect();
            let found = bad(&drawn);
            let slow = found.iter().filter(|(_, trouble, _)| *trouble == Trouble::SlowDisk).count() as u64;
            assert!(2 * slow <= nodes, "{drawn:?}: {found:?}");
        }
    }
}
