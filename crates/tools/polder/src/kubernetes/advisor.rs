//! The controller's view of the cluster, by the rules of `polder cluster upgrade` and `polder scale`.

use crate::scale::{INTERVAL, Meter};
use crate::upgrade::{Look, common_version, look, unreleased};
use api::{Client, ScalingPolicy};
use controller::{Advisor, Member, Membership, Recommendation, Release};
use server::ClusterMap;
use server::scaling::{Fleet, History, Policy, decide};
use server::upgrade::{Found, advise};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The ordinals of the members that are pods of the StatefulSet, by node ID.
type Ordinals = BTreeMap<u64, u32>;

pub struct Rules {
    release: Release,
    meter: Meter,
    history: History,
    begun: Instant,
    /// The last recommendation, when it was made, and for which policy.
    last: Option<(Recommendation, Instant, Policy)>,
}

impl Rules {
    pub fn new(release: Release) -> Rules {
        Rules { release, meter: Meter::default(), history: History::default(), begun: Instant::now(), last: None }
    }

    fn recommend(&mut self, client: &Client, map: &ClusterMap, ordinals: &Ordinals, policy: Policy) -> Recommendation {
        if let Some((last, ..)) = self.last.as_ref().filter(|(_, at, of)| at.elapsed() < INTERVAL && *of == policy) {
            return last.clone();
        }
        let fleet = self.meter.fleet(client, map);
        let recommendation = pods_for(&policy, &mut self.history, fleet, map, ordinals, self.begun.elapsed());
        self.last = Some((recommendation.clone(), Instant::now(), policy));
        recommendation
    }
}

impl Advisor for Rules {
    fn assess(&mut self, client: &Client, policy: Option<&ScalingPolicy>) -> Result<Membership, String> {
        let Look { map, found } = look(client).map_err(|failure| failure.message)?;
        let ordinals = map.nodes.iter().map(|(id, node)| (*id, self.release.ordinal_of_member(*id, &node.peer)));
        let ordinals: Ordinals = ordinals.filter_map(|(id, ordinal)| Some((id, ordinal?))).collect();
        let advice = advise(&map, &found, &unreleased());
        let member = |id: u64| Member {
            is_healthy: found.get(&id).is_some_and(|node| node.ready),
            is_draining: map.draining.contains(&id),
            replicas: map.held(id),
            is_redundant: is_redundant(&map, &found, id),
        };
        let supported =
            ordinals.keys().filter_map(|id| found.get(id)).map(|node| node.program.cluster_version_max).min();
        let factors = map.namespaces.values().map(|namespace| (namespace.name.clone(), namespace.replication_factor));
        Ok(Membership {
            members: ordinals.iter().map(|(id, ordinal)| (*ordinal, member(*id))).collect(),
            restart_order: advice.outdated.iter().filter_map(|id| ordinals.get(id).copied()).collect(),
            obstacles: advice.obstacles,
            is_rebalancing: client.plan().is_ok_and(|plan| !plan.next.is_empty()),
            is_paused: map.placement_paused,
            replication_factors: factors.collect(),
            version: map.cluster_version.0,
            next_version: (supported > Some(map.cluster_version))
                .then(|| common_version(&map, &found).map(|target| target.0)),
            is_finalizing: map.rise.is_some(),
            has_backup_schedule: map.backups.find_running(true).is_some(),
            recommendation: policy.map(|policy| self.recommend(client, &map, &ordinals, (*policy).into())),
        })
    }
}

/// Whether each of a node's replicas can be rebuilt: the healthy others are a majority of its shard, or all of the others.
fn is_redundant(map: &ClusterMap, found: &BTreeMap<u64, Found>, node: u64) -> bool {
    map.shards.iter().all(|(shard, record)| {
        let is_intact =
            |id: &&u64| **id != node && found.get(id).is_some_and(|other| other.ready && !other.behind.contains(shard));
        // While a shard moves, its group may still consist of the nodes that it comes from.
        [&record.replicas, &record.from].into_iter().filter(|group| group.contains(&node)).all(|group| {
            let needed = (group.len() / 2 + 1).min(group.len() - 1).max(1);
            group.iter().filter(is_intact).count() >= needed
        })
    })
}

/// The policy's decision as a number of pods. Only the last pod can leave, and a dead node keeps its pod, which Kubernetes restarts.
fn pods_for(
    policy: &Policy,
    history: &mut History,
    mut fleet: Fleet,
    map: &ClusterMap,
    ordinals: &Ordinals,
    now: Duration,
) -> Recommendation {
    let last = ordinals.iter().rfind(|(id, _)| !map.draining.contains(id));
    let (last, span) = last.map_or((0, 0), |(id, ordinal)| (*id, *ordinal as usize + 1));
    let zones = |without: u64| {
        let staying = fleet.nodes.keys().filter(|id| **id != without).filter_map(|id| map.nodes.get(id));
        staying.map(|node| (&node.region, &node.zone)).collect::<BTreeSet<_>>().len()
    };
    fleet.spare = fleet.spare.and(Some(last)).filter(|_| zones(last) >= zones(0).min(fleet.replicas));
    let decision = decide(policy, history, &fleet, now);
    let idle = fleet.dead.iter().chain(fleet.draining.keys()).filter(|id| **id <= last).count();
    let pods = match decision.remove {
        Some(node) if node == last && fleet.dead.is_empty() => span - 1,
        _ if decision.nodes > fleet.nodes.len() => span.max(decision.nodes + idle),
        _ => span,
    };
    let pods = pods.min(policy.nodes_max.max(fleet.replicas)).max(policy.nodes_min);
    Recommendation { pods: u32::try_from(pods).unwrap_or(u32::MAX), reason: decision.reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server::scaling::Load;

    /// Nodes in these zones, and one shard on the first three.
    fn map(zones: &str) -> ClusterMap {
        let node =
            |(id, zone)| format!(r#""{id}":{{"peer":"","redis":"","redis_cluster":"","http":"","zone":"{zone}"}}"#);
        let nodes: Vec<_> = (1..).zip(zones.chars()).map(node).collect();
        let json = format!(
            r#"{{"version":1,"nodes":{{{}}},"namespaces":{{"0":{{"name":"system","layout":"system","replication_factor":3}}}},
                "shards":{{"0":{{"namespace":0,"slots":{{"start":0,"end":9}},"replicas":[1,2,3],"epoch":1}}}}}}"#,
            nodes.join(",")
        );
        ClusterMap::from_json(json.as_bytes()).unwrap()
    }

    /// What is recommended once the cool-down has passed.
    fn pods(zones: &str, cpu: f64, dead: &[u64]) -> u32 {
        let (map, policy, mut history) = (map(zones), Policy::default(), History::default());
        let live = map.nodes.keys().filter(|id| !dead.contains(id));
        let fleet = Fleet {
            nodes: live.map(|id| (*id, Some(Load { cpu, ..Load::default() }))).collect(),
            dead: dead.iter().copied().collect(),
            spare: map.topology().first_to_leave(),
            replicas: 3,
            ..Fleet::default()
        };
        let ordinals = map.nodes.keys().copied().zip(0..).collect();
        let mut at =
            |seconds| pods_for(&policy, &mut history, fleet.clone(), &map, &ordinals, Duration::from_secs(seconds));
        at(0);
        at(policy.cool_down_seconds).pods
    }

    #[test]
    fn the_policy_grows_the_set_and_shrinks_it_from_the_end() {
        assert_eq!(pods("abc", 0.9, &[]), 5);
        assert_eq!(pods("abcab", 0.1, &[]), 4);
        assert_eq!(pods("aabc", 0.1, &[]), 4, "the last pod is alone in its zone");
    }

    #[test]
    fn a_dead_node_keeps_its_pod_and_gets_a_substitute() {
        assert_eq!(pods("abc", 0.1, &[2]), 4);
        assert_eq!(pods("abca", 0.1, &[2]), 4);
    }

    #[test]
    fn a_replica_is_redundant_while_a_majority_is_intact_without_it() {
        let healthy = Found { program: unreleased(), ready: true, leads: BTreeSet::new(), behind: BTreeSet::new() };
        let behind = Found { behind: [0].into(), ..healthy.clone() };
        let map = map("abca");
        assert!(is_redundant(&map, &[(1, healthy.clone()), (2, healthy.clone())].into(), 3));
        assert!(!is_redundant(&map, &[(1, healthy.clone()), (2, behind), (3, healthy)].into(), 3));
        assert!(is_redundant(&map, &BTreeMap::new(), 4), "it holds nothing");
    }
}
