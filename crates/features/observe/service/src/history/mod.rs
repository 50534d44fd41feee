//! A day of this node's main metrics, for the console's plots.
//!
//! ```text
//!   counters ── every second ──▶ Sample ──▶ Timeline (2 s, 10 s and 1 min steps) ── every minute ──▶ history.bin
//! ```
//!
//! Invariants: its size is fixed. Sampling never waits for the disk. A missing or unreadable file costs only the history.

mod query;
mod timeline;

pub use query::query;

pub use timeline::HistoryRange;

use cluster::Eligibility;
use encryption::Keys as _;
use gateway::RequestCounts;
use host::datadir::SideFile;
use host::{DiskUse, Json, Node, clock, tasks};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;
use telemetry::DurationCounts;
use timeline::{Sample, Timeline};
use tokio::time::MissedTickBehavior;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the data directory is measured.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
/// How often the file is written, and so the most history that a crash loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Asks a node for the points of each series, by name.
pub static SERIES: Json<HistoryRange, BTreeMap<String, Vec<Option<f64>>>> = Json::new("history");

/// The history of one node.
pub struct History {
    node: Arc<Node>,
    timeline: Mutex<Timeline>,
    /// The latest measurement; all 0 on a gateway.
    disk: Mutex<DiskUse>,
    /// Set once the file has been read. Before that, saving would replace it by an empty history.
    is_loaded: AtomicBool,
    /// Held while the file is written.
    saving: Mutex<()>,
}

/// The counters whose differences make a sample.
struct Totals {
    at: Mono,
    requests: RequestCounts,
    fsyncs: DurationCounts,
    usage: platform::ProcessUsage,
}

impl History {
    pub(super) fn start(node: &Arc<Node>) -> Arc<History> {
        let (timeline, disk, is_loaded, saving) = Default::default();
        let history = Arc::new(History { node: node.clone(), timeline, disk, is_loaded, saving });
        node.calls.serve_call(&history, &SERIES, async |history, _, range| {
            let series = history.timeline.lock().series(range);
            series.into_iter().map(|(name, points)| (name.to_owned(), points)).collect()
        });
        tasks::spawn_job("history", &history, keep_history);
        history
    }

    /// The memory that it holds.
    pub fn memory_bytes(&self) -> usize {
        self.timeline.lock().memory_bytes()
    }

    /// Writes the history to the data directory, if the node has one with free space. Blocks on the disk.
    pub fn save(&self) {
        let _saving = self.saving.lock();
        if !self.is_loaded.load(Relaxed)
            || self.node.lifecycle.is_stopping()
            || self.node.condition() == Eligibility::Full
        {
            return;
        }
        let encoded = self.timeline.lock().encode();
        if let Err(error) = SideFile::HISTORY.save(&self.node.config.data_dir, &*self.node.keys, encoded) {
            tracing::debug!(%error, "the history of metrics could not be saved");
        }
    }

    /// Blocks on the disk.
    fn load(&self) {
        match SideFile::HISTORY.load(&self.node.config.data_dir, &*self.node.keys, |bytes| Timeline::decode(bytes).ok())
        {
            Ok(None) => {}
            Ok(Some(timeline)) => *self.timeline.lock() = timeline,
            Err(reason) => tracing::warn!(file = SideFile::HISTORY.name, reason, "discarded the history of metrics"),
        }
        self.is_loaded.store(true, Relaxed);
    }

    fn totals(&self) -> Totals {
        let (requests, fsyncs) = (self.node.gateway.requests.totals(), self.node.meters.fsyncs.counts());
        Totals { at: clock::now(), requests, fsyncs, usage: platform::process_usage() }
    }

    fn sample(&self, before: &Totals, now: &Totals) -> Sample {
        let cpu = |totals: &Totals| totals.usage.cpu_user + totals.usage.cpu_system;
        let (disk, elapsed_ms) = (*self.disk.lock(), now.at.since(before.at).as_millis() as u64);
        Sample {
            elapsed_ms,
            metered_ms: if self.node.gateway.requests.is_enabled() { elapsed_ms } else { 0 },
            cpu_ms: cpu(now).saturating_sub(cpu(before)).as_millis() as u64,
            errors: now.requests.server_errors.saturating_sub(before.requests.server_errors),
            requests: now.requests.durations.since(&before.requests.durations),
            fsyncs: now.fsyncs.since(&before.fsyncs),
            memory_bytes: now.usage.resident_bytes,
            memory_limit_bytes: self.node.config.limits.memory.total_bytes as u64,
            connections: self.node.gateway.clients.len() as u64 + self.node.meters.etcd_clients.load(Relaxed),
            disk_used_bytes: disk.used,
            disk_free_bytes: disk.free,
        }
    }
}

/// Loads the history, then extends and saves it until the task is dropped.
async fn keep_history(history: Arc<History>) {
    let node = &history.node;
    if !node.config.metrics.history {
        // A file that is never rewritten would stay in plaintext on a node that has become encrypted.
        let _ = tokio::fs::remove_file(node.config.data_dir.join(SideFile::HISTORY.name)).await;
        return;
    }
    let mut before = history.totals();
    let has_disk = !node.config.is_gateway();
    if has_disk && !history.is_loaded.load(Relaxed) {
        let loading = history.clone();
        tasks::blocking(move || loading.load()).await;
    }
    let _saver = has_disk.then(|| tasks::spawn_job("history", &history, measure_disk_and_save).owned());
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + SAMPLE_INTERVAL, SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (now, is_checked) = (history.totals(), node.membership.clock().state >= node::ClockState::Holdover);
        let sample = history.sample(&before, &now);
        let mut timeline = history.timeline.lock();
        // A sample drops all that are later, which a wrong clock must not cause.
        if is_checked || !timeline.ends_after(clock::wall()) {
            timeline.add(clock::wall(), &sample);
        }
        before = now;
    }
}

async fn measure_disk_and_save(history: Arc<History>) {
    let active_key = || history.node.keys.active().map(|key| key.id);
    let mut saved = (clock::now(), None);
    loop {
        // The file must not outlive its data key, nor stay in plaintext on a node that has become encrypted.
        let saves = clock::now().since(saved.0) >= SAVE_INTERVAL || saved.1 != active_key();
        if saves {
            saved = (clock::now(), active_key());
        }
        let history = history.clone();
        let work = move || {
            let disk = DiskUse::of(&history.node.config.data_dir);
            *history.disk.lock() = disk;
            if saves {
                history.save();
            }
        };
        tasks::blocking(work).await;
        tokio::time::sleep(DISK_INTERVAL).await;
    }
}
