//! An entry is committed only when a majority of the current members holds it durably; during a change of members, a
//! majority of both configurations. A removed node votes in no shard. A gateway gets neither a replica nor a vote.
//! Once the cluster map has recorded the end of a move, no other node joins the shard.

use super::{Broken, Print};
use crate::fault::Kind;
use crate::plan::Plan;
use cluster::{ClusterMap, Feature, Role};
use consensus::Membership;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};

/// The members of each shard, and the nodes that may be members.
#[derive(Default)]
pub struct Members {
    /// The memberships of all shards, each from the index of the entry that brought it.
    shards: BTreeMap<ShardId, BTreeMap<u64, Membership>>,
    /// The newest cluster map that any node has adopted: its version and its nodes, without gateways.
    cluster: (u64, BTreeSet<NodeId>),
    /// Shards that no longer exist, whose voters do not matter.
    gone: BTreeSet<ShardId>,
    /// The replicas of the shards that are not moving in that map.
    placed: BTreeMap<ShardId, Vec<u64>>,
    /// Whether every running node gets all heartbeats, and so knows when its map is outdated.
    has_reliable_heartbeats: bool,
}

impl Members {
    /// The shards at bootstrap.
    pub fn new(initial_members: BTreeMap<ShardId, Vec<NodeId>>, plan: &Plan) -> Members {
        let first = |voters| BTreeMap::from([(0, Membership::of_voters(voters))]);
        let shards = initial_members.into_iter().map(|(shard, voters)| (shard, first(voters))).collect();
        let is_harmless = |kind| matches!(kind, Kind::EngineError | Kind::Kill | Kind::RollingRestart | Kind::Split);
        let has_reliable_heartbeats = plan.rates.lose_one_in == 0 && plan.faults.iter().all(|f| is_harmless(f.kind));
        Members { shards, has_reliable_heartbeats, ..Members::default() }
    }

    /// A node adopted this cluster map.
    pub fn adopted(&mut self, map: &ClusterMap) -> Result<(), Broken> {
        if map.version <= self.cluster.0 {
            return Ok(());
        }
        let is_gateway = |id: &u64| map.nodes.get(id).is_some_and(|node| node.role == Role::Gateway);
        if let Some((shard, _)) = map.shards.iter().find(|(_, record)| record.replicas.iter().any(is_gateway)) {
            return Err(format!(
                "version {} of the cluster map gives a gateway a replica of shard {shard}",
                map.version
            ));
        }
        self.cluster = (map.version, map.nodes.keys().filter(|id| !is_gateway(id)).map(|id| NodeId(*id)).collect());
        self.gone = (0..map.next_shard).map(ShardId).filter(|shard| map.is_gone(*shard)).collect();
        let are_moves_final = map.cluster_version.allows(Feature::MoveClaims) || self.has_reliable_heartbeats;
        let placed = map.shards.iter().filter(|(_, record)| are_moves_final && !record.moving);
        self.placed = placed.map(|(shard, record)| (ShardId(*shard), record.replicas.clone())).collect();
        self.shards.keys().try_for_each(|shard| self.check_voters_are_members(*shard))
    }

    /// Every voter of a shard is a node of the cluster.
    fn check_voters_are_members(&self, shard: ShardId) -> Result<(), Broken> {
        let (version, nodes) = &self.cluster;
        let Some((_, members)) = self.shards.get(&shard).and_then(|known| known.last_key_value()) else {
            return Ok(());
        };
        let mut voters = members.voters.iter().chain(&members.voters_outgoing);
        match voters.find(|id| !nodes.contains(id)) {
            Some(outsider) if !nodes.is_empty() && !self.gone.contains(&shard) => {
                Err(format!("{outsider} votes in {shard}, and version {version} of the cluster map has no such node"))
            }
            _ => Ok(()),
        }
    }

    /// A new change of a shard that is not moving adds only the shard's replicas.
    fn check_newcomers(&self, shard: ShardId, index: u64, members: &Membership) -> Result<(), Broken> {
        let latest = self.shards.get(&shard).and_then(|known| known.last_key_value()).filter(|(at, _)| **at < index);
        let (Some((_, before)), Some(replicas)) = (latest, self.placed.get(&shard)) else { return Ok(()) };
        let before = before.members();
        match members.members().into_iter().find(|id| !before.contains(id) && !replicas.contains(&id.0)) {
            Some(outsider) => Err(format!("{outsider} joins {shard}, whose move to other nodes has ended")),
            None => Ok(()),
        }
    }

    /// A node applied a change of members.
    pub fn changed(&mut self, shard: ShardId, index: u64, members: Membership) -> Result<(), Broken> {
        self.check_newcomers(shard, index, &members)?;
        let known = self.shards.entry(shard).or_default();
        match known.get(&index) {
            Some(other) if *other != members => Err(format!(
                "the members of {shard} from {index} on are {members:?} on one node and {other:?} on another"
            )),
            _ => {
                known.insert(index, members);
                self.check_voters_are_members(shard)
            }
        }
    }

    /// Whether enough members hold an entry that was committed. A leader counts by the members that it has applied, and it applies one
    /// change before it proposes the next: so they are those of the last change up to the entry, or of the one before that.
    pub fn agree(&self, shard: ShardId, entry: &Print, holds: impl Fn(NodeId) -> bool) -> Result<(), Broken> {
        let Some(known) = self.shards.get(&shard) else { return Ok(()) };
        let mut candidates = known.range(..=entry.index).rev().take(2).map(|(_, members)| members);
        if candidates.any(|members| is_majority(members, &holds)) {
            return Ok(());
        }
        let members = known.range(..=entry.index).next_back().map(|(_, members)| members.members()).unwrap_or_default();
        let holders = members.iter().filter(|id| holds(**id)).count();
        let (index, term, of) = (entry.index, entry.term, members.len());
        Err(format!("entry {index} of {shard} in term {term} was committed on {holders} of {of} replicas"))
    }

    /// Checks that a leader and the followers that confirmed it are a majority. A barrier does not name its membership,
    /// so any that the shard has had will do.
    pub fn confirm(&self, shard: ShardId, leader: NodeId, others: &BTreeSet<NodeId>) -> Result<(), Broken> {
        let suffices = |members| is_majority(members, |id| id == leader || others.contains(&id));
        if self.shards.get(&shard).is_none_or(|known| known.values().any(suffices)) {
            return Ok(());
        }
        Err(format!("a read barrier of {shard} passed on {leader}, which {} others had confirmed since", others.len()))
    }
}

/// Whether some nodes are a majority of both the incoming and the outgoing voters.
fn is_majority(members: &Membership, is_among: impl Fn(NodeId) -> bool) -> bool {
    let most = |half: &[NodeId]| half.is_empty() || half.iter().filter(|id| is_among(**id)).count() > half.len() / 2;
    most(&members.voters) && most(&members.voters_outgoing)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn ids(list: &[u64]) -> Vec<NodeId> {
        list.iter().map(|id| NodeId(*id)).collect()
    }

    fn committed(members: &Members, index: u64, on: &[u64]) -> bool {
        let entry = Print { index, term: 2, sum: 0 };
        members.agree(SHARD, &entry, |id| on.contains(&id.0)).is_ok()
    }

    #[test]
    fn an_entry_needs_a_majority_of_the_members_of_its_time() {
        let mut members = Members::new(BTreeMap::from([(SHARD, ids(&[1, 2, 3]))]), &Plan::draw(1));
        assert!(!committed(&members, 5, &[1]) && committed(&members, 5, &[1, 3]));
        let joint = Membership { voters_outgoing: ids(&[1, 2, 3]), ..Membership::of_voters(ids(&[3, 4, 5])) };
        assert_eq!(members.changed(SHARD, 6, joint.clone()), Ok(()));
        assert_eq!(members.changed(SHARD, 8, Membership::of_voters(ids(&[3, 4, 5]))), Ok(()));
        assert!(committed(&members, 9, &[3, 4]) && !committed(&members, 9, &[1, 2]), "they had both to agree");
        assert!(committed(&members, 7, &[1, 2]), "the leader may not have applied the change yet");
        assert!(members.changed(SHARD, 6, Membership::of_voters(ids(&[1]))).is_err());
        assert_eq!(members.changed(SHARD, 6, joint), Ok(()));
    }

    #[test]
    fn a_barrier_needs_a_majority_with_its_leader() {
        let passes = |voters: &[u64], others: &[u64]| {
            let members = Members::new(BTreeMap::from([(SHARD, ids(voters))]), &Plan::draw(1));
            members.confirm(SHARD, NodeId(1), &ids(others).into_iter().collect()).is_ok()
        };
        assert!(passes(&[1], &[]) && passes(&[1, 2, 3], &[3]) && passes(&[1, 2, 3, 4, 5], &[2, 5]));
        assert!(!passes(&[1, 2, 3], &[]) && !passes(&[1, 2, 3], &[4]) && !passes(&[1, 2, 3, 4, 5], &[2]));
    }

    #[test]
    fn a_finished_move_is_not_undone() {
        let mut members = Members::new(BTreeMap::from([(SHARD, ids(&[1, 2, 3]))]), &Plan::draw(1));
        let mut map = cluster::bootstrap(crate::node::records(4, 0), 1);
        map.cluster_version = cluster::ClusterVersion::LATEST;
        map.shards.get_mut(&SHARD.0).unwrap().replicas = vec![1, 2, 3];
        assert_eq!(members.adopted(&map), Ok(()));
        let with_learner = Membership { learners: ids(&[4]), ..Membership::of_voters(ids(&[1, 2, 3])) };
        assert!(members.changed(SHARD, 5, with_learner.clone()).is_err_and(|why| why.starts_with("n4 joins")));
        map.version += 1;
        map.shards.get_mut(&SHARD.0).unwrap().moving = true;
        assert_eq!(members.adopted(&map), Ok(()));
        assert_eq!(members.changed(SHARD, 5, with_learner), Ok(()));
    }

    #[test]
    fn nobody_votes_whom_the_cluster_has_forgotten() {
        let mut members = Members::new(BTreeMap::from([(SHARD, ids(&[1, 2, 3]))]), &Plan::draw(1));
        let map = |version, nodes: &[u64]| {
            let mut map = cluster::bootstrap(crate::node::records(4, 0), 1);
            map.nodes.retain(|id, _| nodes.contains(id));
            map.version = version;
            map.shards.values_mut().for_each(|record| record.moving = true);
            map
        };
        assert_eq!(members.adopted(&map(1, &[1, 2, 3, 4])), Ok(()));
        assert_eq!(members.changed(SHARD, 5, Membership::of_voters(ids(&[1, 2, 4]))), Ok(()));
        assert_eq!(members.adopted(&map(2, &[1, 2, 4])), Ok(()));
        assert!(members.adopted(&map(3, &[1, 2])).is_err_and(|why| why.starts_with("n4 votes")));
        assert_eq!(members.adopted(&map(2, &[])), Ok(()), "somebody is late");
        assert!(members.changed(SHARD, 6, Membership::of_voters(ids(&[1, 2, 3]))).is_err());
    }
}
