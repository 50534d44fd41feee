//! Assembles a node from the host, the ports and the features, runs it until it is told to stop, and drains it.
//!
//! Invariant: it only connects parts. What a node does is in `host`, `port_*` and `feature_*`.

mod assembly;
pub mod cloning;
mod directory;
mod engine;
mod features;
mod listeners;
mod namespace_ports;
mod signals;
mod stateless;
#[cfg(test)]
mod tests;

/// What `GET /cluster/map` answers, and what is decided from it, for programs that steer a cluster from outside.
pub use cluster::{
    AdminCommand, BackupKey, BackupSpec, ClusterMap, ClusterVersion, Consistency, Role, SLOT_COUNT, loss,
    placement::MERGE_BYTES_MAX, recovery, scaling, upgrade,
};
pub use cluster::{Feature, NamespaceSettings, PausedSchedule, SiteState, Sites};
pub use config;
pub use host::QUICK_BUILD_NOTICE;
pub use host::admission::exemptions;
pub use host::datadir::{
    KEY_RING, Owner, allows_encryption, create_private_dir, make_private, set_aside, stored_workers,
};
pub use host::error::StartError;
pub use host::logging::output as log_output;
pub use host::net::{ConnectError, HANDSHAKES_MAX, connect_blocking};
pub use node::CoordinationLimits as EtcdLimits;

use crate::features::Features;
use ::cluster::Eligibility;
use config::Config;
use host::datadir::{DataDir, SharedDisk, write_atomically};
use host::mailbox::Wakes;
use host::peer::Witness;
use host::worker::FlushThread;
use host::{End, LogSampler, Node, bootstrap, clock, logging};
use node::{ConsensusInput, StateInput};
use signals::Signals;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use storage::log::Preparer;
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// How often the drain checks its conditions.
const DRAIN_POLL: Duration = Duration::from_millis(10);
/// How long connections have to notice that they are closed.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);
/// How often memory and processor time are measured.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs one node until it is told to stop by SIGTERM or SIGINT, then drains it.
///
/// # Errors
/// When it cannot start, or cannot go on.
pub fn run(mut config: Config) -> Result<(), StartError> {
    logging::init(&config.log);
    config.install_proxy();
    let data_dir = (!config.is_gateway()).then(|| tracing::field::display(config.data_dir.display()));
    let (version, pid, node, cluster) = (host::VERSION, std::process::id(), config.node.0, &config.cluster);
    tracing::info!(event = "starting", version, pid, node, %cluster, data_dir, "Polder is starting");
    if let Some(notice) = host::QUICK_BUILD_NOTICE {
        tracing::info!("{notice}");
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let signals = Signals::listen().map_err(StartError::System)?;
    loop {
        let server = match assembly::start(config.clone(), &signals) {
            Err(StartError::Stopped) => {
                tracing::info!("{}", StartError::Stopped);
                return Ok(());
            }
            started => started?,
        };
        match server.runtime.block_on(signals.unless_stopped(server.node.lifecycle.ended())) {
            None => {
                tracing::info!(event = "stopping", "draining");
                server.stop();
                tracing::info!("stopped");
                return Ok(());
            }
            // Nothing that is in memory may be trusted to be durable: no drain, no flush; the peers take over.
            Some(End::Failed(why)) => {
                let engine = server.node.store.engine();
                let unconfined = engine.damage().filter(|_| engine.protected_records().is_none());
                if let Some((damage, data)) = unconfined.zip(server.data.as_ref()) {
                    // The next process would fail as soon as it meets it.
                    server.node.replicas.engine_damaged(damage);
                    server.runtime.block_on(mark_engine(&server.node, &data.engine_mark()));
                }
                server.runtime.block_on(server.features.health.announce_failure(&why));
                server.features.diagnostics.save();
                return Err(StartError::Failed(why));
            }
            Some(End::Removed) if config.is_gateway() => {
                tracing::warn!(
                    event = "gateway-removed",
                    "this gateway was removed from the cluster; draining, to join again"
                );
                server.stop();
            }
            Some(End::Outdated) if config.is_gateway() => {
                tracing::warn!(
                    "a node has returned with another history; draining, to join again with its cluster map"
                );
                server.stop();
            }
            Some(End::Removed) => {
                server.stop();
                return Err(StartError::Removed);
            }
            Some(End::Refused(why)) => {
                server.stop();
                return Err(StartError::Refused(why));
            }
            Some(end @ (End::EngineDamaged | End::Outdated)) => {
                match end {
                    End::Outdated => {
                        tracing::warn!("a peer knows a later data directory of this node; draining, to check this one")
                    }
                    _ => tracing::warn!("draining, to restart without the damaged engine"),
                }
                let keys = server.node.keys.clone();
                // The node may have inherited settings since it was configured.
                config = Config { peers: config.peers, advertise: config.advertise, ..server.node.config.clone() };
                server.stop();
                // The master key may have been rotated.
                config.encryption = keys.settings();
            }
        }
    }
}

/// How often the node checks whether a damaged engine may be set aside.
const ENGINE_INTERVAL: Duration = Duration::from_millis(500);

/// Restarts the node when its engine is damaged and enough peers are intact.
async fn watch_engine((node, mark): (Arc<Node>, PathBuf)) {
    loop {
        tokio::time::sleep(ENGINE_INTERVAL).await;
        if mark_engine(&node, &mark).await {
            return node.lifecycle.end(End::EngineDamaged);
        }
    }
}

/// Marks the engine to be set aside at the next start, if it is damaged and enough peers are intact. Returns whether it
/// was marked.
async fn mark_engine(node: &Node, mark: &Path) -> bool {
    let Some(why) = node.replicas.engine_damage() else { return false };
    let (map, status) = (node.shared.table().map.clone(), node.replicas.directory_status());
    if !bootstrap::enough_peers_intact(&node.config, &node.transport, &map, &status).await {
        return false;
    }
    let marked = write_atomically(mark, why.as_bytes());
    marked.inspect_err(|error| tracing::error!(%error, "the engine could not be marked as damaged")).is_ok()
}

/// A running node.
pub struct Server {
    node: Arc<Node>,
    runtime: Runtime,
    workers: Vec<Threads>,
    helpers: Vec<JoinHandle<()>>,
    /// `None` on a gateway.
    flush: Option<Flusher>,
    features: Arc<Features>,
    /// Ends the listeners for clients.
    stop_clients: watch::Sender<bool>,
    /// Ends the listener for peers.
    stop_peers: watch::Sender<bool>,
    /// `None` on a gateway.
    witness: Option<Arc<Witness>>,
    /// `None` on a gateway.
    data: Option<DataDir>,
}

/// The threads of one worker.
struct Threads {
    state: JoinHandle<()>,
    consensus: JoinHandle<()>,
    log: JoinHandle<()>,
}

/// The flush thread; it ends when the sender is dropped.
struct Flusher {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Server {
    /// Starts a node: opens its data, starts its threads and listens.
    ///
    /// # Errors
    /// When anything of that fails; nothing is left running then.
    pub fn start(config: Config) -> Result<Server, StartError> {
        assembly::start(config, &Signals::NONE)
    }

    /// The running node, for tests that inject events.
    #[doc(hidden)]
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Transfers leaderships, completes requests in flight, flushes and stops. Takes at most `timeouts.drain`, plus one
    /// flush.
    ///
    /// Clients are served normally while leaderships move. Then each connection gets the replies to its earlier
    /// requests and refusals of later ones before it is closed, so a request without a reply was not executed. The
    /// transfers get only the first half of the time, so that those replies have the second.
    pub fn stop(self) {
        let (begun, limit) = (Instant::now(), self.node.config.timeouts.drain);
        // While the system shard still has a leader: all nodes may be stopping.
        self.node.audit.record(host::system_event("stop"));
        self.runtime.block_on(self.node.audit.flush());
        self.runtime.block_on(self.features.meter.flush_before_stop());
        self.node.lifecycle.begin_drain();
        self.stop_clients.send_replace(true);
        if self.node.shared.table().map.stateful_nodes().any(|id| id != self.node.id.0) {
            self.node.broadcast_to_consensus(|| ConsensusInput::StepDown);
            wait(begun + limit / 2, || !leads_replicated_shard(&self.node));
        }
        self.node.workers.iter().for_each(|w| w.state.send(StateInput::Drain));
        self.node.lifecycle.begin_refusing();
        self.node.gateway.clients.drain_all();
        wait(begun + limit, || self.node.is_finished());
        self.node.gateway.clients.close_all();
        wait(Instant::now() + CLOSE_LIMIT, || self.node.gateway.clients.is_empty());
        self.runtime.block_on(self.node.audit.flush());
        self.runtime.block_on(self.features.meter.flush_before_stop());
        if self.node.config.is_gateway() {
            self.runtime.block_on(stateless::leave(&self.node));
        }
        if let Some(witness) = self.witness {
            let save = async { tokio::time::timeout(CLOSE_LIMIT, witness.save(self.node.clone())).await };
            // A disk that hangs only costs the last votes' record.
            let _ = self.runtime.block_on(save);
        }
        self.features.observer.save();
        self.node.lifecycle.begin_stop();
        self.features.diagnostics.save();
        self.node.keys.close();
        for (worker, threads) in self.node.workers.iter().zip(self.workers) {
            worker.state.stop();
            // A thread that panicked has ended the process.
            let _ = threads.state.join();
            worker.consensus.stop();
            let _ = threads.consensus.join();
            let _ = threads.log.join();
        }
        // They end with the last state thread.
        self.helpers.into_iter().for_each(|thread| drop(thread.join()));
        if let Some(flush) = self.flush {
            drop(flush.stop);
            let _ = flush.thread.join();
        }
        self.stop_peers.send_replace(true);
        self.runtime.shutdown_timeout(CLOSE_LIMIT);
        self.node.finish_saving();
        if let Err(error) = self.node.store.engine().close() {
            tracing::warn!(%error, "the engine's background work had failed");
        }
    }
}

/// Whether the node leads a shard that another node could take over.
fn leads_replicated_shard(node: &Node) -> bool {
    let table = node.shared.table();
    let led = table.shards.values().filter(|shard| shard.leader() == Some(node.id));
    led.filter_map(|shard| table.map.shards.get(&shard.id.0))
        .any(|record| record.replicas.iter().chain(&record.from).any(|replica| *replica != node.id.0))
}

/// Waits until `done` or the deadline.
fn wait(deadline: Instant, done: impl Fn() -> bool) {
    while !done() && Instant::now() < deadline {
        std::thread::sleep(DRAIN_POLL);
    }
}

/// Ticks the state machines that have no thread of their own: the dispatcher and the failure detector.
async fn keep_time(node: Arc<Node>) {
    let mut tick = tokio::time::interval(node.config.raft.tick);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut heartbeat_at = clock::now();
    let mut usage_at = clock::now();
    let mut condition = Eligibility::Eligible;
    let mut logs = LogSampler::default();
    let mut log_level = node.gateway.settings.value("loglevel");
    loop {
        tick.tick().await;
        let now = clock::now();
        let mut wakes = Wakes::default();
        node.tick_dispatcher(&mut wakes);
        if condition != node.condition() {
            condition = node.condition();
            // Peers hear of it at once.
            heartbeat_at = now;
            node.liveness(&mut wakes, |liveness, out| liveness.set_condition(condition, now, out));
        }
        if now >= heartbeat_at {
            heartbeat_at = now + node.config.raft.heartbeat;
            let times = logs.sample(&node.workers, now);
            node.gateway.review_sites(&node.shared.table(), now);
            node.membership.compare_clocks(now);
            let mut probe = false;
            node.liveness(&mut wakes, |liveness, out| {
                probe = liveness.observe(times);
                liveness.tick(now, out);
            });
            node.workers.iter().for_each(|worker| worker.probe.store(probe, Relaxed));
        }
        if now >= usage_at {
            usage_at = now + USAGE_INTERVAL;
            node.gateway.set_usage(logging::usage());
            node.gateway.stats.sample(now);
            node.gateway.hot.tick(now);
            let wanted = node.gateway.settings.value("loglevel");
            if wanted != log_level {
                logging::set_redis_level(&wanted);
                log_level = wanted;
            }
            node.correct_addresses(&mut wakes);
        }
        wakes.finish(&node.peers);
    }
}

/// Starts the flush thread.
fn start_flusher(node: &Arc<Node>, preparers: Vec<Preparer<SharedDisk>>) -> std::io::Result<Flusher> {
    let (stop, stopped) = mpsc::channel();
    let thread = FlushThread { node: node.clone(), preparers, stop: stopped };
    let thread = host::worker::spawn("flush".into(), move || thread.run())?;
    Ok(Flusher { stop, thread })
}
