//! The cluster map of a clone: a separate cluster of one node, made from copies of another cluster's data directories.
//!
//! Invariant: the map names no node, backup destination, subject-key store, restore or join token of the original.

use crate::admin_command::Refusal;
use crate::admission::Admission;
use crate::backup::Backups;
use crate::map::{ClusterMap, NodeRecord};
use crate::namespace::{NamespaceId, SiteChange};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// What a clone begins with, and what it lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClonePlan {
    /// Its cluster map.
    pub map: ClusterMap,
    /// The original's shards of which no replica was copied. Empty shards replace them.
    pub emptied: BTreeSet<u32>,
    /// The sites that it leaves out, each with the name of its namespace: a node holds one site.
    pub dropped_sites: Vec<(String, String)>,
}

/// Plans a clone whose only node has this ID and record, and replicas of the shards in `copied`.
///
/// # Errors
/// `NothingLeft` if the system shard, or a shard in a split or merge, was not copied.
pub fn plan(
    original: &ClusterMap,
    node: u64,
    record: NodeRecord,
    copied: &BTreeSet<u32>,
) -> Result<ClonePlan, Refusal> {
    let mut map = original.clone();
    detach(&mut map);
    (map.nodes, map.draining, map.rise) = ([(node, record)].into(), BTreeSet::new(), None);
    map.port_offsets.clear();
    let dropped_sites = keep_one_site(&mut map, node, copied)?;
    for namespace in map.namespaces.values_mut() {
        (namespace.replication_factor, namespace.survival) = (1, crate::Survival::Zone);
    }
    for shard in map.shards.values_mut() {
        (shard.replicas, shard.from, shard.moving, shard.claimed_term) = (vec![node], Vec::new(), false, 0);
        shard.epoch += 1;
        shard.forming.iter_mut().for_each(|forming| forming.initial_members.retain(|member, _| *member == node));
    }
    let (mut recovered, emptied): (BTreeSet<u32>, BTreeSet<u32>) =
        map.shards.keys().partition(|shard| copied.contains(*shard));
    if let Some(shard) = emptied.iter().find(|shard| map.is_resharding(**shard)) {
        return Err(Refusal::NothingLeft(*shard));
    }
    // As after a recovery, a replica may have missed a split or a merge, unless it was its shard's only one.
    recovered.retain(|shard| original.shards[shard].replicas.len() > 1 || original.shards[shard].moving);
    map.lose(&BTreeSet::new(), &recovered, &emptied)?;
    // The new shards' replicas are created with the clone, so they serve from its first start.
    let empty = map.shards.values_mut().filter(|shard| shard.parent().is_none());
    empty.for_each(|shard| shard.forming = None);
    map.settle_namespaces(original);
    map.quotas.settle(&map.namespaces);
    map.privacy.settle(&map.namespaces);
    Ok(ClonePlan { map, emptied, dropped_sites })
}

/// Removes whatever reaches outside of the cluster, or lets another machine in.
fn detach(map: &mut ClusterMap) {
    // Shards may remember a job's ID, so none is used again.
    map.backups = Backups { last_job: map.backups.last_job, ..Backups::default() };
    (map.paused_schedule, map.scaling) = (None, None);
    map.restored_from.clear();
    map.restores.clear();
    map.shards.retain(|_, shard| !shard.is_hidden());
    map.admission = Admission { by_token: map.admission.by_token, ..Admission::default() };
}

/// Of each available namespace, keeps the serving site that lacks the fewest shards, and of several the node's own.
fn keep_one_site(map: &mut ClusterMap, node: u64, copied: &BTreeSet<u32>) -> Result<Vec<(String, String)>, Refusal> {
    let lacks = |site: NamespaceId| map.shards_of(site).filter(|(shard, _)| !copied.contains(&shard.0)).count();
    let mut others = Vec::new();
    for (record, sites) in map.namespaces.values().filter_map(|record| Some((record, record.sites.as_ref()?))) {
        let kept = sites.serving().min_by_key(|(id, site)| (lacks(*id), Reverse(site.contains(&map.nodes[&node]))));
        let dropped = sites.members.iter().filter(|(id, _)| kept.is_some_and(|(kept, _)| kept != **id));
        others.extend(dropped.map(|(id, site)| (record.name.clone(), *id, site.name.clone())));
    }
    for (namespace, id, _) in &others {
        map.change_sites(&SiteChange::Remove { namespace: namespace.clone(), site: id.to_string(), force: true })?;
    }
    Ok(others.into_iter().map(|(namespace, _, site)| (namespace, site)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{after, map, node};
    use crate::{AdminCommand, BackupChange, BackupKey, BackupSchedule, BackupSpec, Layout, NamespaceSettings};

    fn clone_of(original: &ClusterMap, id: u64) -> Result<ClonePlan, Refusal> {
        let held = original.shards.iter().filter(|(_, shard)| shard.replicas.contains(&id));
        let record = NodeRecord { zone: original.nodes[&id].zone.clone(), ..node(99, "") };
        let planned = plan(original, id, record, &held.map(|(shard, _)| *shard).collect())?;
        planned.map.check_invariants();
        assert!(planned.map.version > original.version);
        Ok(planned)
    }

    #[test]
    fn nothing_of_the_original_can_be_reached() {
        let spec = BackupSpec {
            destination: "file:///archive".into(),
            namespaces: BTreeSet::new(),
            key: BackupKey::None,
            compress: true,
            rate: None,
            schedule: Some(BackupSchedule::default()),
            subject_keys: Some("file:///subjects".into()),
            region: None,
        };
        let digest = "ab".repeat(32);
        let commands = [
            AdminCommand::Backup { change: BackupChange::Identify(77) },
            AdminCommand::Backup { change: BackupChange::Start(spec) },
            AdminCommand::PauseBackups,
            AdminCommand::Invite { node: 4, digest: digest.clone(), ttl_ms: 1, renew: false, ca: None },
        ];
        let mut original = map(&["", "", ""]);
        for command in commands {
            original = after(&original, command);
            let ClonePlan { map, emptied, .. } = clone_of(&original, 2).unwrap();
            let json = String::from_utf8_lossy(&map.to_json()).into_owned();
            assert!(["file:", &digest, "n1:", "n2:", "n3:"].iter().all(|text| !json.contains(text)), "{json}");
            assert_eq!((map.backups.source, emptied.len()), (0, 0));
        }
    }

    #[test]
    fn a_shard_that_was_not_copied_begins_empty_unless_it_is_the_system_shard() {
        let original = map(&["", "", "", "", ""]);
        let elsewhere = original.shards.iter().filter(|(_, shard)| !shard.replicas.contains(&1));
        let planned = clone_of(&original, 1).unwrap();
        assert_eq!(planned.emptied, elsewhere.map(|(id, _)| *id).collect());
        assert!(!planned.emptied.is_empty() && planned.map.shards.len() == original.shards.len());
        assert!(planned.map.shards.values().all(|shard| shard.forming.is_none()));
        assert_eq!(clone_of(&original, 4), Err(Refusal::NothingLeft(0)));
    }

    #[test]
    fn an_available_namespace_keeps_the_site_that_was_copied() {
        let sites = Some(vec!["eu".to_owned(), "us".to_owned()]);
        let settings = NamespaceSettings { sites, replicas: Some(1), ..NamespaceSettings::default() };
        let create =
            AdminCommand::CreateNamespace { name: "carts".into(), layout: Layout::Colocated, shards: None, settings };
        let original = after(&map(&["eu", "us", "ap"]), create);
        for (id, dropped, emptied) in [(1, "us", 0), (2, "eu", 0), (3, "us", 1)] {
            let planned = clone_of(&original, id).unwrap();
            assert_eq!(planned.dropped_sites, [("carts".to_owned(), dropped.to_owned())]);
            assert_eq!(planned.emptied.len(), emptied);
        }
    }
}
