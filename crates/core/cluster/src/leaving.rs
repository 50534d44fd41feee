//! Whether a node can be drained or removed.

use crate::admin_command::Refusal;
use crate::map::Shards;
use crate::topology::Topology;
use std::collections::BTreeSet;

impl Topology<'_> {
    /// The best data node to remove, if any can go without costing a shard a replica or a zone: the node with the highest number
    /// in the zone with most nodes.
    #[must_use]
    pub fn first_to_leave(self) -> Option<u64> {
        let data_nodes = || self.staying().filter(|node| self.role(*node).holds_data());
        let in_zone = |node: u64| data_nodes().filter(|other| self.zone(*other) == self.zone(node)).count();
        let spare = data_nodes().filter(|node| self.may_drain(*node).is_ok() && self.keeps_zones(*node));
        spare.max_by_key(|node| (in_zone(*node), *node))
    }

    /// Checks that enough other nodes can take a node's replicas.
    pub(crate) fn may_drain(self, node: u64) -> Result<(), Refusal> {
        self.known(node)?;
        if self.role(node).is_gateway() {
            return Err(Refusal::DrainsGateway(node));
        }
        let (left, replicas) = (self.staying().filter(|other| *other != node).count(), self.largest_factor());
        if left < replicas {
            return Err(self.too_few_nodes(left, replicas));
        }
        for (id, namespace) in self.namespaces.iter().filter(|(id, _)| self.may_hold(node, **id)) {
            let left = self.candidates(*id).filter(|other| *other != node).count();
            let replicas = usize::from(namespace.replication_factor);
            if left < replicas && namespace.regions.is_empty() {
                return Err(self.too_few_nodes(left, replicas));
            }
            if left < replicas {
                return Err(Refusal::NeededInRegions { namespace: namespace.name.clone(), left, replicas });
            }
            // A goal that is out of reach anyway must not keep the nodes of a lost region in the cluster.
            if let Some(shortage) = self.region_shortage(*id, |other| other != node)
                && self.check_survival(*id).is_ok()
            {
                return Err(Refusal::NeededToSurvive { node, shortage });
            }
        }
        Ok(())
    }

    /// Whether the replicas of every shard can be in as many zones without a node as with it.
    fn keeps_zones(self, node: u64) -> bool {
        self.namespaces.iter().all(|(id, namespace)| {
            let zones = |without: Option<u64>| {
                let nodes = self.holders(*id).filter(|other| Some(*other) != without);
                nodes.map(|node| self.zone(node)).collect::<BTreeSet<_>>().len()
            };
            zones(Some(node)) >= zones(None).min(usize::from(namespace.replication_factor))
        })
    }
}

/// Checks that removing a node loses no replica. `held` is [`crate::ClusterMap::held`] of the node.
pub(crate) fn check_spare(shards: &Shards, node: u64, held: usize) -> Result<(), Refusal> {
    let holds = || shards.iter().filter(|(_, shard)| shard.replicas.contains(&node));
    let only: Vec<u32> = holds().filter(|(_, shard)| shard.replicas.len() == 1).map(|(id, _)| *id).collect();
    if !only.is_empty() {
        return Err(Refusal::HoldsOnly { node, shards: only });
    }
    match holds().count() {
        0 if held > 0 => Err(Refusal::MayBeNeeded(node)),
        0 => Ok(()),
        replicas => Err(Refusal::StillHolds { node, replicas }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterMap;
    use crate::admin_command::AdminCommand;
    use crate::testing::{after, map, node};

    #[test]
    fn who_leaves_first_costs_no_zone() {
        let first = |zones: &[&str]| map(zones).topology().first_to_leave();
        assert_eq!(first(&["", "", "", ""]), Some(4));
        assert_eq!(first(&["", "", ""]), None, "there are three replicas");
        assert_eq!(first(&["a", "a", "b", "c"]), Some(2));
        assert_eq!(first(&["a", "a", "a", "b", "b", "c", "c"]), Some(3), "zones stay alike");
        assert_eq!(first(&["a", "b", "c", "d"]), Some(4), "three zones are enough");
    }

    #[test]
    fn a_node_that_its_region_needs_is_not_drained() {
        let in_eu = |zones: &[&str]| {
            let mut map = map(zones);
            map.nodes.values_mut().skip(1).for_each(|node| node.region = "eu".into());
            after(
                &map,
                AdminCommand::ConstrainRegions { namespace: "default".into(), regions: ["eu".to_owned()].into() },
            )
        };
        let map = in_eu(&["", "", "", ""]);
        let refusal = Refusal::NeededInRegions { namespace: "default".into(), left: 2, replicas: 3 };
        assert_eq!(map.after(&AdminCommand::Drain { node: 4 }), Err(refusal));
        assert_eq!(map.topology().first_to_leave(), Some(1));
        assert_eq!(
            in_eu(&["c", "a", "a", "b"]).topology().first_to_leave(),
            None,
            "node 1 is the third zone of the others"
        );
    }

    #[test]
    fn nothing_is_lost_with_a_node_that_is_forgotten() {
        let mut map = map(&["", "", "", ""]);
        map.shards.retain(|id, _| [2, 3].contains(id));
        let place = |shard, replicas: &[u64]| AdminCommand::Place { shard, replicas: replicas.into(), epoch: 1 };
        let forget = |map: &ClusterMap, node| map.after(&AdminCommand::RemoveNode { node }).map(|_| ());
        let moving = map.after(&place(2, &[1, 2])).unwrap().unwrap();
        assert_eq!(forget(&moving, 4), Err(Refusal::StillHolds { node: 4, replicas: 1 }), "s3 is there");
        let moving = moving.after(&place(3, &[1])).unwrap().unwrap();
        assert_eq!(forget(&moving, 4), Err(Refusal::MayBeNeeded(4)));
        let refused = forget(&moving, 1).unwrap_err();
        assert_eq!(refused, Refusal::HoldsOnly { node: 1, shards: vec![3] });
        assert!(refused.to_string().contains("the only replica of s3, which would be lost"), "{refused}");
    }

    /// Each command applies to the result of the previous ones.
    #[test]
    fn of_two_operators_the_second_is_told_what_the_first_has_done() {
        let map = map(&["", "", "", ""]);
        let drained = map.after(&AdminCommand::Drain { node: 4 }).unwrap().unwrap();
        assert_eq!(drained.after(&AdminCommand::Drain { node: 3 }), Err(Refusal::TooFewNodes { left: 2, replicas: 3 }));
        let more = drained.after(&AdminCommand::Replicate { namespace: None, replicas: 4 });
        assert_eq!(more, Err(Refusal::TooFewNodes { left: 3, replicas: 4 }));
        assert_eq!(
            drained.after(&AdminCommand::Undrain { node: 4 }).unwrap().unwrap().draining,
            map.draining,
            "the later one counts"
        );
        let admitted = map.after(&AdminCommand::Admit { node: 9, record: node(9, "") }).unwrap().unwrap();
        let gone = admitted.after(&AdminCommand::RemoveNode { node: 9 }).unwrap().unwrap();
        for late in
            [AdminCommand::Drain { node: 9 }, AdminCommand::Undrain { node: 9 }, AdminCommand::RemoveNode { node: 9 }]
        {
            assert_eq!(gone.after(&late), Err(Refusal::NoNode(9)));
        }
        assert_eq!(gone.after(&AdminCommand::Place { shard: 2, replicas: vec![9], epoch: 1 }), Err(Refusal::NoNode(9)));
    }
}
