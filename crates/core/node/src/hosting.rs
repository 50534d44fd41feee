//! Adopts a newer cluster map on a running node: which replicas it creates, and where the existing ones are placed.
//!
//! A replica that the map places here is created at once and waits for a snapshot. A replica that it places elsewhere stays until its
//! group releases it (worker/consensus_side/members.rs); then the shell calls [`without`].
//!
//! A forming shard is bootstrapped by the nodes that the map names, each with the engine that the map names. A node that has lost that
//! engine may have voted already, so it joins like any other node.

use crate::boot::worker_of;
use crate::local::Local;
use crate::routes::RouteTable;
use crate::shared::ShardHandle;
use crate::worker::{Placement, ReplicaBoot};
use cluster::{ClusterMap, Layout, ShardRecord};
use consensus::{Membership, Restored};
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId, ShardMap};
use storage::{Applied, EngineError, Replica, Store};

/// The changes that a map requires, in the order in which to apply them.
pub struct Adoption {
    /// New local replicas: for the state side, then for the consensus side of their worker.
    pub hosted: Vec<ReplicaBoot>,
    /// The placement of shards that already have a local replica: for their consensus side.
    pub placed: Vec<(ShardId, Placement)>,
    /// Removed shards, whose replicas are to be deleted: for their consensus side.
    pub abandoned: Vec<ShardId>,
    /// The new route table.
    pub table: RouteTable,
}

/// The node that adopts a map.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// The node.
    pub node: NodeId,
    /// The number that its engine was given when it was created.
    pub engine: u64,
    /// Workers of the process.
    pub workers: usize,
}

/// Compares a map with the local replicas, and creates the missing ones.
///
/// # Errors
/// When the engine cannot create a replica. No part of the map then takes effect.
pub fn adopt(
    host: Host,
    table: &RouteTable,
    map: Arc<ClusterMap>,
    store: &Store,
    now: Mono,
) -> Result<Adoption, EngineError> {
    let mut handles = table.shards.clone();
    handles.retain(|shard, handle| !map.is_gone(*shard) || handle.local.is_some());
    let abandoned = handles.keys().copied().filter(|shard| map.is_gone(*shard)).collect();
    let mut replicas = table.shards.values().filter(|handle| handle.local.is_some()).peekable();
    let trusts_clock = replicas.peek().is_some() && replicas.all(|handle| handle.time.is_checked());
    let (mut hosted, mut placed) = (Vec::new(), Vec::new());
    for (id, record) in &map.shards {
        let shard = ShardId(*id);
        let known = handles.get(&shard).cloned();
        let handle = known.clone().unwrap_or_else(|| new_handle(shard, record, &map, &handles, host.workers, now));
        let placement = Placement::of(record);
        if handle.local.is_some() {
            placed.push((shard, placement));
        } else if map.hosts(host.node, shard) {
            // A failed adoption of a newer map may have left an empty replica, which lacks an initial member's first entry.
            let is_joining = store.replica(shard).is_some_and(|replica| replica.applied().index == 0);
            let bootstraps = known.is_none() && !is_joining && record.may_bootstrap(host.node, host.engine);
            let begins = if bootstraps { initial_member(record) } else { Restored::joining() };
            let membership = begins.membership.encode();
            let applied = Applied { index: begins.applied, term: begins.start.1, stamp_ms: 0, membership };
            let replica = store.create_replica(shard, applied)?;
            assert!(replica.applied().index >= begins.applied, "a replica has the state that its log starts from");
            let fresh = replacement_handle(&handle, Some(open_new(host.node, &map, store, &replica)?), now);
            fresh.set_quarantined(!bootstraps || replica.is_quarantined());
            // It may lead before the next comparison of clocks.
            fresh.time.set_trust(trusts_clock.then_some(now), false);
            handles.insert(shard, fresh.clone());
            hosted.push(ReplicaBoot { handle: fresh, restored: begins, placement });
            continue;
        }
        handles.insert(shard, handle);
    }
    Ok(Adoption { hosted, placed, abandoned, table: RouteTable::new(map, handles) })
}

/// Opens a replica that is not hosted yet. Its keys may lie in the range of a damaged table, which is salvaged only once all replicas
/// in that range are quarantined. So a replica that cannot be quarantined is removed again.
fn open_new(node: NodeId, map: &ClusterMap, store: &Store, replica: &Arc<Replica>) -> Result<Local, EngineError> {
    let opened = Local::open(node, map, replica);
    if matches!(opened, Err(EngineError::Damaged(_))) {
        store.remove_replica(replica.shard())?;
    }
    opened
}

fn initial_member(record: &ShardRecord) -> Restored {
    Restored::initial_member(Membership::of_voters(record.replicas.iter().map(|id| NodeId(*id))))
}

/// The handle of a shard that is new to this node.
fn new_handle(
    shard: ShardId,
    record: &ShardRecord,
    map: &ClusterMap,
    others: &ShardMap<Arc<ShardHandle>>,
    workers: usize,
    now: Mono,
) -> Arc<ShardHandle> {
    let layout = map.namespaces.get(&record.namespace).map_or(Layout::System, |n| n.layout);
    let fresh = ShardHandle::new(shard, record.namespace, layout, worker_of(shard, workers), None, now);
    let sibling = others.values().find(|other| other.namespace == record.namespace);
    Arc::new(match sibling {
        Some(sibling) => fresh.in_place_of(sibling),
        None => fresh,
    })
}

/// The route table after this node has released its replica of a shard.
#[must_use]
pub fn without(table: &RouteTable, shard: ShardId, now: Mono) -> RouteTable {
    let mut handles = table.shards.clone();
    if table.map.is_gone(shard) {
        handles.remove(&shard);
    } else if let Some(handle) = handles.get_mut(&shard) {
        *handle = replacement_handle(handle, None, now);
    }
    RouteTable::new(table.map.clone(), handles)
}

/// Removes the replicas that a failed adoption or release has left in the store. The caller excludes adoptions and releases meanwhile.
///
/// # Errors
/// When the engine cannot remove one. It is still there for the next call.
pub fn remove_orphans(node: NodeId, table: &RouteTable, store: &Store) -> Result<(), EngineError> {
    let is_orphan = |shard: &ShardId| match table.shards.get(shard) {
        Some(handle) => handle.local.is_none() && !table.map.hosts(node, *shard),
        None => table.map.is_gone(*shard),
    };
    let replicas = store.replicas();
    replicas.iter().map(|replica| replica.shard()).filter(is_orphan).try_for_each(|shard| store.remove_replica(shard))
}

/// A new handle for the same shard, which keeps the leader and the shared state of `old`.
fn replacement_handle(old: &ShardHandle, local: Option<Local>, now: Mono) -> Arc<ShardHandle> {
    let fresh = ShardHandle::new(old.id, old.namespace, old.layout, old.worker, local, now).in_place_of(old);
    fresh.set_leader(old.leader(), old.term(), now);
    Arc::new(fresh)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::{AdminCommand, ClusterVersion, NodeRecord, bootstrap};
    use std::collections::BTreeMap;
    use storage::{Fault, MemEngine, StoreOptions};

    #[test]
    fn client_tracking_that_begins_while_a_replica_moves_reaches_the_new_handle() {
        let old = ShardHandle::new(ShardId(1), 1, Layout::Colocated, 0, None, Mono(0));
        let new = replacement_handle(&old, None, Mono(0));
        old.set_tracked(true);
        assert!(new.is_tracked());
    }

    fn after(map: &ClusterMap, command: &AdminCommand) -> Arc<ClusterMap> {
        Arc::new(map.after(command).unwrap().unwrap())
    }

    #[test]
    fn a_replica_is_an_orphan_only_after_its_release() {
        let record = NodeRecord { engine: 71, ..NodeRecord::at("n1", [1, 2, 3, 4, 5]) };
        let first = Arc::new(bootstrap([(1, record)].into(), 1));
        let forming = after(&first, &AdminCommand::Split { shard: 2, at: Some(500) });
        let abandoned = after(&forming, &AdminCommand::Abandon { shard: 4 });
        let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
        let host = Host { node: NodeId(1), engine: 71, workers: 1 };
        let mut tables = vec![RouteTable::new(Arc::default(), BTreeMap::new())];
        for map in [first, forming, abandoned] {
            tables.push(adopt(host, tables.last().unwrap(), map, &store, Mono(1)).unwrap().table);
        }
        tables.push(without(&tables[3], ShardId(4), Mono(1)));
        let all = store.replicas().len();
        for (table, removed) in tables[1..].iter().zip([0, 0, 0, 1]) {
            remove_orphans(host.node, table, &store).unwrap();
            assert_eq!(store.replicas().len(), all - removed);
        }
        assert!(store.replica(ShardId(4)).is_none());
    }

    #[test]
    fn a_replica_that_a_failed_adoption_left_empty_joins_its_group() {
        let record = |i| NodeRecord { engine: 70 + i, ..NodeRecord::at(&format!("n{i}"), [1, 2, 3, 4, 5]) };
        let first = Arc::new(bootstrap((1..=3).map(|i| (i, record(i))).collect(), 1));
        let forming = after(&first, &AdminCommand::Split { shard: 2, at: Some(500) });
        let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
        let host = Host { node: NodeId(1), engine: 71, workers: 1 };
        let table =
            adopt(host, &RouteTable::new(Arc::default(), BTreeMap::new()), first, &store, Mono(1)).unwrap().table;
        store.create_replica(ShardId(4), Applied::default()).unwrap();
        let [boot] = &adopt(host, &table, forming, &store, Mono(1)).unwrap().hosted[..] else { panic!() };
        assert_eq!((&boot.restored, boot.handle.is_quarantined()), (&Restored::joining(), true));
    }

    #[test]
    fn a_new_replica_in_the_range_of_a_damaged_table_does_not_block_its_salvage() {
        for nodes in [3, 1] {
            let record = |i| NodeRecord { engine: 70 + i, ..NodeRecord::at(&format!("n{i}"), [1, 2, 3, 4, 5]) };
            let mut first = bootstrap((1..=nodes).map(|i| (i, record(i))).collect(), 1);
            first.cluster_version = ClusterVersion::LATEST;
            let forming = after(&first, &AdminCommand::Split { shard: 2, at: Some(500) });
            let engine = MemEngine::new();
            let store = Store::open(Arc::new(engine.clone()), StoreOptions::default()).unwrap();
            let host = Host { node: NodeId(1), engine: 71, workers: 1 };
            let table = adopt(host, &RouteTable::new(Arc::default(), BTreeMap::new()), first.into(), &store, Mono(1))
                .unwrap()
                .table;
            engine.inject(Fault::Damage(vec![0, 0, 0, 4, 0, 0, 0, 1].into(), vec![0, 0, 0, 5].into()));
            let adopted = adopt(host, &table, forming, &store, Mono(1));
            let is_quarantined = adopted.ok().map(|adoption| adoption.hosted[0].handle.is_quarantined());
            assert_eq!(is_quarantined, (nodes > 1).then_some(true));
            assert_eq!(store.replica(ShardId(4)).map(|replica| replica.is_quarantined()), is_quarantined);
        }
    }

    #[test]
    fn a_node_that_lost_its_engine_does_not_bootstrap_a_group_again() {
        let record = |i| NodeRecord { engine: 70 + i, ..NodeRecord::at(&format!("n{i}"), [1, 2, 3, 4, 5]) };
        let first = Arc::new(bootstrap((1..=3).map(|i| (i, record(i))).collect(), 1));
        let forming = after(&first, &AdminCommand::Split { shard: 2, at: Some(500) });
        let adopt_as = |engine, table: &RouteTable, map: &Arc<ClusterMap>, store: &Store| {
            let host = Host { node: NodeId(1), engine, workers: 1 };
            adopt(host, table, map.clone(), store, Mono(1)).unwrap()
        };
        let empty = || RouteTable::new(Arc::new(ClusterMap::default()), BTreeMap::new());
        let store = || Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
        for (engine, bootstraps) in [(71, true), (99, false)] {
            let store = store();
            let before = adopt_as(engine, &empty(), &first, &store);
            assert!(before.hosted.iter().all(|boot| boot.handle.is_quarantined()), "the cluster exists");
            let adoption = adopt_as(engine, &before.table, &forming, &store);
            let [boot] = &adoption.hosted[..] else { panic!("{:?}", adoption.hosted) };
            assert_eq!((boot.handle.id, boot.handle.is_quarantined()), (ShardId(4), !bootstraps));
            assert!(!boot.handle.time.is_checked(), "the node has not compared its clock yet");
            assert_eq!(boot.restored.membership.voters.len(), if bootstraps { 3 } else { 0 });
            assert_eq!(adoption.table.shard(2, cluster::Slot(600)).unwrap().id, ShardId(2), "it still serves the slot");

            let abandoned =
                adopt_as(engine, &adoption.table, &after(&forming, &AdminCommand::Abandon { shard: 4 }), &store);
            assert_eq!(abandoned.abandoned, [ShardId(4)]);
            assert!(!without(&abandoned.table, ShardId(4), Mono(1)).shards.contains_key(&ShardId(4)));
        }
    }
}
