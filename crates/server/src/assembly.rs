//! Assembles a node from its parts.

use super::directory::{self, directory_status};
use super::engine::{check_space_to_encrypt, is_replicated, migrate_engine, open_store};
use super::listeners::{Entrance, Listeners};
use super::namespace_ports::Protocols;
use super::{Server, Signals, Threads, keep_time, start_flusher, stateless, watch_engine};
use crate::features::Features;
use access::Users;
use cluster::directories::Return;
use config::Config;
use encryption::Keys;
use gateway::{Gateway, HotSpots, Port, ProcessInfo, RequestMetrics, Settings};
use host::admin::Routes;
use host::bootstrap::{WaitReason, wait_for_intact_peers};
use host::datadir::{
    DataDir, SharedDisk, Stage, engine_number, load_map, load_users, save_map_copy, stored_engine_number,
};
use host::error::StartError;
use host::inbox::{Inbox, Outlet};
use host::keys::{NodeKeys, Unlocked};
use host::mailbox::Waiter;
use host::net::{Transport, until};
use host::peer::Witness;
use host::worker::{
    ConsensusMachine, ConsensusStage, CopyThread, DiskPool, Helpers, LogThread, OffloadQueue, OffloadThread,
    StateThread, spawn,
};
use host::{Memory, Node, Step, WorkerInbox, clock, peer, redundancy, tasks};
use node::{
    Boot, CheckConfig, ConsensusConfig, ConsensusInput, ConsensusSide, Origin, RouteTable, SWEEP_INTERVAL,
    ScriptLimits, Shared, SplitConfig, StateConfig, StateInput, StateSide, TransferConfig, WorkerBoot, boot,
};
use platform::fill_secret;
use protocol::peer::{DirectoryStatus, Hello};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use stdx::Rng;
use storage::log::{Log, LogOptions, LogReader, LogWriter, Preparer, Recovered};
use storage::{EngineError, Store};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// A group without traffic for so long stops ticking.
const HIBERNATE_AFTER: Duration = Duration::from_secs(10);
/// How often a leadership that the map prefers elsewhere is offered to that node.
const BALANCE_INTERVAL: Duration = Duration::from_secs(5);
/// How often a follower applies under load, which is how much older its `eventual` reads can be.
const APPLY_INTERVAL: Duration = Duration::from_millis(20);

/// The log of one worker.
struct WorkerLog {
    writer: LogWriter<SharedDisk>,
    reader: LogReader<SharedDisk>,
    preparer: Preparer<SharedDisk>,
}

/// The receiving ends of a worker's queues.
struct Queues {
    consensus: Outlet<ConsensusInput>,
    state: Outlet<StateInput<Waiter>>,
}

/// Starts a node. Signals end it while it waits for others.
pub(super) fn start(mut config: Config, signals: &Signals) -> Result<Server, StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(config.io_threads)
        .thread_name("io")
        .enable_all()
        .build()?;
    if config.is_gateway() {
        return stateless::start(config, runtime, signals);
    }
    host::datadir::check_clone(&config)?;
    let entrance = Entrance::open(&runtime, &config, signals)?;
    let mut data = DataDir::open(&config, entropy() >> 1, secret()?)?;
    let mut unlocked = Unlocked::open(&config, &data)?;
    config.workers = data.workers;
    config.peers = data.members(&config.peers)?;
    let mut hello = new_hello(&config);
    let (mut ledger, returning) = match data.stage() {
        Stage::Empty => (directory::begin(&mut config, &mut data, &mut unlocked, &entrance)?, None),
        Stage::Bootstrapping | Stage::Member => directory::confirm(&config, &data, &mut hello, &entrance)?,
    };
    check_space_to_encrypt(&config, &data)?;
    let node_keys = unlocked.activate(&mut data)?;
    hello.incarnation_number = data.begin_incarnation();
    let keys: Arc<dyn Keys> = node_keys.clone();
    let opening_since = clock::now();
    let (mut logs, recovered) = open_logs(&config, &data, &keys)?;
    let (store, mut booted) = open_state(&config, &data, &keys, &recovered, returning.as_ref(), &entrance)?;
    if let Some(decided) = &returning {
        directory::discard(&mut booted, decided, recovered.iter().map(|(_, log)| log));
    }
    log_recovery(&booted, &recovered, clock::now().since(opening_since));
    // Whole numbers of JSON are exact up to 53 bits.
    config.advertise.engine = engine_number(&store, secret()? >> 11 | 1)?;
    let Boot { table, workers: boots, rebuilt, arriving } = booted;
    for (worker, (boot, log)) in boots.iter().zip(&mut logs).enumerate() {
        if !boot.first.records.is_empty() {
            let first = log.writer.append(&boot.first).and_then(|()| log.writer.sync());
            first.map_err(|error| StartError::Log { worker, error })?;
        }
    }
    data.begin_membership()?;
    data.begin_epoch(&mut ledger, entropy(), returning)?;
    ledger.review(&table.map, |shard| table.has_intact_replica(shard));
    (config.advertise.joined, hello.joined, hello.keeps_ledger) = (ledger.own().joined, ledger.own().joined, true);
    if table.map.nodes.contains_key(&config.node.0) {
        // A node with a full disk starts all the same.
        if let Err(error) = save_map_copy(&config.data_dir, &table.map) {
            tracing::warn!(%error, "the copy of the cluster map could not be saved; it is written with the next map");
        }
    }
    if table.map.storable(&config.advertise).role != config.advertise.role {
        tracing::warn!(role = %config.advertise.role, "this node keeps the role all until the cluster version allows roles");
    }
    let listeners = entrance.listen()?;
    let (inboxes, queues): (Vec<_>, Vec<_>) = (0..config.workers).map(|_| queues(config.limits.worker_queue)).unzip();
    let node =
        new_node(config, table, inboxes, &store, directory_status(&data), listeners.peer.transport(), node_keys)?;
    rebuilt.into_iter().for_each(|(shard, why)| node.replicas.quarantine(shard, why));
    arriving.into_iter().for_each(|shard| node.replicas.await_snapshot(shard));
    node.replicas.logs.get_or_init(|| logs.iter().map(|log| log.reader.clone()).collect());
    let mut preparers = Vec::new();
    let mut workers = Vec::new();
    let (to_helpers, helpers) = start_helpers(&node, &runtime)?;
    for (worker, ((boot, queues), log)) in boots.into_iter().zip(queues).zip(logs).enumerate() {
        preparers.push(log.preparer);
        workers.push(start_worker(&node, worker, boot, queues, log.writer, log.reader, to_helpers.clone())?);
    }
    drop(to_helpers);
    let flush = start_flusher(&node, preparers)?;
    {
        let _runtime = runtime.enter();
        tasks::spawn_job("engine-watch", &(node.clone(), data.engine_mark()), watch_engine);
        tasks::spawn_job("set-aside", &node, directory::remove_set_aside);
    }
    let server = serve(runtime, node, hello, Some(Witness::new(ledger)), listeners);
    Ok(Server { workers, helpers, flush: Some(flush), data: Some(data), ..server })
}

/// The handshake of a new incarnation of the node.
pub(super) fn new_hello(config: &Config) -> Hello {
    let hello = Hello::new(config.cluster.clone(), config.node, entropy());
    Hello { cluster_version_max: config.cluster_version_max, ..hello }
}

fn log_recovery(boot: &Boot, logs: &[OpenedLog], took: Duration) {
    let groups = logs.iter().flat_map(|(_, log)| log.groups.values());
    tracing::info!(
        event = "recovered",
        replicas = boot.workers.iter().map(|worker| worker.replicas.len()).sum::<usize>(),
        quarantined = boot.rebuilt.len(),
        log_entries = groups.map(|group| group.last.index.saturating_sub(group.start.index)).sum::<u64>(),
        cluster_version = boot.table.map.cluster_version.0,
        took_ms = took.as_millis() as u64,
        "opened the logs and the engine"
    );
}

/// The state that all tasks and threads share.
pub(super) fn new_node(
    config: Config,
    table: RouteTable,
    inboxes: Vec<WorkerInbox>,
    store: &Store,
    directory_status: DirectoryStatus,
    transport: &Transport,
    keys: Arc<NodeKeys>,
) -> Result<Arc<Node>, StartError> {
    let shared = Arc::new(Shared::new(config.node, table));
    let users = load_users(store)?;
    let knows_users = users.is_some();
    let memory = Memory::new(config.limits.memory, store.clone(), config.timeouts.busy);
    let mut gateway = gateway(&config, users.unwrap_or_default(), &directory_status);
    gateway.memory = memory.budget.clone();
    if config.metrics.requests {
        (gateway.requests, gateway.hot) = (RequestMetrics::new(true), HotSpots::new(gateway.started));
    }
    gateway.audit = Arc::new(::gateway::audit::Auditor::new(config.node, config.audit.settings));
    gateway.audit.adopt_map(&shared.table().map);
    gateway.tenants.adopt_map(&shared.table().map, gateway.started);
    let gateway = Arc::new(gateway);
    gateway.users.doubt(gateway.started);
    let (store, transport) = (store.clone(), transport.clone());
    let node = Arc::new(Node::new(config, shared, gateway, inboxes, store, directory_status, memory, transport, keys));
    if knows_users {
        node.users.set_known();
    }
    node.start_saver()?;
    node.calls.connect_gateway();
    audit_refused_certificates(&node);
    node.audit.record(host::system_event("start").with_detail(env!("CARGO_PKG_VERSION")));
    Ok(node)
}

/// Records a refused certificate as a denied login.
fn audit_refused_certificates(node: &Node) {
    let auditor = node.gateway.audit.clone();
    node.transport.report_refused_certificates(move |port, from, cause| {
        let actor = audit::Actor { method: audit::Method::Certificate, ..audit::Actor::anonymous(&from, port) };
        auditor.record(audit::Event::login(actor, audit::Outcome::Denied).with_detail(cause), clock::wall());
    });
}

/// Starts serving clients and peers. The result lacks what only a node with a data directory has.
pub(super) fn serve(
    runtime: Runtime,
    node: Arc<Node>,
    hello: Hello,
    witness: Option<Arc<Witness>>,
    listeners: Listeners,
) -> Server {
    let (stop_clients, clients_stopped) = watch::channel(false);
    let (stop_peers, peers_stopped) = watch::channel(false);
    let features = start_tasks(&runtime, &node, (hello, witness.clone()), listeners, clients_stopped, peers_stopped);
    tracing::info!(
        event = "started",
        node = node.id.0,
        role = %node.config.advertise.role,
        redis = %node.config.listen.redis,
        redis_cluster = %node.config.listen.redis_cluster,
        http = %node.config.listen.http,
        etcd = %node.config.listen.etcd,
        zookeeper = node.config.listen.zookeeper.map(tracing::field::display),
        consul = node.config.listen.consul.map(tracing::field::display),
        dns = node.config.listen.dns.map(tracing::field::display),
        peer = %node.config.listen.peer,
        tls_clients = node.config.tls.clients.name(),
        tls_peers = node.config.tls.peers.name(),
        "listening"
    );
    Server {
        node,
        runtime,
        workers: Vec::new(),
        helpers: Vec::new(),
        flush: None,
        features,
        stop_clients,
        stop_peers,
        witness,
        data: None,
    }
}

/// A log's reader and its recovered state, as `boot` takes them.
type OpenedLog = (LogReader<SharedDisk>, Recovered);

fn open_logs(
    config: &Config,
    data: &DataDir,
    keys: &Arc<dyn Keys>,
) -> Result<(Vec<WorkerLog>, Vec<OpenedLog>), StartError> {
    let mut logs = Vec::new();
    let mut all = Vec::new();
    for worker in 0..data.workers {
        let path = data.log(worker);
        let disk = SharedDisk::open(&path).map_err(|error| StartError::Directory { path, error })?;
        let options = LogOptions {
            identity: data.log_identity(worker),
            segment_bytes: u32::try_from(config.limits.log.segment_bytes).unwrap_or(storage::log::SEGMENT_BYTES_MAX),
            // The log thread keeps ordinary writes out of the other half, which is for removals.
            reserve_bytes: config.limits.log.reserve_bytes / 2,
            max_recycled: recycled_segments(config),
        };
        let (writer, reader, recovered) =
            Log::open_with_keys(disk, options, keys.clone()).map_err(|error| StartError::of_log(worker, error))?;
        for note in &recovered.notes {
            tracing::info!(event = "log-repaired", worker, "{note}");
        }
        all.push((reader.clone(), recovered));
        logs.push(WorkerLog { preparer: writer.preparer(), writer, reader });
    }
    Ok((logs, all))
}

/// Opens the applied state and reconciles it with the logs. A damaged engine is replaced by an empty one once enough
/// peers are intact to rebuild it. Data that no peer can rebuild fails the start.
fn open_state(
    config: &Config,
    data: &DataDir,
    keys: &Arc<dyn Keys>,
    recovered: &[OpenedLog],
    returning: Option<&Return>,
    entrance: &Entrance<'_>,
) -> Result<(Store, Boot), StartError> {
    let is_rebuildable = is_replicated(config, data);
    let logs: Vec<&Recovered> = recovered.iter().map(|(_, log)| log).collect();
    let open = || {
        migrate_engine(config, data, keys, entrance)?;
        match data.check_engine_exists(&logs) {
            Err(EngineError::Damaged(why)) if is_rebuildable => {
                tracing::warn!(event = "engine-damaged", "{why}; this node's replicas are rebuilt from other nodes")
            }
            checked => checked?,
        }
        let (store, boot) = try_open_state(config, data, keys, recovered, returning)?;
        data.check_logs_can_be_rebuilt(config.node, &store, &boot, &logs)?;
        Ok((store, boot))
    };
    let why = match data.marked_engine() {
        Some(why) => why,
        None => match open() {
            Err(StartError::Engine(EngineError::Damaged(why))) if !is_rebuildable => {
                return Err(StartError::DataLost(why));
            }
            Err(StartError::Engine(EngineError::Damaged(why))) => {
                tracing::error!(event = "engine-damaged", why, "the engine is damaged");
                let reason = WaitReason::default();
                entrance
                    .wait(&reason, wait_for_intact_peers(config, directory_status(data), &entrance.peer, &reason))?;
                why
            }
            opened => return opened,
        },
    };
    data.set_aside_engine(&why)?;
    try_open_state(config, data, keys, recovered, returning)
}

fn try_open_state(
    config: &Config,
    data: &DataDir,
    keys: &Arc<dyn Keys>,
    recovered: &[OpenedLog],
    returning: Option<&Return>,
) -> Result<(Store, Boot), StartError> {
    let store = open_store(config, data, keys, entropy())?;
    if let Some(Return { adopted: Some(map), kept, .. }) = returning {
        data.adopt_history(&store, map, kept)?;
    }
    let map = load_map(&store, config, data)?;
    let origin = match data.stage() {
        Stage::Bootstrapping => Origin::Bootstrap,
        Stage::Empty | Stage::Member => Origin::Existing,
    };
    let boot =
        boot((config.node, stored_engine_number(&store)?.unwrap_or(0)), map, &store, recovered, origin, clock::now())?;
    Ok((store, boot))
}

fn gateway(config: &Config, users: Users, directory_status: &DirectoryStatus) -> Gateway {
    // The numbers of the initial members' data directories are random, and known to all nodes and to no client.
    let identity = directory_status.initial_members.values().flat_map(|directory| directory.to_le_bytes());
    let process = ProcessInfo {
        version: host::VERSION,
        redis_version: config.versions.redis.clone(),
        os: platform::os_release().unwrap_or_default(),
        pid: std::process::id(),
        run_id: format!("{:016x}{:016x}{:08x}", entropy(), entropy(), entropy() as u32),
        port: config.listen.redis.port(),
        cluster_port: config.listen.redis_cluster.port(),
        config_file: String::new(),
        memory_total: platform::memory_limit().unwrap_or(0),
        token_key: config.cluster.bytes().chain(identity).collect(),
        secret: Some(fill_secret),
        sentinel_mode: config.sentinel_mode,
        cluster_replicas: config.cluster_replicas,
        auth_required: config.auth.required,
    };
    let limits = &config.limits;
    let bind = config.listen.redis.ip().to_string();
    let settings = Settings::new(limits.max_clients, limits.client_output_buffer_bytes as u64, &bind, process.port)
        .with([
            ("busy-reply-threshold", limits.script.time.as_millis().to_string()),
            ("cluster-node-timeout", config.raft.election_timeout.as_millis().to_string()),
            ("databases", config.databases.to_string()),
            ("io-threads", config.io_threads.to_string()),
            ("loglevel", host::logging::redis_level(config.log.level).to_owned()),
            ("tls-port", if config.tls.clients.is_preferred() { process.port } else { 0 }.to_string()),
            ("protected-mode", if config.protected_mode { "yes" } else { "no" }.to_owned()),
        ]);
    let ms = |d: Duration| u32::try_from(d.as_millis()).unwrap_or(u32::MAX);
    let (request_ms, leader_wait_ms) = (ms(config.timeouts.request), ms(config.timeouts.leader_wait));
    Gateway::new(config.node, process, settings, users, clock::now(), request_ms, leader_wait_ms)
}

pub(super) fn secret() -> io::Result<u64> {
    host::keys::random().map(u64::from_le_bytes)
}

/// Bits that differ from process to process: for seeds, not for secrets.
pub(super) fn entropy() -> u64 {
    RandomState::new().build_hasher().finish()
}

fn queues(worker_queue: usize) -> (WorkerInbox, Queues) {
    let (consensus, consensus_queue) = Inbox::new();
    let (state, state_queue) = Inbox::new();
    (WorkerInbox::new(consensus, state, worker_queue), Queues { consensus: consensus_queue, state: state_queue })
}

fn start_helpers(node: &Arc<Node>, runtime: &Runtime) -> io::Result<(Helpers, Vec<JoinHandle<()>>)> {
    let (copies, queue) = mpsc::channel();
    let copier = CopyThread { node: node.clone(), queue };
    let mut threads = vec![spawn("copy".into(), move || copier.run())?];
    let mut start_pool = |name: &str| -> io::Result<OffloadQueue> {
        let (offloads, queue) = mpsc::channel();
        let runner = OffloadThread { node: node.clone(), queue: Arc::new(queue.into()) };
        for number in 0..host::worker::offload_threads(node.workers.len(), node.config.limits.memory.total_bytes) {
            let runner = runner.clone();
            threads.push(spawn(format!("{name}-{number}"), move || runner.run())?);
        }
        Ok(offloads)
    };
    let (disk, runtime) = (DiskPool::new(node.clone()), runtime.handle().clone());
    let helpers = Helpers { copies, scripts: start_pool("script")?, walks: start_pool("walk")?, disk, runtime };
    Ok((helpers, threads))
}

fn start_worker(
    node: &Arc<Node>,
    worker: usize,
    boot: WorkerBoot,
    queues: Queues,
    writer: LogWriter<SharedDisk>,
    reader: LogReader<SharedDisk>,
    helpers: Helpers,
) -> Result<Threads, StartError> {
    let mut rng = Rng::new(entropy());
    let consensus = consensus_config(&node.config);
    let side = ConsensusSide::new(node.id, consensus, reader, boot.replicas, &mut rng, clock::now())
        .map_err(StartError::Consensus)?;
    let (log, log_queue) = Inbox::new();
    let tick = node.config.raft.tick;
    let machine = ConsensusMachine::new(node.clone(), worker, side, log, tick);
    let consensus = Arc::new(ConsensusStage::new(queues.consensus, machine));
    // Weak: the machine holds the node.
    node.workers[worker].set_consensus_stage(Arc::downgrade(&consensus) as Weak<dyn Step<_>>);
    let config = StateConfig {
        transfer: transfer_config(&node.config),
        sweep_interval: SWEEP_INTERVAL,
        nodes: node.config.peers.clone(),
        shards: node.config.shards,
        databases: node.config.databases,
        scripts: ScriptLimits {
            memory_bytes: node.config.limits.script.memory_bytes,
            time: Some((node.config.limits.script.time, clock::now)),
            ..ScriptLimits::DEFAULT
        },
        script_server: Some(node.calls.script_server()),
        script_threads: Some(host::worker::spawn_script_thread),
        coordination: node.config.shard_limits(),
        budgets: node.config.budgets.clone(),
        placement: node.config.placement,
        check: CheckConfig { interval: node.config.check_every, ..CheckConfig::default() },
        split: SplitConfig::default(),
        cluster_version: node.shared.table().map.cluster_version,
        memory: node.memory.budget.clone(),
    };
    let side = StateSide::new(node.id, config, boot.states, rng).with_stamper(Waiter::stamp);
    let state = StateThread { node: node.clone(), worker, side, queue: queues.state, helpers };
    let log = LogThread { node: node.clone(), worker, writer, queue: log_queue };
    Ok(Threads {
        state: spawn(format!("state-{worker}"), move || state.run())?,
        consensus: spawn(format!("consensus-{worker}"), move || consensus.run())?,
        log: spawn(format!("log-{worker}"), move || log.run())?,
    })
}

fn consensus_config(config: &Config) -> ConsensusConfig {
    let raft = consensus::Config {
        tick: config.raft.tick,
        heartbeat: config.raft.heartbeat,
        election_timeout: config.raft.election_timeout,
        vote_guard: config.raft.vote_guard,
        lease: config.raft.lease,
        lease_reads: config.raft.lease_reads,
        ..consensus::Config::new(config.node)
    };
    // What is kept for replicas that lag is half of the log at most.
    let log_bytes_kept = config.limits.log.max_log_bytes / 2;
    ConsensusConfig {
        raft,
        hibernate_after: HIBERNATE_AFTER,
        log_bytes_kept,
        balance_interval: BALANCE_INTERVAL,
        apply_interval: APPLY_INTERVAL,
    }
}

fn transfer_config(config: &Config) -> TransferConfig {
    let bytes_per_second = config.copy_bytes_per_second / config.workers.max(1) as u64;
    TransferConfig { bytes_per_second, ..TransferConfig::default() }
}

/// Starts the host's tasks, the features and the ports. Peers are served last, when every call has its handler.
fn start_tasks(
    runtime: &Runtime,
    node: &Arc<Node>,
    (hello, witness): (Hello, Option<Arc<Witness>>),
    listeners: Listeners,
    drain: watch::Receiver<bool>,
    peers_stopped: watch::Receiver<bool>,
) -> Arc<Features> {
    let _runtime = runtime.enter();
    let etcd = port_etcd::Etcd::new(node.clone());
    let zookeeper = port_zookeeper::ZooKeeper::new(node.clone());
    let mut routes = Routes::default();
    let features = Arc::new(Features::start(node, &etcd, &zookeeper, &drain, &mut routes));
    let (exports, registries) = (&features.exports, &features.registries);
    node.start_tasks();
    node.lifecycle.spawn_essential("clock", keep_time(node.clone()));
    tasks::spawn_job("redundancy", node, redundancy::log_warnings);

    port_http::start(node, routes, web_console::mount, listeners.http);
    for (listener, port) in [(listeners.redis, Port::Plain), (listeners.redis_cluster, Port::Cluster)] {
        let listen = port_redis::listen(node.clone(), exports.clone(), listener, port);
        node.lifecycle.spawn_essential("redis-port", until(drain.clone(), listen));
    }
    tasks::spawn_job("idle-clients", node, port_redis::sweep);
    let protocols = Protocols { exports: exports.clone(), etcd: etcd.clone(), zookeeper: zookeeper.clone() };
    let own_ports = super::namespace_ports::serve(node.clone(), protocols, drain.clone());
    node.lifecycle.spawn_essential("namespace-ports", until(drain.clone(), own_ports));
    if let Some(listener) = listeners.zookeeper {
        node.lifecycle.spawn_essential("zookeeper-port", zookeeper.serve(listener, None, drain.clone()));
    }
    if let Some(listener) = listeners.consul {
        let serve = port_consul::serve(node.clone(), registries.clone(), listener, drain.clone());
        node.lifecycle.spawn_essential("consul-port", serve);
    }
    if let Some(sockets) = listeners.dns {
        let serve = port_dns::serve(node.clone(), registries.clone(), sockets);
        node.lifecycle.spawn_essential("dns-port", until(drain.clone(), serve));
    }
    node.lifecycle.spawn_essential("etcd-port", etcd.serve(listeners.etcd, None, drain));

    node.lifecycle.spawn_essential("loopback", peer::loop_back(node.clone()));
    if let Some(witness) = &witness {
        tasks::spawn_job("lineage", &(witness.clone(), node.clone()), Witness::keep);
    }
    let links = peer::keep_links(node.clone(), hello.clone(), witness.clone(), Rng::new(entropy()));
    node.lifecycle.spawn_essential("peer-links", links);
    node.lifecycle
        .spawn_essential("peer-port", until(peers_stopped, peer::listen(node.clone(), listeners.peer, hello, witness)));
    features
}

/// The spare segments that a log keeps: what a flush of the active and frozen tables frees. Each segment beyond them is
/// written twice, first with zeros.
fn recycled_segments(config: &Config) -> usize {
    let freed_bytes = 2 * config.limits.memory.active_table_bytes as u64;
    (freed_bytes / config.limits.log.segment_bytes).clamp(4, 8) as usize
}
