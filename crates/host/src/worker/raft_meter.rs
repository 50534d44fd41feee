//! Measures a worker's Raft groups from their outputs: commit latency, elections and replication lag.

use crate::{Node, ReplicationLag};
use consensus::Role;
use node::{ConsensusSide, FollowerLag, StateEvent};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, ShardMap};
use storage::Disk;

/// How often replication lag is measured.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// The marks that are kept for one follower. Beyond that every second one is dropped.
const MARKS_MAX: usize = 128;

/// The measurements in progress of one worker.
#[derive(Debug, Default)]
pub struct RaftMeter {
    worker: usize,
    groups: ShardMap<Group>,
    /// For each follower that is behind, marks: the commit indexes that it lacks and when each was seen, oldest first.
    behind: BTreeMap<(ShardId, NodeId), Vec<(u64, Mono)>>,
    lag_due: Mono,
}

#[derive(Debug, Default)]
struct Group {
    /// The last index and the time of each uncommitted proposal. The state side limits their number.
    proposed: VecDeque<(u64, Mono)>,
    /// The latest term in which this node was a candidate.
    campaigned: u64,
    /// The latest term whose leader is known.
    led: u64,
}

impl RaftMeter {
    pub fn new(worker: usize) -> RaftMeter {
        RaftMeter { worker, ..RaftMeter::default() }
    }

    /// Sees an event of the consensus side.
    #[inline]
    pub fn observe(&mut self, node: &Node, event: &StateEvent, now: Mono) {
        match event {
            StateEvent::Proposed { shard, count, index, .. } if node.config.metrics.requests => {
                self.groups.get_or_default(*shard).proposed.push_back((index + count - 1, now));
            }
            StateEvent::Committed(shard, entries) => {
                let Some((group, last)) = self.groups.get_mut(shard).zip(entries.last()) else { return };
                while let Some((_, at)) = group.proposed.pop_front_if(|(index, _)| *index <= last.index) {
                    node.meters.commits.record(now.0.saturating_sub(at.0), 1);
                }
            }
            StateEvent::Role { shard, role, term, leader, .. } => {
                self.groups.get_or_default(*shard).change_role(node, *role, *term, leader.is_some());
            }
            StateEvent::Released(shard) => drop(self.groups.remove(shard)),
            _ => {}
        }
    }

    /// Publishes the followers' lag when that is due.
    pub fn tick<D: Disk + Clone>(&mut self, node: &Node, side: &ConsensusSide<D>, now: Mono) {
        if now >= self.lag_due {
            self.lag_due = now + LAG_INTERVAL;
            let lag = self.measure_lag(side.lagging_followers(), now);
            node.meters.lag_by_worker.lock().insert(self.worker, lag);
        }
    }

    fn measure_lag(
        &mut self,
        lagging: impl Iterator<Item = FollowerLag>,
        now: Mono,
    ) -> BTreeMap<NodeId, ReplicationLag> {
        let mut before = std::mem::take(&mut self.behind);
        let mut by_node = BTreeMap::<NodeId, ReplicationLag>::new();
        for FollowerLag { shard, node, matched, committed } in lagging {
            let mut marks = before.remove(&(shard, node)).unwrap_or_default();
            marks.retain(|(index, _)| matched < *index);
            if marks.len() == MARKS_MAX {
                marks = marks.into_iter().step_by(2).collect();
            }
            marks.push((committed, now));
            let since = marks[0].1;
            self.behind.insert((shard, node), marks);
            let lag = ReplicationLag { entries: committed - matched, time: now.since(since) };
            by_node.entry(node).or_default().add(lag);
        }
        by_node
    }
}

impl Group {
    fn change_role(&mut self, node: &Node, role: Role, term: u64, has_leader: bool) {
        // Another leader's entries may take the places of these.
        self.proposed.clear();
        let meters = &node.meters;
        // The only voter of a group becomes its leader without being seen as a candidate.
        if matches!(role, Role::Candidate | Role::Leader) && std::mem::replace(&mut self.campaigned, term) != term {
            meters.elections_started.fetch_add(1, Relaxed);
        }
        if has_leader && std::mem::replace(&mut self.led, term) != term {
            meters.leader_changes.fetch_add(1, Relaxed);
            meters.elections_won.fetch_add((role == Role::Leader).into(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_in_time_grows_only_while_a_follower_lacks_what_it_lacked_before() {
        let mut meter = RaftMeter::default();
        let mut measure = |second: u64, matched, committed| {
            let follower = FollowerLag { shard: ShardId(1), node: NodeId(2), matched, committed };
            let lag = meter.measure_lag([follower].into_iter(), Mono(second * 1_000_000_000))[&NodeId(2)];
            (lag.entries, lag.time.as_secs())
        };
        let measured =
            [measure(1, 8, 10), measure(2, 18, 20), measure(3, 19, 30), measure(4, 19, 40), measure(5, 48, 50)];
        assert_eq!(measured, [(2, 0), (2, 0), (11, 1), (21, 2), (2, 0)]);
        let steady: Vec<_> = (100..400).map(|second| measure(second, second - 60, second).1).collect();
        assert_eq!(steady[60..], [59; 240], "a follower that stays a minute behind");
    }
}
