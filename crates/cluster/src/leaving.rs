//! Whether the cluster can do without a node.

use crate::map::ClusterMap;
use crate::order::Refusal;

impl ClusterMap {
    /// Makes sure that nothing is lost with a node that is forgotten.
    pub(crate) fn spare(&self, node: u64) -> Result<(), Refusal> {
        let holds = || self.shards.iter().filter(|(_, shard)| shard.replicas.contains(&node));
        let only: Vec<u32> = holds().filter(|(_, shard)| shard.replicas.len() == 1).map(|(id, _)| *id).collect();
        if !only.is_empty() {
            return Err(Refusal::HoldsOnly { node, shards: only });
        }
        match holds().count() {
            0 if self.held(node) > 0 => Err(Refusal::MayBeNeeded(node)),
            0 => Ok(()),
            replicas => Err(Refusal::StillHolds { node, replicas }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::Order;
    use crate::testing::{map, node};

    #[test]
    fn nothing_is_lost_with_a_node_that_is_forgotten() {
        let mut map = map(&["", "", "", ""]);
        map.shards.retain(|id, _| [2, 3].contains(id));
        let place = |shard, replicas: &[u64]| Order::Place { shard, replicas: replicas.into(), epoch: 1 };
        let forget = |map: &ClusterMap, node| map.after(&Order::Forget { node }).map(|_| ());
        let moving = map.after(&place(2, &[1, 2])).unwrap().unwrap();
        assert_eq!(forget(&moving, 4), Err(Refusal::StillHolds { node: 4, replicas: 1 }), "s3 is there");
        let moving = moving.after(&place(3, &[1])).unwrap().unwrap();
        assert_eq!(forget(&moving, 4), Err(Refusal::MayBeNeeded(4)));
        let refused = forget(&moving, 1).unwrap_err();
        assert_eq!(refused, Refusal::HoldsOnly { node: 1, shards: vec![3] });
        assert!(refused.to_string().contains("the only replica of s3, which would be gone"), "{refused}");
    }

    /// Each order is carried out against what the ones before it left.
    #[test]
    fn of_two_operators_the_second_is_told_what_the_first_has_done() {
        let map = map(&["", "", "", ""]);
        let drained = map.after(&Order::Drain { node: 4 }).unwrap().unwrap();
        assert_eq!(drained.after(&Order::Drain { node: 3 }), Err(Refusal::TooFewNodes { left: 2, replicas: 3 }));
        let more = drained.after(&Order::Replicate { namespace: None, replicas: 4 });
        assert_eq!(more, Err(Refusal::TooFewNodes { left: 3, replicas: 4 }));
        assert_eq!(
            drained.after(&Order::Keep { node: 4 }).unwrap().unwrap().draining,
            map.draining,
            "the later one counts"
        );
        let admitted = map.after(&Order::Admit { node: 9, record: node(9, "") }).unwrap().unwrap();
        let gone = admitted.after(&Order::Forget { node: 9 }).unwrap().unwrap();
        for late in [Order::Drain { node: 9 }, Order::Keep { node: 9 }, Order::Forget { node: 9 }] {
            assert_eq!(gone.after(&late), Err(Refusal::NoNode(9)));
        }
        assert_eq!(gone.after(&Order::Place { shard: 2, replicas: vec![9], epoch: 1 }), Err(Refusal::NoNode(9)));
    }
}
