//! What the world checks and counts of an available namespace. It reads each site's data from a replica.

use super::machines::Machines;
use crate::fault::Counts;
use crate::invariants::Broken;
use crate::layers::available::Setup;
use crate::layers::{Cases, Layer};
use crate::plan::Plan;
use bytes::Bytes;
use cluster::{ClusterMap, NamespaceId, SiteState};
use command::{Command, Reply, slot_of};
use state::records::Kind;
use std::collections::BTreeSet;
use stdx::{NodeId, Rng};
use workload::{Convergence, Operation, SiteData};

/// Why the sites have not come to rest; `None` once they are equal, and have swept their tombstones and expired keys.
pub fn diverged(nodes: &Machines) -> Option<String> {
    let map = nodes.map();
    let (id, _) = map.namespace(Convergence::NAMESPACE)?;
    let main = site_data(nodes, &map, map.main_copy(id));
    map.sites(id)?.members.iter().find_map(|(id, site)| {
        let mut replicas = map.shards_of(*id).flat_map(|(shard, _)| {
            nodes.processes().filter_map(move |node| node.served_records(shard, &[Kind::Tombstone as u8]))
        });
        let why = match site_data(nodes, &map, *id) {
            _ if site.state != SiteState::Serving => &format!("is {:?}", site.state),
            None => "cannot be read",
            data if data != main => "differs from the oldest site",
            Some(data) if data.keys().any(|key| key.starts_with(Convergence::EXPIRING.as_bytes())) => {
                "keeps an expired key"
            }
            _ if replicas.any(|tombstones| !tombstones.is_empty()) => "keeps tombstones",
            _ => return None,
        };
        Some(format!("site {} {why}", site.name))
    })
}

/// Compares the data of the sites, which are equal, with what their clients were told.
pub fn check(nodes: &Machines, plan: &Plan, history: &[Operation]) -> Result<(), Broken> {
    let map = nodes.map();
    let Some((id, _)) = map.namespace(Convergence::NAMESPACE) else { return Ok(()) };
    let data = site_data(nodes, &map, map.main_copy(id)).unwrap_or_default();
    let judged = Convergence::judge(history, &data, Setup::of(plan).expendable.as_deref());
    judged.map_err(|why| format!("available: {why}"))
}

/// A site's keys, with the expired ones; `None` while a replica is missing.
pub(super) fn site_data(nodes: &Machines, map: &ClusterMap, site: NamespaceId) -> Option<SiteData> {
    let mut data = SiteData::new();
    for [read, key] in Convergence::reads() {
        let (shard, record) = map.shards_of(site).find(|(_, shard)| shard.slots.contains(slot_of(&key)))?;
        let table = nodes.process(NodeId(*record.replicas.first()?))?.table();
        let local = table.shards.get(&shard)?.local.as_ref()?;
        let (command, env) = (Command::parse([read, key.clone()].into_iter().collect()).ok()?, crate::sites::TIME_ZERO);
        let reply = state::evaluate_read(&command, &local.replica.read(), &local.directory, env, &mut Rng::new(0));
        data.insert(key, strings(reply.ok()??));
    }
    data.retain(|_, strings| !strings.is_empty());
    Some(data)
}

/// What the final cluster map shows of the namespace's history.
pub fn cases(map: &ClusterMap, plan: &Plan, counts: &Counts) -> Cases {
    if plan.layer != Some(Layer::Available) {
        return Cases::new();
    }
    let setup = Setup::of(plan);
    let id = map.namespace(Convergence::NAMESPACE).map(|(id, _)| id);
    let sites =
        Vec::from_iter(id.and_then(|id| map.sites(id)).into_iter().flat_map(|sites| sites.members.keys().copied()));
    let (has_several, has_removed) = (sites.len() > 1, counts.of(crate::Kind::NamespaceDeleted) > 0);
    let shards = || sites.iter().flat_map(|site| map.shards_of(*site)).map(|(_, shard)| shard);
    let cases = [
        ("sites of one replica", has_several && setup.replicas == 1),
        ("sites of three replicas", has_several && setup.replicas > 1),
        ("sites with split shards", has_several && shards().any(|shard| shard.split_off)),
        ("sites with merged shards", has_several && shards().any(|shard| shard.grown)),
        ("strong namespace converted", has_several && setup.is_converted),
        ("site removed gracefully", has_removed && setup.expendable.is_none()),
        ("site removed by force", has_removed && setup.expendable.is_some()),
    ];
    cases.into_iter().map(|(case, has_occurred)| (case, has_occurred.into())).collect()
}

fn strings(reply: Reply) -> BTreeSet<Bytes> {
    match reply {
        Reply::Bulk(string) => BTreeSet::from([string]),
        Reply::Array(items) | Reply::Set(items) => items.into_iter().flat_map(strings).collect(),
        _ => BTreeSet::new(),
    }
}
