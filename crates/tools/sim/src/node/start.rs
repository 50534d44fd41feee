//! Starts a process from its disks, as crates/server/src/assembly.rs does.

use super::backups::Backups;
use super::etcd_client::TOKEN_KEY;
use super::watching::Watching;
use super::worker::Worker;
use super::{Disks, NodeEffect, SimNode};
use crate::invariants::{Recoveries, Recovery, Seen};
use crate::plan::Shape;
use crate::upkeep::GATEWAY;
use cluster::directories::Shards;
use cluster::placement::Rules;
use cluster::{ClusterMap, ClusterVersion, Eligibility, NodeRecord, PeerMessage, Role};
use gateway::{Gateway, ProcessInfo, Settings};
use node::hosting::{Adoption, Host, adopt, without};
use node::{
    Boot, CheckConfig, ConsensusConfig, ConsensusInput, ConsensusSide, Dispatcher, Liveness, Origin, Shared,
    SplitConfig, StateConfig, StateInput, StateSide, TransferConfig, boot,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::log::{Log, LogOptions, LogReader, Recovered};
use storage::{EngineError, Store, StoreOptions};

/// As in the server's defaults.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// Idle groups stop ticking soon, so that the runs show it.
const HIBERNATE_AFTER: Duration = Duration::from_secs(3);
const BALANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than the time that a run has to settle, so that no recovery can rely on an idle transfer being abandoned.
const TRANSFER_IDLE: Duration = Duration::from_secs(90);
/// Replicas are compared often, in several spans, and groups hibernate in between.
const CHECK: CheckConfig =
    CheckConfig { interval: Duration::from_secs(6), timeout: Duration::from_secs(1), span_bytes: 32 << 10 };
/// Segment files kept for the next segments.
const RECYCLED: usize = 2;
/// Hot values kept in memory.
const CACHE_BYTES: u64 = 1 << 20;
/// Shards that move at a time.
const MOVES_MAX: usize = 2;
/// If cold shards are merged, a shard without load reports counts as cold this soon, so that merges meet clients and faults.
const MEASURED_AFTER: Duration = Duration::from_secs(1);
/// The number of regions.
const REGIONS: u64 = 3;
/// The local record that holds the cluster map.
const MAP_RECORD: &str = "map";
/// The local record that holds the engine's number.
const ENGINE_RECORD: &str = "engine";
/// More than the clients of any plan.
const CLIENTS_MAX: usize = 1_000;
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// A process that came up.
pub struct Start {
    /// The process.
    pub process: SimNode,
    /// The state of its logs, by shard.
    pub recovered: Recoveries,
}

/// A node's addresses and location. Nodes are assigned to zones round-robin, and zones to regions. Without zones, nodes
/// are assigned to regions.
pub fn record(id: u64, zones: u64) -> NodeRecord {
    let zone = id.checked_rem(zones);
    NodeRecord {
        zone: zone.map(|zone| format!("z{zone}")).unwrap_or_default(),
        region: format!("r{}", zone.unwrap_or(id) % REGIONS),
        role: if id == GATEWAY.0 { Role::Gateway } else { Role::All },
        ..NodeRecord::at(&format!("sim{id}"), [1, 2, 3, 4, 5])
    }
}

/// The initial members, as every node's configuration lists them.
pub fn records(nodes: u64, zones: u64) -> BTreeMap<u64, NodeRecord> {
    (1..=nodes).map(|id| (id, record(id, zones))).collect()
}

impl Start {
    /// Starts the process of a node. One that has been part of the cluster comes back to a cluster that exists, even with
    /// empty disks.
    ///
    /// # Errors
    /// The disks' error message.
    pub fn run(
        id: NodeId,
        shape: &Shape,
        disks: &mut Disks,
        origin: Origin,
        now: Mono,
        rng: &mut Rng,
    ) -> Result<Start, String> {
        Start::run_keeping(id, shape, disks, (origin, &Shards::All), now, rng)
    }

    /// The same for a directory that returns, and rebuilds all its replicas but those of `kept`.
    ///
    /// # Errors
    /// The disks' error message.
    pub fn run_keeping(
        id: NodeId,
        shape: &Shape,
        disks: &mut Disks,
        (origin, kept): (Origin, &Shards),
        now: Mono,
        rng: &mut Rng,
    ) -> Result<Start, String> {
        let mut logs = Vec::new();
        let mut recovered: Vec<(LogReader<_>, Recovered)> = Vec::new();
        for (worker, disk) in disks.logs.iter().enumerate() {
            let options = LogOptions {
                identity: id.0 << 8 | worker as u64,
                segment_bytes: shape.segment_bytes,
                max_recycled: RECYCLED,
                reserve_bytes: 0,
            };
            let (writer, reader, found) =
                Log::open_with_keys(disk.clone(), options, disks.keys.clone()).map_err(|e| e.to_string())?;
            recovered.push((reader.clone(), found));
            logs.push((writer, reader));
        }
        let hash_seed = rng.next_u64();
        let options = StoreOptions { cache_bytes: CACHE_BYTES, flush_bytes: shape.flush_bytes, hash_seed };
        let store = disks.open_store(options)?;
        let identity = disks.identity.as_ref().ok_or("this node has not been admitted")?;
        let map = match store.get_local(MAP_RECORD).map_err(|e| e.to_string())? {
            Some(json) => Arc::new(ClusterMap::from_json(&json)?),
            None => identity.first.clone(),
        };
        let cluster_version = map.cluster_version;
        let peers: Vec<NodeId> = map.nodes.keys().map(|n| NodeId(*n)).filter(|n| *n != id).collect();
        let (joined, engine) = match id {
            GATEWAY => (0, 0),
            _ => (identity.joined, engine_number(&store, rng).map_err(|e| e.to_string())?),
        };
        // Shards per worker. Any shard may get a replica here.
        let shards = map.shards.len().div_ceil(disks.logs.len().max(1)) as u64;
        let mut booted = boot((id, engine), map, &store, &recovered, origin, now).map_err(|e| e.to_string())?;
        booted.discard(|shard| !kept.contains(shard.0));
        let Boot { table, workers: boots, rebuilt, arriving } = booted;
        let shared = Arc::new(Shared::new(id, table));
        let mut report = Recoveries::default();
        let mut workers = Vec::new();
        for ((boot, (mut writer, reader)), (_, Recovered { damaged, .. })) in
            boots.into_iter().zip(logs).zip(&recovered)
        {
            report
                .replicas
                .extend(boot.replicas.iter().map(|r| Recovery::of(&r.handle, &r.restored, &reader, workers.len())));
            report.damage.push(damaged.clone());
            if !boot.first.records.is_empty() {
                writer.append(&boot.first).and_then(|()| writer.sync()).map_err(|e| e.to_string())?;
            }
            let config = consensus_config(id, shape, shards);
            let consensus = ConsensusSide::new(id, config, reader, boot.replicas, rng, now)?;
            let state = StateSide::new(id, state_config(shape, cluster_version), boot.states, rng.fork());
            workers.push(Worker::new(consensus, state, writer));
        }
        let gateway = Arc::new(gateway(id, now));
        gateway.audit.adopt_map(&shared.table().map);
        let process = SimNode {
            audit: Default::default(),
            backups: Backups::new(hash_seed, recovered.into_iter().map(|(reader, _)| reader).collect()),
            id,
            record: NodeRecord { joined, engine, ..record(id.0, shape.zones) },
            map_change: None,
            dispatcher: Dispatcher::new(shared.clone(), LEADER_WAIT, rng.next_u64() >> 1),
            liveness: Liveness::new(shared.clone(), gateway.users.clone(), peers, Duration::from_secs(1)),
            gateway,
            shared,
            links: BTreeSet::new(),
            workers,
            store,
            connections: BTreeMap::new(),
            watching: Watching::default(),
            forwarded: BTreeMap::new(),
            quarantined: rebuilt.iter().map(|(shard, _)| *shard).chain(arriving).collect(),
            snapshots: BTreeMap::new(),
            condition: Eligibility::Eligible,
            is_at_reserve: false,
            proxies: shape.proxies,
            late_maps: (shape.late_maps == Some(id.0)).then(Default::default),
            disruptions: shape.disruptions,
            has_tables: disks.engine.tables().is_some(),
            keys: disks.keys.clone(),
            key_rounds: shape.key_rounds,
            purger: Default::default(),
            flush_bytes: shape.flush_bytes,
            flushed_at: now,
        };
        Ok(Start { process, recovered: report })
    }

    /// Leaves an engine with only the replicas of `kept`, and with its peers' map, as `DataDir::adopt_history` does.
    ///
    /// # Errors
    /// The engine's error message.
    pub fn adopt_history(disks: &mut Disks, map: &ClusterMap, kept: &Shards) -> Result<(), String> {
        let store = disks.open_store(StoreOptions::default())?;
        for replica in store.replicas().iter().filter(|replica| !kept.contains(replica.shard().0)) {
            store.remove_replica(replica.shard()).map_err(|e| e.to_string())?;
        }
        store.put_local(MAP_RECORD, map.to_json()).map_err(|e| e.to_string())
    }

    /// Gives an engine its number ahead of the node's first start, and returns it.
    ///
    /// # Errors
    /// The engine's error message.
    pub fn create_engine(disks: &mut Disks, rng: &mut Rng) -> Result<u64, String> {
        let store = disks.open_store(StoreOptions::default())?;
        engine_number(&store, rng).map_err(|e| e.to_string())
    }
}

/// The number of an engine, as crates/host/src/datadir has it.
fn engine_number(store: &Store, rng: &mut Rng) -> Result<u64, EngineError> {
    if let Some(number) = store.get_local(ENGINE_RECORD)?.and_then(|bytes| bytes.as_ref().try_into().ok()) {
        return Ok(u64::from_be_bytes(number));
    }
    let drawn = rng.next_u64() | 1;
    store.put_local(ENGINE_RECORD, drawn.to_be_bytes().to_vec().into())?;
    Ok(drawn)
}

impl SimNode {
    /// Adopts a newer cluster map, as crates/host/src/process/hosting.rs does.
    pub(super) fn adopt(&mut self, map: &Arc<ClusterMap>, now: Mono, out: &mut Vec<NodeEffect>) {
        let before = self.table().map.clone();
        if map.version <= before.version {
            return;
        }
        let host = self.as_host();
        let delivered = match &mut self.late_maps {
            Some(late) => late.deliver(host, &before, map, &self.store, now),
            None => Some(map.clone()),
        };
        // A map that is lost, or cannot be stored, will be received again.
        let Some(map) = delivered.filter(|map| self.store.put_local(MAP_RECORD, map.to_json()).is_ok()) else { return };
        let first = self.map_change.take().map_or_else(|| before.clone(), |(first, _)| first);
        self.map_change = Some((first, map.clone()));
        // The node was removed, and its process ends.
        if !map.nodes.contains_key(&self.id.0) {
            return;
        }
        // A removed node learns of its removal from the remaining ones.
        for gone in before.nodes.keys().filter(|id| !map.nodes.contains_key(id)) {
            out.push(NodeEffect::send(NodeId(*gone), PeerMessage::Map { json: map.to_json() }));
        }
        self.host(map.clone(), now, out);
        self.gateway.adopt_map(&self.table().map);
        self.meet(now, out);
    }

    fn as_host(&self) -> Host {
        Host { node: self.id, engine: self.record.engine, workers: self.workers.len() }
    }

    fn host(&mut self, map: Arc<ClusterMap>, now: Mono, out: &mut Vec<NodeEffect>) {
        let (cluster_version, before) = (map.cluster_version, self.table().map.cluster_version);
        let adoption = adopt(self.as_host(), &self.table(), map, &self.store, now);
        let Ok(Adoption { hosted, placed, abandoned, table }) = adoption else { return };
        for boot in hosted {
            let (handle, shard) = (boot.handle.clone(), boot.handle.id);
            let seen = if handle.is_quarantined() {
                self.quarantined.insert(shard);
                Seen::LostState(shard)
            } else {
                Seen::Members(shard, 0, boot.restored.membership.clone())
            };
            let worker = self.worker_of(shard);
            self.state_input(worker, StateInput::Host(handle), out);
            self.consensus_input(worker, ConsensusInput::Host(boot.into()), out);
            out.push(NodeEffect::Seen(seen));
        }
        for shard in abandoned {
            self.consensus_input(self.worker_of(shard), ConsensusInput::Abandon(shard), out);
        }
        for (shard, placement) in placed {
            self.consensus_input(self.worker_of(shard), ConsensusInput::Place(shard, placement), out);
        }
        self.shared.replace(table);
        if cluster_version != before {
            self.tell_state(|| StateInput::ClusterVersion(cluster_version), out);
        }
    }

    /// Removes a local replica that is no longer a member of its group.
    pub(super) fn release(&mut self, shard: ShardId, now: Mono, out: &mut Vec<NodeEffect>) {
        self.quarantined.remove(&shard);
        let table = without(&self.shared.table(), shard, now);
        let map = table.map.clone();
        self.shared.replace(table);
        // `remove_orphans` tries again.
        let _ = self.store.remove_replica(shard);
        if map.hosts(self.id, shard) {
            self.host(map, now, out);
        }
    }
}

fn consensus_config(id: NodeId, shape: &Shape, shards: u64) -> ConsensusConfig {
    ConsensusConfig {
        raft: consensus::Config {
            max_message_bytes: shape.append_bytes,
            shortens_lease: shape.shortens_lease,
            lease_reads: shape.lease_reads,
            ..consensus::Config::new(id)
        },
        hibernate_after: HIBERNATE_AFTER,
        apply_interval: shape.apply_interval,
        log_bytes_kept: shape.log_bytes_kept * shards,
        balance_interval: BALANCE_INTERVAL,
    }
}

fn state_config(shape: &Shape, cluster_version: ClusterVersion) -> StateConfig {
    StateConfig {
        transfer: TransferConfig { chunk_bytes: shape.chunk_bytes, idle: TRANSFER_IDLE, ..TransferConfig::default() },
        sweep_interval: node::SWEEP_INTERVAL,
        nodes: records(shape.nodes, shape.zones),
        shards: shape.shards,
        scripts: node::ScriptLimits::DEFAULT,
        databases: state::DATABASES,
        script_server: None,
        // Such a thread runs only while the simulator's waits for it.
        script_threads: Some(|run| std::thread::Builder::new().spawn(run).is_ok()),
        coordination: node::CoordinationLimits::default(),
        budgets: BTreeMap::new(),
        placement: Rules {
            repair_after: shape.repair_after,
            moves_max: MOVES_MAX,
            split_above: shape.split_above,
            merge: shape.merge_cold,
            ..Rules::default()
        },
        memory: Arc::default(),
        check: CheckConfig { interval: if shape.check { CHECK.interval } else { Duration::ZERO }, ..CHECK },
        split: SplitConfig {
            part_bytes: shape.chunk_bytes as usize,
            timeout: shape.split_patience,
            merge_bytes: shape.merge_bytes,
            measured_after: if shape.merge_cold { MEASURED_AFTER } else { SplitConfig::default().measured_after },
        },
        cluster_version,
    }
}

/// The gateway of a process that starts at `now`.
pub fn gateway(id: NodeId, now: Mono) -> Gateway {
    let process = ProcessInfo { version: "sim", token_key: TOKEN_KEY.to_vec(), ..ProcessInfo::default() };
    let settings = Settings::new(CLIENTS_MAX, OUTPUT_BYTES_MAX, "sim", 0);
    let ms = |d: Duration| d.as_millis() as u32;
    Gateway::new(id, process, settings, Default::default(), now, ms(REQUEST_TIMEOUT), ms(LEADER_WAIT))
}
