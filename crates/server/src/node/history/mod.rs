//! A day of this node's main metrics, for the console's plots.
//!
//! ```text
//!   counters ── every second ──▶ Sample ──▶ Timeline (2 s, 10 s and 1 min steps) ── every minute ──▶ history.bin
//! ```
//!
//! Invariants: its size is fixed. Sampling never waits for the disk. A missing or unreadable file costs only the history.

mod timeline;

pub use timeline::HistoryRange;

use super::{DiskUse, Node};
use crate::clock;
use crate::datadir::SideFile;
use cluster::Fitness;
use encryption::Keys as _;
use gateway::RequestCounts;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;
use telemetry::DurationCounts;
use timeline::{Sample, Timeline};
use tokio::task::spawn_blocking;
use tokio::time::MissedTickBehavior;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the data directory is measured.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
/// How often the file is written, and so the most history that a crash loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The history of one node.
#[derive(Debug, Default)]
pub struct History {
    timeline: Mutex<Timeline>,
    /// The latest measurement; all 0 on a gateway.
    disk: Mutex<DiskUse>,
    /// Set once the file has been read. Before that, saving would replace it by an empty history.
    is_loaded: AtomicBool,
    /// Held while the file is written.
    saving: Mutex<()>,
}

impl History {
    /// The memory that it holds.
    pub fn memory_bytes(&self) -> usize {
        self.timeline.lock().memory_bytes()
    }
}

/// The counters whose differences make a sample.
struct Totals {
    at: Mono,
    requests: RequestCounts,
    fsyncs: DurationCounts,
    usage: platform::ProcessUsage,
}

impl Node {
    /// The points of each series, by name.
    #[must_use]
    pub fn history_series(&self, range: HistoryRange) -> BTreeMap<&'static str, Vec<Option<f64>>> {
        self.history.timeline.lock().series(range)
    }

    /// Writes the history to the data directory, if the node has one with free space. Blocks on the disk.
    pub fn save_history(&self) {
        let _saving = self.history.saving.lock();
        if !self.history.is_loaded.load(Relaxed) || self.is_stopping() || self.condition() == Fitness::Full {
            return;
        }
        let encoded = self.history.timeline.lock().encode();
        if let Err(error) = SideFile::HISTORY.save(&self.config.data_dir, &*self.keys, encoded) {
            tracing::debug!(%error, "the history of metrics could not be saved");
        }
    }

    /// Blocks on the disk.
    fn load_history(&self) {
        match SideFile::HISTORY.load(&self.config.data_dir, &*self.keys, |bytes| Timeline::decode(bytes).ok()) {
            Ok(None) => {}
            Ok(Some(timeline)) => *self.history.timeline.lock() = timeline,
            Err(reason) => tracing::warn!(file = SideFile::HISTORY.name, reason, "discarded the history of metrics"),
        }
        self.history.is_loaded.store(true, Relaxed);
    }

    fn totals(&self) -> Totals {
        let (requests, fsyncs) = (self.gateway.requests.totals(), self.meters.fsyncs.counts());
        Totals { at: clock::now(), requests, fsyncs, usage: platform::process_usage() }
    }

    fn sample(&self, before: &Totals, now: &Totals) -> Sample {
        let cpu = |totals: &Totals| totals.usage.cpu_user + totals.usage.cpu_system;
        let (disk, elapsed_ms) = (*self.history.disk.lock(), now.at.since(before.at).as_millis() as u64);
        Sample {
            elapsed_ms,
            metered_ms: if self.gateway.requests.is_enabled() { elapsed_ms } else { 0 },
            cpu_ms: cpu(now).saturating_sub(cpu(before)).as_millis() as u64,
            errors: now.requests.server_errors.saturating_sub(before.requests.server_errors),
            requests: now.requests.durations.since(&before.requests.durations),
            fsyncs: now.fsyncs.since(&before.fsyncs),
            memory_bytes: now.usage.resident_bytes,
            memory_limit_bytes: self.config.limits.memory.total_bytes as u64,
            connections: self.gateway.clients.len() as u64 + self.meters.etcd_clients.load(Relaxed),
            disk_used_bytes: disk.used,
            disk_free_bytes: disk.free,
        }
    }
}

/// Loads the history, then extends and saves it until the task is dropped.
pub async fn keep_history(node: Arc<Node>) {
    if !node.config.metrics.history {
        // A file that is never rewritten would stay in plaintext on a node that has become encrypted.
        let _ = tokio::fs::remove_file(node.config.data_dir.join(SideFile::HISTORY.name)).await;
        return;
    }
    let mut before = node.totals();
    if !node.config.is_gateway() {
        let loading = node.clone();
        // It fails only when the runtime ends.
        let _ = spawn_blocking(move || loading.load_history()).await;
        tokio::spawn(measure_disk_and_save(node.clone()));
    }
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + SAMPLE_INTERVAL, SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (now, is_checked) = (node.totals(), node.clock().state >= node::ClockState::Holdover);
        let sample = node.sample(&before, &now);
        let mut timeline = node.history.timeline.lock();
        // A sample drops all that are later, which a wrong clock must not cause.
        if is_checked || !timeline.ends_after(clock::wall()) {
            timeline.add(clock::wall(), &sample);
        }
        before = now;
    }
}

async fn measure_disk_and_save(node: Arc<Node>) {
    let active_key = || node.keys.active().map(|key| key.id);
    let mut saved = (clock::now(), None);
    loop {
        // The file must not outlive its data key, nor stay in plaintext on a node that has become encrypted.
        let saves = clock::now().since(saved.0) >= SAVE_INTERVAL || saved.1 != active_key();
        if saves {
            saved = (clock::now(), active_key());
        }
        let node = node.clone();
        let work = move || {
            let disk = DiskUse::of(&node.config.data_dir);
            *node.history.disk.lock() = disk;
            if saves {
                node.save_history();
            }
        };
        // It fails only when the runtime ends.
        let _ = spawn_blocking(work).await;
        tokio::time::sleep(DISK_INTERVAL).await;
    }
}
