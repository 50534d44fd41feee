//! Admin commands that create, remove and move shards. They are sent at any time, to any node, and never repeated.

use crate::atlas;
use crate::fault::{Counts, Fault, Kind};
use crate::layers::Layer;
use crate::layers::available::Setup;
use crate::plan::Plan;
use crate::upkeep::Work;
use cluster::{
    AdminCommand, ClusterMap, Consistency, Layout, NamespaceRecord, NamespaceSettings, Retention, ShardRecord,
    SlotRange, Survival,
};
use std::collections::BTreeSet;
use stdx::{NodeId, Rng};
use workload::Isolation;

/// One region constraint in so many lets a namespace be anywhere again.
const ANYWHERE_ONE_IN: u64 = 4;
/// Most shards of a new sharded namespace.
const TENANT_SHARDS_MAX: u64 = 3;

/// The admin command of a fault, if one applies.
pub fn command(map: &ClusterMap, plan: &Plan, fault: Fault) -> Option<AdminCommand> {
    let dice = fault.dice;
    let pick = |fits: &dyn Fn(&ShardRecord) -> bool| {
        let shards: Vec<_> = map.shards.iter().filter(|(_, record)| fits(record)).collect();
        shards.get(dice as usize % shards.len().max(1)).map(|(shard, record)| (**shard, *record))
    };
    let has_slots = |record: &ShardRecord| map.has_layout(record, Layout::Sharded) && record.forming.is_none();
    match fault.kind {
        Kind::Move => pick(&|_| true).map(|(shard, record)| moved(map, shard, record, dice)),
        Kind::Split if plan.has_transactions() => Some(crate::layers::transactions::resize(dice)),
        Kind::Split => pick(&has_slots).map(|(shard, record)| {
            let SlotRange { start, end } = record.slots;
            AdminCommand::Split { shard, at: Some(start + 1 + (dice >> 32) as u16 % (end - start).max(1)) }
        }),
        Kind::Merge if plan.layer == Some(Layer::Available) => crate::layers::available::merge(map, dice),
        Kind::Merge => {
            pick(&|record| has_slots(record) && record.slots.start > 0).map(|(shard, _)| AdminCommand::Merge { shard })
        }
        Kind::EtcdNamespace => {
            let name = format!("k{}", dice % 2);
            Some(match map.keyspace(&name) {
                Ok(_) => AdminCommand::DeleteKeyspace { name },
                Err(_) => AdminCommand::CreateKeyspace { name, retention: Retention::default() },
            })
        }
        Kind::Namespace if plan.layer == Some(Layer::Available) => Some(Setup::of(plan).command(map, dice)),
        Kind::Namespace => Some(created_or_deleted(map, &mut Rng::new(dice))),
        Kind::Replicate => replicated(map, plan, &mut Rng::new(dice)),
        Kind::RegionConstraint => constrained(map, plan, &mut Rng::new(dice)),
        _ => None,
    }
}

/// Deletes a tenant's namespace if it exists. Otherwise creates it, with either layout and any default level.
fn created_or_deleted(map: &ClusterMap, rng: &mut Rng) -> AdminCommand {
    let name = Isolation::TENANTS[rng.below(Isolation::TENANTS.len() as u64) as usize].to_owned();
    if map.namespace(&name).is_some() {
        return AdminCommand::DeleteNamespace { name };
    }
    let shards = rng.one_in(2).then(|| rng.range(1, TENANT_SHARDS_MAX + 1) as u16);
    let layout = if shards.is_some() { Layout::Sharded } else { Layout::Colocated };
    let levels = [Consistency::Linearizable, Consistency::Session, Consistency::Bounded(500), Consistency::Eventual];
    let consistency = Some(levels[rng.below(levels.len() as u64) as usize]);
    AdminCommand::CreateNamespace {
        name,
        layout,
        shards,
        settings: NamespaceSettings { consistency, ..Default::default() },
    }
}

fn any_namespace<'a>(map: &'a ClusterMap, rng: &mut Rng) -> Option<&'a NamespaceRecord> {
    map.namespaces.values().nth(rng.below(map.namespaces.len() as u64) as usize)
}

/// One namespace, or all, get another number of replicas.
fn replicated(map: &ClusterMap, plan: &Plan, rng: &mut Rng) -> Option<AdminCommand> {
    let allowed: Vec<usize> = atlas::factors(plan).filter(|factor| *factor <= map.data_nodes().count()).collect();
    let replicas = *allowed.get(rng.below(allowed.len().max(1) as u64) as usize)? as u8;
    let namespace = any_namespace(map, rng).filter(|_| rng.one_in(2)).map(|namespace| namespace.name.clone());
    Some(AdminCommand::Replicate { namespace, replicas })
}

/// Constrains a namespace to as few regions as have enough nodes, not counting those that will leave; or lifts its constraint.
/// A namespace without one to lift gets the other survival goal, unless that could keep a node from leaving.
fn constrained(map: &ClusterMap, plan: &Plan, rng: &mut Rng) -> Option<AdminCommand> {
    let namespace = any_namespace(map, rng)?;
    let stays = |id: u64| !plan.upkeep.chores.iter().any(|chore| chore.work == Work::Leave(NodeId(id)));
    let mut staying: Vec<&String> =
        map.nodes.iter().filter(|(id, _)| stays(**id) && !map.is_gateway(**id)).map(|(_, n)| &n.region).collect();
    let needed = usize::from(namespace.replication_factor).max(plan.bootstrap_factor());
    let mut regions = BTreeSet::new();
    let (all, anywhere) = (staying.len(), rng.one_in(ANYWHERE_ONE_IN));
    if anywhere
        && namespace.regions.is_empty()
        && !plan.upkeep.chores.iter().any(|chore| matches!(chore.work, Work::Leave(_)))
    {
        let goal = if namespace.survival.is_zone() { Survival::Region } else { Survival::Zone };
        let settings = NamespaceSettings { survival: Some(goal), ..Default::default() };
        return Some(AdminCommand::SetNamespace { name: namespace.name.clone(), settings });
    }
    while !anywhere && all - staying.len() < needed {
        let region = *staying.get(rng.below(staying.len().max(1) as u64) as usize)?;
        staying.retain(|other| *other != region);
        regions.insert(region.clone());
    }
    Some(AdminCommand::ConstrainRegions { namespace: namespace.name.clone(), regions })
}

/// A replica goes to another node, or another node is to lead.
fn moved(map: &ClusterMap, shard: u32, record: &ShardRecord, dice: u64) -> AdminCommand {
    let mut replicas = record.replicas.clone();
    let others: Vec<u64> = map.nodes.keys().copied().filter(|id| !replicas.contains(id)).collect();
    let at = (dice >> 16) as usize % replicas.len();
    match others.get((dice >> 32) as usize % others.len().max(1)) {
        Some(other) => replicas[at] = *other,
        None => replicas.rotate_left(at),
    }
    AdminCommand::Place { shard, replicas, epoch: record.epoch }
}

/// Counts the Redis namespaces that a newer map adds or deletes, and the namespaces that it places otherwise.
pub fn count_changes(before: &ClusterMap, after: &ClusterMap, counts: &mut Counts) {
    let only_in = |one: &ClusterMap, other: &ClusterMap| {
        one.namespaces.iter().filter(|(id, n)| n.layout.is_redis() && !other.namespaces.contains_key(id)).count() as u64
    };
    counts.add(Kind::Namespace, only_in(after, before));
    counts.add(Kind::NamespaceDeleted, only_in(before, after));
    for (old, new) in before.namespaces.iter().filter_map(|(id, old)| Some((old, after.namespaces.get(id)?))) {
        counts.add(Kind::Replicate, u64::from(old.replication_factor != new.replication_factor));
        counts.add(Kind::RegionConstraint, u64::from(old.regions != new.regions));
    }
}

/// Counts the splits, merges and etcd namespaces that a map shows as completed. Returns how many were abandoned or deleted.
pub fn count(map: &ClusterMap, plan: &Plan, counts: &mut Counts) -> u64 {
    let present = |fits: fn(&ShardRecord) -> bool| map.shards.values().filter(|record| fits(record)).count() as u64;
    let is_grown = |namespace| plan.has_transactions() && namespace == cluster::DEFAULT_NAMESPACE;
    let ended = || {
        map.retired.values().filter(|s| map.namespaces[&s.namespace].layout == Layout::Sharded || is_grown(s.namespace))
    };
    let (merged, split_and_merged) = (ended().count() as u64, ended().filter(|s| !s.founded).count() as u64);
    counts.add(Kind::Split, present(|s| s.split_off && s.forming.is_none()) + split_and_merged);
    // If the cluster merges cold shards by itself, the plan has no merge commands.
    counts.add(if plan.shape.merge_cold { Kind::ColdMerge } else { Kind::Merge }, merged);
    counts.add(Kind::EtcdNamespace, present(|s| s.created && s.keyspace.is_some() && s.forming.is_none()));
    // Each shard and each merge has drawn a number.
    u64::from(map.next_shard).saturating_sub(present(|_| true) + present(|s| s.merging.is_some()) + 2 * merged)
}
