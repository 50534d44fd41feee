//! The thread that bounds memory and the log: it writes applied state to the engine, preallocates log segments, and
//! collects garbage.

use crate::Node;
use node::StateInput;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use storage::Disk;
use storage::log::{LogError, Preparer};

/// How often the thread checks for work.
const INTERVAL: Duration = Duration::from_millis(50);
/// Applied state is written at the latest after so long, so that the log can be freed and a restart has little to replay.
const FLUSH_AGE_MAX: Duration = Duration::from_secs(30);
/// The same while a log is too large, or its disk is full.
const FLUSH_AGE_PRESSED: Duration = Duration::from_secs(1);
/// How long a disk counts as full here after it has space again: the deletions that freed it usually continue.
const FULL_DISK_AFTERMATH: Duration = Duration::from_secs(60);
/// Pause after a failed flush.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// Intervals between two searches for orphaned replicas.
const ORPHAN_ROUNDS: u64 = 100;
/// Keys removed in one step of garbage collection.
const GARBAGE_KEYS: usize = 4_096;

/// What the thread owns.
pub struct FlushThread<D: Disk> {
    /// The shared node state.
    pub node: Arc<Node>,

    /// The workers' logs.
    pub preparers: Vec<Preparer<D>>,
    /// A message or a disconnect makes the thread flush once more and end.
    pub stop: Receiver<()>,
}

impl<D: Disk> FlushThread<D> {
    /// Runs until it is stopped.
    pub fn run(self) {
        platform::lower_thread_priority();
        let mut flushed = Instant::now();
        let mut full_at: Option<Instant> = None;
        for round in 1_u64.. {
            let stop = !matches!(self.stop.recv_timeout(INTERVAL), Err(RecvTimeoutError::Timeout));
            let bytes = self.node.store.memory_bytes();
            if self.node.workers.iter().any(|worker| worker.full.load(Relaxed)) {
                full_at = Some(Instant::now());
            }
            let is_pressed = full_at.is_some_and(|at| at.elapsed() < FULL_DISK_AFTERMATH) || self.has_large_log();
            let age_max = if is_pressed { FLUSH_AGE_PRESSED } else { FLUSH_AGE_MAX };
            let is_wanted = self.node.replicas.wants_flush.swap(false, Relaxed);
            if stop || is_wanted || self.node.store.needs_flush() || (bytes > 0 && flushed.elapsed() > age_max) {
                self.flush();
                flushed = Instant::now();
            }
            if stop {
                return;
            }
            self.node.replicas.confine_damage();
            self.prepare();
            if round.is_multiple_of(ORPHAN_ROUNDS) {
                self.node.remove_orphans();
            }
            if let Err(error) = self.node.store.collect_garbage(GARBAGE_KEYS) {
                tracing::warn!(%error, "garbage could not be removed");
            }
        }
    }

    /// Whether the logs need space that only a flush frees: overwrites of the same keys fill the logs, but not the
    /// active table.
    fn has_large_log(&self) -> bool {
        let bytes_max = self.node.config.limits.log.max_log_bytes;
        self.preparers.iter().any(|preparer| preparer.reader().live_bytes() > bytes_max)
    }

    fn flush(&self) {
        let begun = Instant::now();
        match self.node.store.flush() {
            Ok(report) if report.replicas > 0 => {
                self.node.meters.flush_times.add(begun.elapsed());
                self.node.routing.long_reads.note_flush(report.bytes);
                tracing::debug!(
                    keys = report.keys,
                    bytes = report.bytes,
                    took_ms = begun.elapsed().as_millis() as u64,
                    "flushed"
                );
                for worker in &self.node.workers {
                    worker.state.send(StateInput::Flushed);
                }
            }
            Ok(_) => {}
            Err(error) => {
                // Nothing is lost: it stays in memory, and the log still holds it.
                tracing::error!(event = "flush-failed", %error, "applied state could not be written to the engine");
                std::thread::sleep(FAILURE_PAUSE);
            }
        }
    }

    fn prepare(&self) {
        for preparer in &self.preparers {
            match preparer.prepare() {
                Ok(_) | Err(LogError::Full) => {}
                Err(error) => tracing::warn!(%error, "a log segment could not be prepared"),
            }
        }
    }
}
