//! Startup: reconciles the cluster map, the recovered logs and the engine into replicas. A replica whose log and state contradict each
//! other is rebuilt from its peers, and the reason is reported.
//!
//! Invariant, for a replica that is not rebuilt: log start ≤ applied ≤ commit, and the log has the applied entry's term.

use crate::local::Local;
use crate::routes::RouteTable;
use crate::shared::ShardHandle;
use crate::worker::{Placement, ReplicaBoot, discard_log_records};
use cluster::{ClusterMap, Layout};
use consensus::{HardState, Membership, Restored};
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId, ShardMap};
use storage::log::{Damage, LogReader, Record, Recovered, RecoveredGroup, WriteSet};
use storage::{Applied, Disk, EngineError, Replica, Store};

/// Why a replica that the map places here may be missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The cluster or the shard is bootstrapping and this node has not taken part yet: a missing replica starts as an initial member.
    Bootstrap,
    /// The node belongs to an existing cluster: a missing replica was lost, with its vote and the entries that it acknowledged. It starts
    /// empty and joins its group.
    Existing,
}

/// Everything a shell needs to start its workers.
pub struct Boot {
    /// All shards as this node sees them.
    pub table: RouteTable,
    /// One per worker.
    pub workers: Vec<WorkerBoot>,
    /// Replicas that are rebuilt from their peers, each with the reason.
    pub rebuilt: Vec<(ShardId, String)>,
    /// Replicas that a move brings here, and that still wait for their first snapshot. They have lost nothing.
    pub arriving: Vec<ShardId>,
}

impl Boot {
    /// Rebuilds the replicas that `is_outdated` picks from their peers, as if their logs were lost.
    pub fn discard(&mut self, is_outdated: impl Fn(ShardId) -> bool) {
        for worker in &mut self.workers {
            let intact = worker.replicas.iter_mut().filter(|replica| replica.restored != Restored::joining());
            for replica in intact.filter(|replica| is_outdated(replica.handle.id)) {
                let shard = replica.handle.id;
                replica.restored = Restored::joining();
                replica.handle.set_quarantined(true);
                worker.first.records.extend(discard_log_records(shard));
                self.rebuilt.retain(|(other, _)| *other != shard);
                self.rebuilt.push((shard, "this node has voted in it with another data directory".into()));
            }
        }
    }
}

/// What one worker starts with.
#[derive(Default)]
pub struct WorkerBoot {
    /// For its consensus side.
    pub replicas: Vec<ReplicaBoot>,
    /// For its state side.
    pub states: Vec<(Arc<ShardHandle>, Arc<Replica>)>,
    /// To be made durable in the worker's log before anything else.
    pub first: WriteSet,
}

/// The worker that owns a shard.
#[must_use]
pub fn worker_of(shard: ShardId, workers: usize) -> usize {
    shard.0 as usize % workers.max(1)
}

/// Reconciles map, log and engine. `engine` is the number that the engine was created with. `logs` has each worker's log reader and recovery result.
///
/// # Errors
/// When the engine cannot be read or written.
pub fn boot<D: Disk>(
    (node, engine): (NodeId, u64),
    map: Arc<ClusterMap>,
    store: &Store,
    logs: &[(LogReader<D>, Recovered)],
    origin: Origin,
    now: Mono,
) -> Result<Boot, EngineError> {
    let mut workers: Vec<WorkerBoot> = logs.iter().map(|_| WorkerBoot::default()).collect();
    let mut handles = ShardMap::default();
    let (mut rebuilt, mut arriving) = (Vec::new(), Vec::new());
    let origin_of = |shard: ShardId| {
        let is_initial_member = map.shards[&shard.0].may_bootstrap(node, engine);
        if is_initial_member && has_never_logged(&logs[worker_of(shard, logs.len())].1, shard) {
            Origin::Bootstrap
        } else {
            origin
        }
    };
    create_missing(node, &map, store, origin_of)?;
    for replica in store.replicas().iter().filter(|replica| map.is_gone(replica.shard())) {
        store.remove_replica(replica.shard())?;
    }
    // A crash may come between the removal of a replica and that of its log, which nothing would truncate again.
    let has_left =
        |shard: ShardId| map.shards.contains_key(&shard.0) && !map.hosts(node, shard) && store.replica(shard).is_none();
    for (worker, (_, recovered)) in workers.iter_mut().zip(logs) {
        let abandoned = recovered.groups.keys().filter(|shard| map.is_gone(**shard) || has_left(**shard));
        worker.first.records.extend(abandoned.map(|shard| Record::Remove { shard: *shard }));
    }
    for (id, record) in &map.shards {
        let shard = ShardId(*id);
        let layout = map.namespaces.get(&record.namespace).map_or(Layout::System, |n| n.layout);
        let worker = worker_of(shard, workers.len());
        // A replica that the map places elsewhere may be needed until its group releases it.
        let replica = store.replica(shard);
        let local = replica.as_ref().map(|replica| Local::open(node, &map, replica)).transpose()?;
        let handle = Arc::new(ShardHandle::new(shard, record.namespace, layout, worker, local, now));
        handles.insert(shard, handle.clone());
        let Some(replica) = replica else { continue };
        let applied = replica.applied();
        let (restored, first, reason) = restore(shard, &applied, &logs[worker], origin_of(shard));
        let reason = reason.or_else(|| replica.damage());
        handle.set_quarantined(reason.is_some());
        let is_newcomer = record.newcomers().any(|newcomer| newcomer == node.0);
        if is_newcomer && applied.index == 0 && has_never_had_state(&logs[worker].1, shard) {
            arriving.push(shard);
        } else {
            rebuilt.extend(reason.map(|why| (shard, why)));
        }
        let boot = &mut workers[worker];
        boot.first.records.extend(first);
        let placement = Placement::of(record);
        boot.replicas.push(ReplicaBoot { handle: handle.clone(), restored, placement });
        boot.states.push((handle, replica));
    }
    Ok(Boot { table: RouteTable::new(map, handles), workers, rebuilt, arriving })
}

/// Whether an intact log has nothing of a shard, whose replica then cannot have voted. A log without any replica may have been lost.
fn has_never_logged(log: &Recovered, shard: ShardId) -> bool {
    log.damaged.is_empty() && !log.groups.contains_key(&shard) && log.groups.values().any(|group| group.start.index > 0)
}

/// Whether an intact log shows that a replica has never installed a snapshot. Unlike with `has_never_logged`, it may have a term.
fn has_never_had_state(log: &Recovered, shard: ShardId) -> bool {
    log.damaged.is_empty() && log.groups.get(&shard).is_none_or(|group| group.start.index == 0)
}

/// Creates the replicas that the map places here and the engine lacks.
fn create_missing(
    node: NodeId,
    map: &ClusterMap,
    store: &Store,
    origin_of: impl Fn(ShardId) -> Origin,
) -> Result<(), EngineError> {
    let missing: Vec<(ShardId, Applied)> = map
        .shards
        .iter()
        .filter(|(id, record)| record.replicas.contains(&node.0) && store.replica(ShardId(**id)).is_none())
        .map(|(id, record)| {
            let membership = Membership::of_voters(record.replicas.iter().map(|n| NodeId(*n)));
            let begins = match origin_of(ShardId(*id)) {
                Origin::Bootstrap => Restored::initial_member(membership),
                Origin::Existing => Restored::joining(),
            };
            let membership = begins.membership.encode();
            (ShardId(*id), Applied { index: begins.applied, term: begins.start.1, stamp_ms: 0, membership })
        })
        .collect();
    if missing.is_empty() { Ok(()) } else { store.create_replicas(&missing) }
}

/// One replica's Raft state, the records to write first, and the reason for a rebuild if it needs one.
fn restore<D: Disk>(
    shard: ShardId,
    applied: &Applied,
    (reader, recovered): &(LogReader<D>, Recovered),
    origin: Origin,
) -> (Restored, Vec<Record>, Option<String>) {
    let rebuild = |why: String| (Restored::joining(), discard_log_records(shard).to_vec(), Some(why));
    let Ok(membership) = Membership::decode(applied.membership.clone()) else {
        return rebuild("the membership stored with its state does not decode".into());
    };
    // Damage of unknown ownership stays until its segment is freed. The log reports a group as healthy if it began anew after that.
    let concerns = |damage: &&Damage| damage.shard.map_or(!recovered.groups.contains_key(&shard), |hurt| hurt == shard);
    if let Some(damage) = recovered.damaged.iter().find(concerns) {
        return rebuild(format!("damaged {damage}"));
    }
    if applied.index == 0 {
        return rebuild("this node has no data for it".into());
    }
    let initial = Restored::initial_member(membership.clone());
    let Some(group) = recovered.groups.get(&shard) else {
        if origin == Origin::Bootstrap && applied.index == initial.applied {
            let state =
                storage::log::HardState { term: initial.hard_state.term, vote: 0, commit: initial.hard_state.commit };
            let (index, term) = initial.start;
            return (initial, vec![Record::Start { shard, index, term }, Record::HardState { shard, state }], None);
        }
        return rebuild(format!("its log is missing although entries up to {} were applied", applied.index));
    };
    let RecoveredGroup { start, hard_state, last } = *group;
    // Initial members start after a first entry, so a log that starts at 0 was reset for a rebuild.
    if start.index == 0 {
        return rebuild("the process ended before it was rebuilt".into());
    }
    if start.index > applied.index {
        return rebuild(format!("its state ends at {} and its log begins after {}", applied.index, start.index));
    }
    let mut restored = Restored {
        hard_state: HardState {
            term: hard_state.term,
            vote: NodeId(hard_state.vote),
            commit: hard_state.commit.max(applied.index),
        },
        membership,
        start: (start.index, start.term),
        last: (last.index, last.term),
        applied: applied.index,
    };
    // Applied entries are committed. If the log ends before the applied index, or has another term there, the process installed a
    // snapshot and crashed before Raft accepted it. The log's entries from that index on were never committed.
    let held = reader.term(shard, applied.index).ok().flatten();
    if held != Some(applied.term) {
        let (index, term) = (applied.index, applied.term);
        (restored.start, restored.last) = ((index, term), (index, term));
        // The stored term may be older than the snapshot's, and Raft requires term ≥ the term of the log's start.
        let vote = if hard_state.term < term { 0 } else { hard_state.vote };
        let state = storage::log::HardState { term: hard_state.term.max(term), vote, commit: index };
        restored.hard_state = HardState { term: state.term, vote: NodeId(vote), commit: index };
        return (restored, vec![Record::Start { shard, index, term }, Record::HardState { shard, state }], None);
    }
    (restored, Vec::new(), None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use cluster::{NodeRecord, SHARDS_DEFAULT, bootstrap};
    use storage::log::{Log, LogEntry, LogOptions};
    use storage::{MemDisk, MemEngine, StoreOptions};

    fn open_store(engine: &MemEngine) -> Store {
        Store::open(Arc::new(engine.clone()), StoreOptions::default()).unwrap()
    }

    /// Boots node 1 of three from these disks.
    fn booted(log: &MemDisk, engine: &MemEngine, origin: Origin) -> Boot {
        booted_with(first_map(), log, engine, origin)
    }

    fn first_map() -> ClusterMap {
        let record = |i: u64| NodeRecord { engine: i, ..NodeRecord::at(&format!("n{i}"), [1, 2, 3, 4, 5]) };
        bootstrap((1..=3).map(|i| (i, record(i))).collect(), SHARDS_DEFAULT)
    }

    fn booted_with(map: ClusterMap, log: &MemDisk, engine: &MemEngine, origin: Origin) -> Boot {
        let options = LogOptions { identity: 1, ..LogOptions::default() };
        let (mut writer, reader, recovered) = Log::open(log.clone(), options).unwrap();
        let booted =
            boot((NodeId(1), 1), Arc::new(map), &open_store(engine), &[(reader, recovered)], origin, Mono(1)).unwrap();
        let first = &booted.workers[0].first;
        if !first.records.is_empty() {
            writer.append(first).and_then(|()| writer.sync()).unwrap();
        }
        booted
    }

    /// The number of replicas that it rebuilds.
    fn rebuilt(log: &MemDisk, engine: &MemEngine, origin: Origin) -> usize {
        let booted = booted(log, engine, origin);
        assert_eq!(booted.workers[0].replicas.len(), 19);
        let joining = booted.workers[0].replicas.iter().filter(|r| r.restored == Restored::joining()).count();
        assert_eq!(joining, booted.rebuilt.len(), "what is rebuilt begins as one that knows nothing");
        joining
    }

    #[test]
    fn a_node_that_lost_its_disks_does_not_bootstrap_its_groups_again() {
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        assert_eq!(rebuilt(&log, &engine, Origin::Bootstrap), 0);
        assert_eq!(rebuilt(&log, &engine, Origin::Existing), 0, "nothing is missing");
        assert_eq!(rebuilt(&MemDisk::new(), &engine, Origin::Existing), 19, "the logs are gone");
        assert_eq!(rebuilt(&log, &MemEngine::new(), Origin::Existing), 19, "the state is gone");
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        assert_eq!(rebuilt(&log, &engine, Origin::Existing), 19, "everything is gone");
        assert_eq!(rebuilt(&log, &engine, Origin::Existing), 19, "and it ended before it was rebuilt");
    }

    #[test]
    fn the_bootstrap_of_a_new_shard_resumes_unless_the_log_was_lost() {
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        booted(&log, &engine, Origin::Bootstrap);
        let forming = first_map().after(&cluster::AdminCommand::Split { shard: 2, at: Some(500) }).unwrap().unwrap();
        assert_eq!(booted_with(forming.clone(), &log, &engine, Origin::Existing).rebuilt, []);
        assert_eq!(booted_with(forming, &MemDisk::new(), &engine, Origin::Existing).rebuilt.len(), 20);
    }

    #[test]
    fn a_restart_during_a_move_is_no_damage_of_the_new_replica() {
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        let mut map = first_map();
        map.shards.get_mut(&1).unwrap().replicas = vec![2, 3];
        booted_with(map.clone(), &log, &engine, Origin::Bootstrap);
        let record = map.shards.get_mut(&1).unwrap();
        (record.from, record.replicas, record.moving, record.epoch) = (vec![2, 3], vec![2, 3, 1], true, 2);
        for _ in 0..2 {
            let booted = booted_with(map.clone(), &log, &engine, Origin::Existing);
            assert_eq!((booted.rebuilt, booted.arriving), (vec![], vec![ShardId(1)]));
            assert!(booted.table.shards[&ShardId(1)].is_quarantined(), "it serves nothing");
        }
        map.shards.get_mut(&1).unwrap().from.clear();
        let booted = booted_with(map, &log, &engine, Origin::Existing);
        assert_eq!((booted.rebuilt.len(), booted.arriving), (1, vec![]), "after the move, it must have had data");
    }

    #[test]
    fn a_rebuilt_replica_outlasts_a_restart_beside_the_old_damage() {
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        assert_eq!(rebuilt(&log, &engine, Origin::Bootstrap), 0);
        log.set_contents("00000001.log", Vec::new());
        assert_eq!(rebuilt(&log, &engine, Origin::Existing), 19);
        let options = LogOptions { identity: 1, ..LogOptions::default() };
        let (mut writer, _, recovered) = Log::open(log.clone(), options).unwrap();
        assert!(recovered.damaged.iter().any(|damage| damage.shard.is_none()), "the damage is still there");
        let (shard, state) = (ShardId(1), storage::log::HardState { term: 1, vote: 0, commit: 1 });
        let records = vec![Record::Start { shard, index: 1, term: 1 }, Record::HardState { shard, state }];
        writer.append(&WriteSet { records }).and_then(|()| writer.sync()).unwrap();
        drop(writer);
        let booted = booted(&log, &engine, Origin::Existing);
        assert_eq!(booted.rebuilt.len(), 18);
        assert!(booted.rebuilt.iter().all(|(rebuilt, _)| *rebuilt != shard));
    }

    #[test]
    fn a_snapshot_of_another_history_than_the_log_replaces_it() {
        let (log, engine) = (MemDisk::new(), MemEngine::new());
        assert_eq!(rebuilt(&log, &engine, Origin::Bootstrap), 0);
        let shard = ShardId(1);
        let entry = |index| LogEntry { term: 1, index, kind: 0, data: Bytes::from_static(b"never committed") };
        let options = LogOptions { identity: 1, ..LogOptions::default() };
        let (mut writer, _, _) = Log::open(log.clone(), options).unwrap();
        let entries = Record::Entries { shard, entries: (2..=5).map(entry).collect() };
        writer.append(&WriteSet { records: vec![entries] }).and_then(|()| writer.sync()).unwrap();
        drop(writer);
        // The process installs a snapshot of a later term and crashes before Raft accepts it.
        let store = open_store(&engine);
        let replica = store.replica(shard).unwrap();
        let applied = Applied { index: 4, term: 2, ..replica.applied() };
        replica.begin_install(applied).unwrap().finish().unwrap();
        drop((replica, store));
        for _ in 0..2 {
            let booted = booted(&log, &engine, Origin::Existing);
            let replica = booted.workers[0].replicas.iter().find(|r| r.handle.id == shard).unwrap();
            assert_eq!((replica.restored.start, replica.restored.last), ((4, 2), (4, 2)));
            assert_eq!((replica.restored.applied, replica.restored.hard_state.commit), (4, 4));
            assert_eq!(replica.restored.hard_state.term, 2, "also at the second start, which has it from the log");
        }
    }
}
