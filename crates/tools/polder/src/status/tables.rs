//! The tables of nodes and of shards.

use super::may_have_leader;
use crate::cluster::names;
use crate::table::{add_column, align, or_dash, row};
use api::{ShardStatus, Status};
use std::collections::BTreeSet;

pub fn nodes(status: &Status) -> Vec<String> {
    let mut nodes = vec![row([&"node", &"state", &"redis", &"cluster", &"http", &"zone", &"shards led"])];
    for n in &status.nodes {
        let state = match (n.state.as_str(), n.alive) {
            ("", _) if n.id == status.node => "alive",
            ("", Some(true)) => "alive",
            ("", Some(false)) => "unreachable",
            ("", None) => "-",
            (state, _) => state,
        };
        let zone = or_dash(&n.zone);
        let zone = if n.region.is_empty() { zone.to_owned() } else { format!("{}/{zone}", n.region) };
        let led = crate::node::led(status, n.id).count();
        nodes.push(row([&format!("n{}", n.id), &state, &n.redis, &n.redis_cluster, &n.http, &zone, &led]));
    }
    if status.nodes.iter().any(|n| !matches!(n.role.as_str(), "" | "all")) {
        let roles = ["role"].into_iter().chain(status.nodes.iter().map(|n| n.role.as_str()));
        nodes.iter_mut().zip(roles).for_each(|(cells, role)| cells.splice(1..1, row([&role])).for_each(drop));
    }
    align(&nodes)
}

/// Unless `lists_all`, the shards of a namespace or site that have a leader share a row, and so do those that have none.
pub fn shards(status: &Status, lists_all: bool) -> Vec<String> {
    let kind =
        |shard: &ShardStatus| (shard.leader().is_some(), shard.leader().is_none() && may_have_leader(status, shard));
    let are_alike =
        |a: &ShardStatus, b: &ShardStatus| (&a.namespace, &a.site, kind(a)) == (&b.namespace, &b.site, kind(b));
    let mut groups: Vec<Vec<&ShardStatus>> = Vec::new();
    for shard in &status.shards {
        match groups.iter_mut().rfind(|group| !lists_all && are_alike(group[0], shard)) {
            Some(group) => group.push(shard),
            None => groups.push(vec![shard]),
        }
    }
    let mut rows = vec![row([&"shard", &"namespace", &"leader", &"term", &"commit", &"applied", &"replicas"])];
    rows.extend(groups.iter().map(|group| describe(status, group)));
    add_column(&mut rows, "site", groups.iter().map(|group| group[0].site.clone().unwrap_or_default()));
    align(&rows)
}

fn describe(status: &Status, group: &[&ShardStatus]) -> Vec<String> {
    let sorted = |ids: BTreeSet<u64>| names('n', &Vec::from_iter(ids));
    let leader = match group[0].leader() {
        Some(_) => sorted(group.iter().filter_map(|shard| shard.leader()).collect()),
        None if may_have_leader(status, group[0]) => "unknown".to_owned(),
        None => "none".to_owned(),
    };
    if let [s] = group {
        let replicas = names('n', &s.replicas);
        return row([&format!("s{}", s.id), &s.namespace, &leader, &s.term, &s.commit, &s.applied, &replicas]);
    }
    let replicas = sorted(group.iter().flat_map(|shard| &shard.replicas).copied().collect());
    row([&format!("{} ×", group.len()), &group[0].namespace, &leader, &"-", &"-", &"-", &replicas])
}
