//! The shards with damaged replicas and the way out for each, for the plan and the doctor.

use cluster::{BackupEnd, BackupJob, ClusterMap, NamespaceId, SiteState};
use host::datadir::list_set_aside;
use host::{Json, Node, tasks};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{NodeId, ShardId};

/// Asks a node for its [`report`].
pub static CALL: Json<(), Report> = Json::new("damage");

/// One node's replicas, by shard.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    quarantined: BTreeSet<u32>,
    /// Those that are quarantined or wait for their first snapshot.
    incomplete: BTreeSet<u32>,
    /// Those with unreadable keys, which may still serve the others.
    unreadable: BTreeSet<u32>,
    /// Those whose repair has had to wait for disk space.
    short_of_space: BTreeSet<u32>,
    /// Those that have no log, and so no vote.
    voteless: BTreeSet<u32>,
    leads: BTreeSet<u32>,
    /// For quarantined ones, the folders that were set aside while the node had the shard. Its replica may have been empty then.
    set_aside: BTreeMap<u32, BTreeSet<String>>,
}

/// A shard with damaged replicas.
pub struct DamagedShard {
    /// Whether it heals without an operator.
    pub is_repairing: bool,
    /// Its state.
    pub what: String,
    /// The way out.
    pub remedy: String,
}

/// This node's report.
pub async fn report(node: Arc<Node>) -> Report {
    let report = report_replicas(&node);
    if report.quarantined.is_empty() {
        return report;
    }
    tasks::blocking(move || Report { set_aside: find_set_aside(&node, &report.quarantined), ..report }).await
}

/// Blocks on the disk.
fn find_set_aside(node: &Node, shards: &BTreeSet<u32>) -> BTreeMap<u32, BTreeSet<String>> {
    // The two sides of a fork may have given one number to different shards.
    let namespace_of = |map: &ClusterMap, shard: u32| {
        let record = map.shards.get(&shard).filter(|record| record.replicas.contains(&node.id.0))?;
        Some(map.namespaces.get(&record.namespace)?.name.clone())
    };
    let (current, mut found) = (node.shared.table().map.clone(), BTreeMap::<u32, BTreeSet<String>>::new());
    for folder in list_set_aside(&node.config.data_dir).unwrap_or_default() {
        let Some(map) = folder.map() else { continue };
        for &shard in shards {
            if namespace_of(&map, shard).is_some_and(|name| Some(name) == namespace_of(&current, shard)) {
                found.entry(shard).or_default().insert(folder.path.display().to_string());
            }
        }
    }
    found
}

fn report_replicas(node: &Node) -> Report {
    let table = node.shared.table();
    let those = |has: &dyn Fn(&node::ShardHandle) -> bool| {
        table.shards.values().filter(|shard| has(shard)).map(|shard| shard.id.0).collect()
    };
    Report {
        quarantined: node.replicas.quarantined().keys().map(|shard| shard.0).collect(),
        incomplete: those(&|shard| shard.is_quarantined()),
        unreadable: those(&|shard| shard.local.as_ref().is_some_and(|local| local.replica.damage().is_some())),
        short_of_space: those(&|shard| shard.local.as_ref().is_some_and(|local| local.replica.lacks_space())),
        voteless: those(&|shard| shard.is_quarantined() && shard.log_end().index == 0),
        leads: those(&|shard| shard.leader() == Some(node.id) && !shard.is_quarantined()),
        set_aside: BTreeMap::new(),
    }
}

/// Asks all reachable nodes.
pub async fn damaged_shards(node: &Arc<Node>) -> Vec<DamagedShard> {
    let reports = node.calls.gather(&CALL, &()).await.reports;
    let map = node.shared.table().map.clone();
    map.shards.keys().filter_map(|shard| assess(&map, *shard, &reports)).collect()
}

fn assess(map: &ClusterMap, shard: u32, reports: &BTreeMap<NodeId, Report>) -> Option<DamagedShard> {
    let record = map.shards.get(&shard)?;
    let members: BTreeSet<NodeId> = record.replicas.iter().chain(&record.from).map(|id| NodeId(*id)).collect();
    let with = |set: fn(&Report) -> &BTreeSet<u32>| -> BTreeSet<NodeId> {
        let lists_shard = |id: &NodeId| reports.get(id).is_some_and(|report| set(report).contains(&shard));
        members.iter().copied().filter(lists_shard).collect()
    };
    let damaged = &with(|report| &report.quarantined) | &with(|report| &report.unreadable);
    if damaged.is_empty() {
        return None;
    }
    let is_repairing = !with(|report| &report.leads).is_subset(&damaged);
    let incomplete = with(|report| &report.incomplete);
    let has_intact = &incomplete | &damaged != members;
    let namespace = &map.namespaces.get(&record.namespace)?.name;
    let restore = format!("put the damaged files back, or run `{}`", restore_command(map, record.namespace, namespace));
    let (rescue, copy) =
        (rescue_advice(shard, namespace, reports), site_advice(map, record.namespace, namespace, reports));
    let (state, remedy) = if is_repairing && !with(|report| &report.short_of_space).is_empty() {
        ("waits for disk space", "its damaged data is deleted first; if this lasts, delete keys or enlarge those disks")
    } else if is_repairing {
        ("is being repaired", "wait")
    } else if has_intact && 2 * (&with(|report| &report.voteless) & &damaged).len() >= members.len() {
        (
            "has lost its majority",
            "if they started without their volumes, mount those; else stop these nodes, and run `polder cluster recover` with their IDs",
        )
    } else if has_intact {
        (
            "has no leader",
            "start its other nodes; if they run and this lasts, follow the runbook of the alert data-damaged",
        )
    } else if shard == ShardId::SYSTEM.0 {
        ("has no intact replica", "put the damaged files back, or run `polder backup restore` into a new cluster")
    } else if let Some(copy) = &copy {
        ("has no intact replica", copy.as_str())
    } else if let Some(rescue) = rescue.as_deref().filter(|_| incomplete == members) {
        ("has no intact replica", rescue)
    } else if incomplete == members {
        (
            "has no intact replica",
            "mount the missing volume or put the damaged files back; or empty it with `polder cluster recover`, which prints the command that restores it from a backup",
        )
    } else {
        ("has no intact replica", restore.as_str())
    };
    let nodes = Vec::from_iter(damaged.iter().map(NodeId::to_string)).join(" ");
    let site = map.site(record.namespace).map(|site| format!("site {} of ", site.name)).unwrap_or_default();
    let what = format!("s{shard} of {site}namespace {namespace} is damaged on {nodes} and {state}");
    Some(DamagedShard { is_repairing, what, remedy: remedy.to_owned() })
}

/// How to replace a site, if another one can supply the data. A restore would roll that one back too.
fn site_advice(
    map: &ClusterMap,
    id: NamespaceId,
    namespace: &str,
    reports: &BTreeMap<NodeId, Report>,
) -> Option<String> {
    let is_intact = |shard: u32, node: &u64| {
        let lists_shard =
            |it: &Report| [&it.quarantined, &it.incomplete, &it.unreadable].iter().any(|set| set.contains(&shard));
        !reports.get(&NodeId(*node)).is_some_and(lists_shard)
    };
    let is_whole =
        |site| map.shards_of(site).all(|(shard, it)| it.replicas.iter().any(|node| is_intact(shard.0, node)));
    let site = map.site(id)?;
    let has_source = map.sites(id)?.serving().any(|(other, _)| other != id && is_whole(other));
    let remove = |name: &str| format!("`polder namespace site remove {namespace} {name} --force`");
    let replace = match site.state {
        SiteState::Detached => format!("delete this detached site with {}", remove(&id.to_string())),
        _ if !has_source => return None,
        SiteState::Leaving => format!("give up the site's unsent writes with {}", remove(&site.name)),
        SiteState::Joining | SiteState::Serving => format!(
            "copy the site anew from the others, which loses only its unsent writes: {}, then `polder namespace site add {namespace} {}`",
            remove(&site.name),
            site.name
        ),
    };
    Some(format!("mount the missing volume or put the damaged files back; or {replace}"))
}

/// How to get a shard's data from the folders that were set aside, if any may have it. The restore replaces nothing, because a
/// clone of one folder may lack the namespace's other shards.
fn rescue_advice(shard: u32, namespace: &str, reports: &BTreeMap<NodeId, Report>) -> Option<String> {
    let folders = reports.iter().flat_map(|(id, report)| {
        report.set_aside.get(&shard).into_iter().flatten().map(move |path| format!("{} on {id}", stdx::escape(path)))
    });
    let folders = Vec::from_iter(folders).join(", ");
    (!folders.is_empty()).then(|| {
        format!(
            "data that was set aside may have it ({folders}): follow `Read data that was set aside` in the manual, which clones a \
             copy of a folder and restores {namespace} beside the present one; `polder cluster recover` then empties the shard, and keeps \
             the folders"
        )
    })
}

/// The command that restores a namespace from the latest job that covers it.
fn restore_command(map: &ClusterMap, id: NamespaceId, name: &str) -> String {
    let has_backup = |job: &BackupJob| job.spec.schedule.is_some() || matches!(job.end, Some(BackupEnd::Done { .. }));
    let job = map.backups.jobs.iter().rev().find(|(_, job)| has_backup(job) && job.spec.covers(map, id));
    let source = job.map_or("--from URL".to_owned(), |(job, _)| format!("--backup {job}"));
    format!("polder backup restore --namespace {name} --replace {source}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::{AdminCommand, Layout, NamespaceSettings, NodeRecord};

    /// The remedy for site `eu` of `carts`, when the only replicas of these sites are damaged.
    fn remedy(damaged: &[&str], report: fn(BTreeSet<u32>) -> Report) -> String {
        let node = |(id, region): (u16, &str)| {
            (u64::from(id), NodeRecord { region: region.to_owned(), engine: 1, ..NodeRecord::at("host", [id; 5]) })
        };
        let map = cluster::bootstrap((1..).zip(["eu", "us"]).map(node).collect(), 1);
        let sites = Some(vec!["eu".to_owned(), "us".to_owned()]);
        let settings = NamespaceSettings { replicas: Some(1), sites, ..NamespaceSettings::default() };
        let create =
            AdminCommand::CreateNamespace { name: "carts".into(), layout: Layout::Colocated, shards: None, settings };
        let map = map.after(&create).unwrap().unwrap();
        let sites = map.sites(map.namespace("carts").unwrap().0).unwrap();
        let shard = |site: &str| map.shards_of(sites.find(site).unwrap()).next().unwrap();
        let reports =
            damaged.iter().map(|site| shard(site)).map(|(id, it)| (NodeId(it.replicas[0]), report([id.0].into())));
        assess(&map, shard("eu").0.0, &reports.collect()).unwrap().remedy
    }

    #[test]
    fn a_damaged_site_is_copied_anew_while_another_has_the_data() {
        let lost_disk: fn(BTreeSet<u32>) -> Report =
            |shards| Report { quarantined: shards.clone(), incomplete: shards, ..Report::default() };
        let bad_keys: fn(BTreeSet<u32>) -> Report = |unreadable| Report { unreadable, ..Report::default() };
        for report in [lost_disk, bad_keys] {
            let one = remedy(&["eu"], report);
            assert!(one.ends_with("remove carts eu --force`, then `polder namespace site add carts eu`"), "{one}");
            assert!(!one.contains("restore"), "{one}");
            let both = remedy(&["eu", "us"], report);
            assert!(both.contains("restore") && !both.contains("site remove"), "{both}");
        }
    }
}
