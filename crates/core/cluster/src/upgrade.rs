//! The restart order of a rolling upgrade: a pure function from the cluster map and the nodes' status.
//!
//! One node is down at a time, and only while all others are caught up. Nodes that lead many shards come late, and the leader of
//! the system shard last: each restart moves leaderships, and the fewer move twice, the less clients notice.

use crate::map::ClusterMap;
use crate::version::ClusterVersion;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;

/// A build of Polder. Builds are ordered by their highest cluster version, then by their release version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Program {
    /// Its release version, as it reports it.
    pub version: String,
    /// The highest cluster version that it supports.
    pub cluster_version_max: ClusterVersion,
}

impl Program {
    /// The sort key. Any suffix after the version's three numbers is ignored.
    fn rank(&self) -> (ClusterVersion, [u64; 3]) {
        let mut numbers = self.version.split(|c: char| !c.is_ascii_digit()).map(|n| n.parse().unwrap_or(0));
        (self.cluster_version_max, std::array::from_fn(|_| numbers.next().unwrap_or(0)))
    }

    /// Whether it is earlier than another one.
    #[must_use]
    pub fn is_before(&self, other: &Program) -> bool {
        self.rank() < other.rank()
    }
}

/// A node that answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// The build that it runs.
    pub program: Program,
    /// Whether it reports itself ready.
    pub ready: bool,
    /// Shards that it leads.
    pub leads: BTreeSet<u32>,
    /// Shards in which it has not applied the entries that other replicas had some time ago.
    pub behind: BTreeSet<u32>,
}

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Advice {
    /// Nodes that run an earlier program, in the order in which they are to be restarted.
    pub outdated: Vec<u64>,
    /// Why no node may be restarted at the moment, in words.
    pub obstacles: Vec<String>,
    /// Shards that have too few replicas to serve while the first of `outdated` is down.
    pub interrupted: Vec<u32>,
}

/// The latest of some programs.
pub fn latest<'a>(programs: impl IntoIterator<Item = &'a Program>) -> Option<&'a Program> {
    programs.into_iter().max_by_key(|program| program.rank())
}

/// Says what to do so that all nodes run `latest`. Nodes of the map that are not in `found` did not answer.
#[must_use]
pub fn advise(map: &ClusterMap, found: &BTreeMap<u64, Found>, latest: &Program) -> Advice {
    let mut outdated: Vec<(&u64, &Found)> = found.iter().filter(|(_, node)| node.program.is_before(latest)).collect();
    // Ties go to the highest number, as in orchestrators.
    outdated.sort_by_key(|(id, node)| (node.leads.contains(&ShardId::SYSTEM.0), node.leads.len(), Reverse(**id)));
    let outdated: Vec<u64> = outdated.into_iter().map(|(id, _)| *id).collect();
    let interrupted = outdated.first().map_or_else(Vec::new, |next| interrupted(map, *next));
    Advice { outdated, obstacles: obstacles(map, found), interrupted }
}

fn obstacles(map: &ClusterMap, found: &BTreeMap<u64, Found>) -> Vec<String> {
    let mut all = Vec::new();
    // No shard depends on a gateway.
    for id in map.stateful_nodes() {
        match found.get(&id) {
            None => all.push(format!("n{id} does not answer")),
            Some(node) if !node.ready => all.push(format!("n{id} is not ready")),
            Some(node) if !node.behind.is_empty() => {
                let behind: Vec<String> = node.behind.iter().map(|shard| format!("s{shard}")).collect();
                all.push(format!("n{id} has not caught up in {}", behind.join(" ")));
            }
            Some(_) => {}
        }
    }
    for (id, shard) in &map.shards {
        let nodes = map.topology().staying().filter(|node| map.topology().role_suits(*node, shard.namespace)).count();
        let wanted = map.namespaces.get(&shard.namespace).map_or(1, |n| usize::from(n.replication_factor)).min(nodes);
        if shard.moving {
            all.push(format!("s{id} is moving"));
        } else if shard.replicas.len() < wanted {
            all.push(format!("s{id} has {} of {wanted} replicas", shard.replicas.len()));
        }
    }
    all
}

/// Shards that have no majority without a node.
fn interrupted(map: &ClusterMap, node: u64) -> Vec<u32> {
    let needs = |replicas: &[u64]| replicas.contains(&node) && replicas.len() - 1 <= replicas.len() / 2;
    map.shards.iter().filter(|(_, shard)| needs(&shard.replicas)).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_command::AdminCommand;
    use crate::testing::map;

    fn program(version: &str, cluster_version_max: u32) -> Program {
        Program { version: version.into(), cluster_version_max: ClusterVersion(cluster_version_max) }
    }

    /// Nodes by what they run and lead.
    fn found<const N: usize>(nodes: [(&Program, &[u32]); N]) -> BTreeMap<u64, Found> {
        let found = |(program, leads): (&Program, &[u32])| Found {
            program: program.clone(),
            ready: true,
            leads: leads.iter().copied().collect(),
            behind: BTreeSet::new(),
        };
        (1..).zip(nodes.map(found)).collect()
    }

    #[test]
    fn the_later_program_is_known_by_level_and_numbers() {
        let in_order = [("0.9.10", 1), ("0.10.2", 1), ("1.0.0-rc1", 1), ("0.1.0", 2)].map(|(v, l)| program(v, l));
        for pair in in_order.windows(2) {
            assert!(pair[0].is_before(&pair[1]) && !pair[1].is_before(&pair[0]), "{pair:?}");
        }
        assert!(!program("1.0.0-rc1", 1).is_before(&program("1.0.0", 1)));
        assert_eq!(latest(&in_order), in_order.last());
    }

    #[test]
    fn who_leads_least_is_restarted_first() {
        let (old, new) = (program("0.1.0", 1), program("0.2.0", 2));
        let map = map(&["", "", "", ""]);
        let mut found = found([(&old, &[0]), (&old, &[1, 2, 3]), (&new, &[]), (&old, &[4])]);
        let advice = advise(&map, &found, &new);
        assert_eq!(advice, Advice { outdated: vec![4, 2, 1], ..Advice::default() });
        for node in found.values_mut() {
            node.program = new.clone();
        }
        assert_eq!(advise(&map, &found, &new), Advice::default());
    }

    #[test]
    fn nobody_is_restarted_while_something_is_missing() {
        let program = program("0.1.0", 1);
        let map = map(&["", "", "", ""]);
        let whole = found([(&program, &[]), (&program, &[]), (&program, &[]), (&program, &[])]);
        let check = |map: &ClusterMap, found: &BTreeMap<u64, Found>, expected: &[&str]| {
            assert_eq!(advise(map, found, &program).obstacles, expected);
        };
        check(&map, &whole, &[]);
        let mut some = whole.clone();
        some.remove(&2);
        some.get_mut(&3).unwrap().ready = false;
        some.get_mut(&4).unwrap().behind = [1, 7].into();
        check(&map, &some, &["n2 does not answer", "n3 is not ready", "n4 has not caught up in s1 s7"]);
        let moving = map.after(&AdminCommand::Place { shard: 2, replicas: vec![1, 2, 4], epoch: 1 }).unwrap().unwrap();
        check(&moving, &whole, &["s2 is moving"]);
        let mut fewer = map.clone();
        fewer.shards.get_mut(&5).unwrap().replicas.truncate(2);
        check(&fewer, &whole, &["s5 has 2 of 3 replicas"]);
    }

    #[test]
    fn small_clusters_are_interrupted() {
        let (old, new) = (program("0.1.0", 1), program("0.2.0", 1));
        let all = |map: &ClusterMap| map.shards.keys().copied().collect::<Vec<_>>();
        let (one, two) = (map(&[""]), map(&["", ""]));
        let advice = advise(&one, &found([(&old, &[])]), &new);
        assert_eq!((&advice.interrupted, &advice.obstacles), (&all(&one), &Vec::new()));
        assert_eq!(advise(&two, &found([(&old, &[]), (&old, &[])]), &new).interrupted, all(&two));
        let three = advise(&map(&["", "", ""]), &found([(&old, &[]), (&old, &[]), (&old, &[])]), &new);
        assert!(three.interrupted.is_empty());
    }
}
