//! Checks of the cluster map: whether the cluster survives the loss of a node, a machine, a zone or a region.

use api::Severity::{Critical, Info, Warning};
use api::{Finding, Loss, LossOutcome};
use cluster::{ClusterMap, ClusterVersion, NamespaceRecord, NodeRecord, ShardRecord};
use config::Address;
use host::admin::listed;
use host::redundancy;
use std::collections::BTreeSet;

/// `cluster_version_max` is the highest cluster version that this node supports.
pub fn of_map(map: &ClusterMap, cluster_version_max: ClusterVersion) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |severity, check, message: String, remedy: &str| {
        findings.push(Finding::of_cluster(severity, check, message, remedy));
    };
    let nodes: Vec<_> = map.data_nodes().map(|id| &map.nodes[&id]).collect();
    let is_local =
        |node: &&NodeRecord| Address::parse(&node.peer).is_ok_and(|a| a.host.is_some_and(|h| h.is_loopback()));
    // A cluster on loopback is for development.
    let risk = if nodes.iter().all(is_local) { Info } else { Warning };

    if let Some(remedy) = redundancy::remedy(map) {
        let count = redundancy::under_replicated(map).len();
        let shards = if count == 1 { "shard has" } else { "shards have" };
        let message = format!("{count} {shards} fewer than 3 replicas, so losing one node can lose data");
        let severity = if redundancy::deliberate(map).is_some() { Warning } else { Critical };
        add(severity, "too-few-replicas", message, &remedy);
    } else if nodes.len() < 3 {
        let message =
            format!("only {} of the nodes can hold data, so losing one stops the cluster or loses data", nodes.len());
        add(risk, "too-few-nodes", message, "add nodes (`polder cluster token`), then run `polder cluster replicas 3`");
    }
    let even =
        map.namespaces.values().filter(|namespace| namespace.parent.is_none() && namespace.replication_factor % 2 == 0);
    let even: Vec<_> = even.map(|namespace| &namespace.name).collect();
    if !even.is_empty() {
        let message =
            format!("{} have an even number of voters, which survives no more failures than one less", listed(&even));
        add(Warning, "even-voters", message, "`polder cluster replicas 3`, or 5");
    }
    let has_other_site = |shard: &ShardRecord| map.sites(shard.namespace).is_some_and(|it| it.serving().count() > 1);
    let exposed = |domain: fn(&NodeRecord) -> String| -> Vec<_> {
        let shards =
            map.shards.iter().filter(|(_, shard)| !has_other_site(shard) && depends_on_one(map, shard, domain));
        shards.map(|(id, _)| format!("s{id}")).collect()
    };
    let (by_host, by_zone) = (exposed(host), exposed(zone));
    if !by_host.is_empty() {
        let message = format!("one machine holds so many replicas of {} that they stop with it", listed(&by_host));
        let remedy = "run each node on a machine of its own, or give the nodes of a machine one `zone`";
        add(risk, "shared-machine", message, remedy);
    }
    if nodes.len() >= 3 && nodes.iter().map(|node| zone(node)).collect::<BTreeSet<_>>().len() == 1 {
        let message =
            "all nodes are in one zone, or name none, so replicas are not spread over failure domains".to_owned();
        add(Info, "one-zone", message, "set `zone` on each node, with at least three different ones");
    } else if !by_zone.is_empty() {
        let message = format!("one zone holds so many replicas of {} that they stop with it", listed(&by_zone));
        let remedy = "spread the nodes over at least three zones; `polder cluster plan` shows pending moves";
        add(Warning, "too-few-zones", message, remedy);
    }
    if map.placement_paused {
        let message = "placement is paused, so lost replicas are not replaced".to_owned();
        add(Warning, "placement-paused", message, "`polder cluster resume`");
    }
    if map.cluster_version < cluster_version_max {
        let message = format!(
            "an upgrade is not finished: the cluster is at version {} of {cluster_version_max}",
            map.cluster_version
        );
        let remedy = "`polder cluster upgrade`, and at its end `polder cluster upgrade --finish`";
        add(Warning, "unfinished-upgrade", message, remedy);
    }
    findings.extend(region_losses(map));
    findings
}

/// A warning for each region whose loss no recovery would make up for.
fn region_losses(map: &ClusterMap) -> Vec<Finding> {
    let losses = Loss::of_regions(map);
    let finding = |loss: &Loss| {
        let (region, lost) = (loss.without.join(", "), Vec::from_iter(loss.with_outcome(LossOutcome::Lost)));
        let (what, remedy) = if lost.contains(&"system") {
            let remedy =
                "the system shard needs a replica in another region, which placement adds once an upgrade is finished";
            (format!("{}, and the cluster could not be recovered", listed(&lost)), remedy.to_owned())
        } else {
            (listed(&lost), protection(map, &lost, losses.len()))
        };
        let message = format!("losing region {region} would lose the data of {what}");
        let remedy = format!("{remedy}; `polder cluster plan --without {region}` has the details");
        (!lost.is_empty()).then(|| Finding::of_cluster(Warning, "region-loss", message, remedy))
    };
    losses.iter().filter_map(finding).collect()
}

/// What would protect the namespaces that one of so many regions would take with it.
fn protection(map: &ClusterMap, lost: &[&str], regions: usize) -> String {
    let those = |fits: &dyn Fn(&NamespaceRecord) -> bool| {
        let is_free = |record: &NamespaceRecord| record.regions.is_empty() && record.sites.is_none();
        let is_fit = |name: &&str| map.namespace(name).is_some_and(|(_, record)| is_free(record) && fits(record));
        Vec::from_iter(lost.iter().copied().filter(is_fit))
    };
    let options = [
        (those(&|_| regions > 2), "--survive region"),
        (those(&|record| record.layout.is_redis() && !record.is_built_in()), "--site A --site B"),
    ];
    let offer = |(names, flags): &(Vec<&str>, &str)| {
        (!names.is_empty()).then(|| format!(", or protect {} with `polder namespace set NAME {flags}`", listed(names)))
    };
    format!("keep backups in another region{}", String::from_iter(options.iter().filter_map(offer)))
}

/// Whether a shard that could survive a node's failure loses its majority with one failure domain.
fn depends_on_one(map: &ClusterMap, shard: &ShardRecord, domain: fn(&NodeRecord) -> String) -> bool {
    let domains: Vec<_> = shard.replicas.iter().filter_map(|id| map.nodes.get(id)).map(domain).collect();
    let survivors = |lost: &String| domains.iter().filter(|domain| *domain != lost).count();
    domains.len() >= 3 && domains.iter().any(|lost| survivors(lost) <= domains.len() / 2)
}

fn host(node: &NodeRecord) -> String {
    node.peer.rsplit_once(':').map_or(&*node.peer, |(host, _)| host).to_ascii_lowercase()
}

fn zone(node: &NodeRecord) -> String {
    format!("{}/{}", node.region, node.zone)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(places: &[(&str, &str)], change: impl FnOnce(&mut ClusterMap)) -> Vec<String> {
        let node = |(id, (host, zone)): (u16, &(&str, &str))| {
            let ports = [1, 2, 3, 4, 5].map(|port| 10 * id + port);
            (u64::from(id), NodeRecord { zone: (*zone).to_owned(), ..NodeRecord::at(host, ports) })
        };
        let mut map = cluster::bootstrap((1..).zip(places).map(node).collect(), 2);
        map.cluster_version = ClusterVersion::LATEST;
        change(&mut map);
        of_map(&map, ClusterVersion::LATEST)
            .iter()
            .map(|finding| format!("{} {}", finding.severity, finding.check))
            .collect()
    }

    #[test]
    fn each_weakness_has_its_finding() {
        let sound = [("a", "x"), ("b", "y"), ("c", "z")];
        assert!(found(&sound, |_| ()).is_empty());
        assert_eq!(found(&sound[..1], |_| ()), ["warning too-few-nodes"]);
        assert_eq!(found(&sound[..2], |_| ()), ["warning too-few-nodes", "warning even-voters"]);
        assert_eq!(found(&[("a", "x"), ("b", "x"), ("c", "z")], |_| ()), ["warning too-few-zones"]);
        assert_eq!(found(&[("a", ""), ("a", ""), ("c", "")], |_| ()), ["warning shared-machine", "info one-zone"]);
        assert_eq!(found(&sound, |map| map.cluster_version = ClusterVersion(9)), ["warning unfinished-upgrade"]);
        let one_replica = |map: &mut ClusterMap| map.shards.values_mut().for_each(|shard| shard.replicas.truncate(1));
        assert_eq!(found(&sound, one_replica), ["critical too-few-replicas"]);
    }

    #[test]
    fn a_region_is_reported_if_its_loss_would_be_final() {
        let messages = |regions: [&str; 4], system: [u64; 3]| {
            let node = |(id, region): (u16, &str)| {
                (u64::from(id), NodeRecord { region: region.to_owned(), ..NodeRecord::at("host", [id; 5]) })
            };
            let mut map = cluster::bootstrap((1..).zip(regions).map(node).collect(), 1);
            map.shards.get_mut(&0).unwrap().replicas = system.to_vec();
            Vec::from_iter(region_losses(&map).into_iter().map(|finding| finding.message))
        };
        assert!(messages(["eu"; 4], [1, 2, 3]).is_empty());
        assert!(messages(["eu", "eu", "us", "us"], [1, 2, 3]).is_empty(), "a recovery finds every shard");
        let built_in = cluster::bootstrap([(1, NodeRecord::at("host", [1; 5]))].into(), 1);
        assert_eq!(protection(&built_in, &["default"], 2), "keep backups in another region");
        assert!(
            protection(&built_in, &["default"], 3)
                .ends_with("default with `polder namespace set NAME --survive region`")
        );
        let [data] = &messages(["eu", "eu", "eu", "us"], [1, 2, 4])[..] else { panic!("only eu holds data") };
        assert!(
            data.starts_with("losing region eu would lose the data of default") && !data.contains("system"),
            "{data}"
        );
        let [all] = &messages(["eu", "eu", "eu", "us"], [1, 2, 3])[..] else { panic!("only eu holds data") };
        assert!(all.ends_with("the cluster could not be recovered"), "{all}");
    }
}
