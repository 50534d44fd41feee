//! The operators' tasks as data: nodes join and leave, and all are upgraded. Few seeds draw any. They have a random
//! stream of their own, so that they do not change the rest of a plan.

use crate::fault::{Fault, Kind};
use cluster::ClusterVersion;
use std::fmt;
use std::time::Duration;
use stdx::{NodeId, Rng};

/// Separates the operators' random stream from the rest of the plan.
const STREAM: u64 = 0x7570_6b65_6570;
/// One seed in so many has operators.
const ONE_IN: u64 = 3;
/// An upgrade begins below this cluster version. Another bound would change the plans of recorded seeds.
const UPGRADES_BELOW: u64 = cluster::Feature::Version25 as u64;
/// Nodes that join, and nodes that leave, at most.
const NODES_MAX: u64 = 2;
/// The replication factor, if there are that many initial members.
pub const REPLICAS: u64 = 3;
/// No task begins earlier.
const CALM_MS: u64 = 1_500;
/// The faults of joining nodes. A plan's schedule covers only the initial members.
const TROUBLES: [Kind; 6] =
    [Kind::Kill, Kind::KillAtEffect, Kind::KillInWrite, Kind::Pause, Kind::DiskLost, Kind::OneWayCut];
/// The most faults of each joining node.
const TROUBLES_MAX: u64 = 4;

/// One seed in so many takes backups.
const BACKUP_ONE_IN: u64 = 8;
/// Separates the archivist's random stream from that of the other chores.
const BACKUP_STREAM: u64 = 0x6261_636b_7570;

/// The number of the gateway node, which no other node reaches.
pub const GATEWAY: NodeId = NodeId(100);
/// One seed in so many has a gateway.
const GATEWAY_ONE_IN: u64 = 5;
/// Separates the gateway's random stream from that of the other chores.
const GATEWAY_STREAM: u64 = 0x0067_6174_6577_6179;
/// The faults of a gateway, which has no disk.
const GATEWAY_TROUBLES: [Kind; 5] = [Kind::Kill, Kind::KillAtEffect, Kind::Pause, Kind::OneWayCut, Kind::Partition];

/// One seed in so many has a client that restores namespaces.
const RESTORE_ONE_IN: u64 = 10;
/// Separates the restorer's random stream from that of the other chores.
const RESTORE_STREAM: u64 = 0x0072_6573_746f_7265;

/// One seed in so many has an auditor.
const AUDIT_ONE_IN: u64 = 8;
/// Separates the auditor's random stream from that of the other chores.
const AUDIT_STREAM: u64 = 0x0061_7564_6974;

/// One seed in so many has storage quotas and privacy rules.
const POLICIES_ONE_IN: u64 = 6;
/// Separates their random stream from that of the other chores.
const POLICIES_STREAM: u64 = 0x7175_6f74_6173;

/// All tasks of the operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upkeep {
    /// The highest cluster version that the initial members' release supports. Later releases support the latest.
    pub begins: ClusterVersion,
    /// The tasks, each with its own start time.
    pub chores: Vec<Chore>,
}

/// A task that operators retry until it is done, whatever faults occur.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Chore {
    /// When it begins, after the start.
    pub at: Duration,
    /// Its kind.
    pub work: Work,
    /// A number that decides the details.
    pub dice: u64,
}

/// The kind of a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// A new node joins.
    Join(NodeId),
    /// An initial member is drained and removed.
    Leave(NodeId),
    /// All nodes are restarted with a later release, and then the cluster version is raised.
    Upgrade,
    /// Backups are scheduled, and restored to random times.
    Backup,
    /// A gateway joins, serves clients for a while, and is killed for good.
    Gateway,
    /// Namespaces are restored, one after another.
    Restore,
    /// The audit log is turned on and used.
    Audit,
    /// Storage quotas and privacy rules are set and removed.
    Policies,
}

impl Default for Upkeep {
    fn default() -> Upkeep {
        Upkeep { begins: ClusterVersion::LATEST, chores: Vec::new() }
    }
}

impl Upkeep {
    /// The tasks of a seed, for a cluster with `nodes` initial members and a faulty phase of this length.
    pub fn draw(seed: u64, nodes: u64, faulty: Duration) -> Upkeep {
        let mut upkeep = Upkeep::draw_members(seed, nodes, faulty);
        for (work, stream, one_in) in [
            (Work::Backup, BACKUP_STREAM, BACKUP_ONE_IN),
            (Work::Gateway, GATEWAY_STREAM, GATEWAY_ONE_IN),
            (Work::Restore, RESTORE_STREAM, RESTORE_ONE_IN),
            (Work::Audit, AUDIT_STREAM, AUDIT_ONE_IN),
            (Work::Policies, POLICIES_STREAM, POLICIES_ONE_IN),
        ] {
            let mut rng = Rng::new(seed ^ stream);
            if rng.one_in(one_in) {
                let delay_ms = if work == Work::Gateway { rng.below(CALM_MS) } else { 0 };
                upkeep.chores.push(Chore { at: Duration::from_millis(CALM_MS + delay_ms), work, dice: rng.next_u64() });
            }
        }
        upkeep
    }

    /// The chores that concern nodes with data.
    fn draw_members(seed: u64, nodes: u64, faulty: Duration) -> Upkeep {
        let mut rng = Rng::new(seed ^ STREAM);
        let mut upkeep = Upkeep::default();
        if !rng.one_in(ONE_IN) {
            return upkeep;
        }
        let begin = |rng: &mut Rng| Duration::from_millis(CALM_MS + rng.below(faulty.as_millis() as u64 / 2));
        let mut works: Vec<Work> = (1..=rng.below(NODES_MAX + 1)).map(|i| Work::Join(NodeId(nodes + i))).collect();
        let (leaving, first) = (rng.below(NODES_MAX + 1), rng.below(nodes));
        works.extend((0..leaving.min(nodes)).map(|i| Work::Leave(NodeId(1 + (first + i) % nodes))));
        if works.is_empty() || rng.one_in(2) {
            upkeep.begins = ClusterVersion(rng.range(ClusterVersion::FIRST.0.into(), UPGRADES_BELOW) as u32);
            works.push(Work::Upgrade);
        }
        upkeep.chores =
            works.into_iter().map(|work| Chore { at: begin(&mut rng), work, dice: rng.next_u64() }).collect();
        upkeep.fit(nodes);
        upkeep
    }

    /// Drops the tasks that are impossible with `nodes` initial members: shards keep their number of replicas.
    pub fn fit(&mut self, nodes: u64) {
        let joins = self.chores.iter().filter(|chore| matches!(chore.work, Work::Join(_))).count() as u64;
        let mut spare = (nodes + joins).saturating_sub(nodes.min(REPLICAS));
        self.chores.retain(|chore| {
            let Work::Leave(node) = chore.work else { return true };
            let is_possible = node.0 <= nodes && spare > 0;
            spare -= u64::from(is_possible);
            is_possible
        });
        if !self.chores.iter().any(|chore| chore.work == Work::Upgrade) {
            self.begins = ClusterVersion::LATEST;
        }
    }

    /// Faults of the nodes that join.
    pub fn troubles(&self, seed: u64, faulty: Duration) -> Vec<Fault> {
        let mut rng = Rng::new(seed.rotate_left(32) ^ STREAM);
        let mut faults = Vec::new();
        for chore in &self.chores {
            let (node, kinds, peers): (_, &[Kind], _) = match chore.work {
                Work::Join(node) => (node, &TROUBLES, node.0 - 1),
                Work::Gateway => (GATEWAY, &GATEWAY_TROUBLES, 1),
                Work::Leave(_) | Work::Upgrade | Work::Backup | Work::Restore | Work::Audit | Work::Policies => {
                    continue;
                }
            };
            let left = faulty.saturating_sub(chore.at).as_millis() as u64;
            for _ in 0..rng.below(TROUBLES_MAX + 1) {
                faults.push(Fault {
                    at: chore.at + Duration::from_millis(rng.below(left.max(1))),
                    kind: kinds[rng.below(kinds.len() as u64) as usize],
                    node,
                    peer: NodeId(1 + rng.below(peers)),
                    // Long enough for a disk to be lost.
                    lasts: Duration::from_millis(rng.range(1_500, 4_000)),
                    dice: rng.next_u64(),
                });
            }
        }
        faults
    }
}

impl fmt::Display for Upkeep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.begins != ClusterVersion::LATEST {
            writeln!(f, "the initial members support cluster versions up to {}", self.begins)?;
        }
        self.chores.iter().try_for_each(|chore| writeln!(f, "  {:>8.3} s  {}", chore.at.as_secs_f64(), chore.work))
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Backup => write!(f, "an archivist starts"),
            Work::Join(node) => write!(f, "{node} joins"),
            Work::Leave(node) => write!(f, "{node} is drained and removed"),
            Work::Restore => write!(f, "namespaces are restored"),
            Work::Audit => write!(f, "an auditor starts"),
            Work::Policies => write!(f, "storage quotas and privacy rules are set and removed"),
            Work::Upgrade => write!(f, "all nodes are upgraded"),
            Work::Gateway => write!(f, "gateway {GATEWAY} joins, is killed for good, and is removed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enough_nodes_stay_for_all_replicas() {
        let chore = |work| Chore { at: Duration::ZERO, work, dice: 0 };
        let left = |nodes, works: &[Work]| {
            let mut upkeep =
                Upkeep { begins: ClusterVersion::FIRST, chores: works.iter().copied().map(chore).collect() };
            upkeep.fit(nodes);
            upkeep.chores.len()
        };
        let (leave, join) = (|node| Work::Leave(NodeId(node)), |node| Work::Join(NodeId(node)));
        assert_eq!((left(3, &[leave(1)]), left(4, &[leave(1), leave(2)])), (0, 1));
        assert_eq!((left(3, &[leave(1), join(4)]), left(1, &[leave(1), join(2)])), (2, 2));
        assert_eq!(left(3, &[leave(5), join(6)]), 1, "there is no such founder");
    }

    #[test]
    fn every_kind_of_work_is_drawn() {
        let all: Vec<Upkeep> = (0..200).map(|seed| Upkeep::draw(seed, 3, Duration::from_secs(10))).collect();
        let some = |is: fn(&Work) -> bool| all.iter().filter(|u| u.chores.iter().any(|c| is(&c.work))).count();
        assert!(some(|w| matches!(w, Work::Join(_))) > 10 && some(|w| matches!(w, Work::Leave(_))) > 10);
        assert!(
            some(|w| matches!(w, Work::Upgrade)) > 10
                && some(|w| !matches!(w, Work::Gateway | Work::Backup | Work::Restore | Work::Audit | Work::Policies))
                    < 100
        );
        assert!(some(|w| *w == Work::Gateway) > 10 && some(|w| *w == Work::Audit) > 10);
    }
}
