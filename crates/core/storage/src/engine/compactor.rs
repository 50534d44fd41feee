//! The compaction thread. It runs when it is signalled, and after a period without signals.
//!
//! fjall has its own worker pool, but a worker exits at its first error: a full disk would stop compaction until the process restarts.
//! Here an error is recorded, reported to the next ingestion that finds tables piling up, and the work is retried.

use crate::EngineError;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Runs in the first level beyond which an ingestion waits for compaction: each one costs every read a filter probe.
pub(super) const FREE_RUNS: usize = 10;
/// From this many runs on, a compaction error fails the ingestion.
pub(super) const FAILING_RUNS: usize = 16;
/// The write stall for the first run beyond `FREE_RUNS`, and the longest stall.
const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// How often a stalled ingestion polls the first level, in case it has missed the end of a round.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the engine is being written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pace {
    /// There was a signal.
    Busy,
    /// There was none for a while.
    Calm,
}

/// The outcome of one round of compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Round {
    /// Tables were compacted; there may be more to do.
    Progress,
    /// A step of work that is sure to end. Any number of these may follow each other.
    Step,
    /// A step of work that is not urgent. The thread rests for as long as the step took.
    Paced,
    /// Nothing is left to do.
    Idle,
}

/// Decides when the rounds of compaction run.
pub(super) trait Scheduler: Send + Sync {
    /// Signals that there may be work.
    fn signal(&self);

    /// Delays an ingestion while compaction is behind. `backlog` gives the runs in the first level, and whether they need the longest delay.
    ///
    /// # Errors
    /// The compaction error, if compaction fails while many runs wait.
    fn throttle(&self, backlog: &dyn Fn() -> Result<(usize, bool), EngineError>) -> Result<(), EngineError>;

    /// The error of the last round, if it failed.
    fn error(&self) -> Option<EngineError>;

    /// Waits for the round in progress, and runs no other.
    fn stop(&self);
}

/// Rounds of `Progress` in a row at most, so that a strategy that never settles cannot keep a core busy.
const ROUNDS_PER_SIGNAL: usize = 64;

#[derive(Default)]
struct Signals {
    pending: bool,
    stop: bool,
    error: Option<EngineError>,
}

#[derive(Default)]
struct Shared {
    signals: Mutex<Signals>,
    wake: Condvar,
    rounds_done: Condvar,
}

/// Handle of the thread; dropping it stops the thread and waits for the round in progress.
pub(super) struct Compactor {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Compactor {
    /// Starts the thread, which calls `round` until it is idle, after each signal and whenever there was none for `idle_after`.
    pub(super) fn start(
        idle_after: Duration,
        round: impl FnMut(Pace) -> Result<Round, EngineError> + Send + 'static,
    ) -> Result<Compactor, EngineError> {
        let shared = Arc::new(Shared::default());
        let for_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("engine-compact".into());
        let thread = platform::spawn_essential(thread, move || run(&for_thread, idle_after, round))
            .map_err(|e| EngineError::Io(format!("cannot start the compaction thread: {e}")))?;
        Ok(Compactor { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Waits until a round ends or `limit` passes, then returns the error of the last round, if it failed.
    fn wait_for_round(&self, limit: Duration) -> Option<EngineError> {
        let mut signals = self.shared.signals.lock();
        self.shared.rounds_done.wait_for(&mut signals, limit);
        signals.error.clone()
    }
}

impl Scheduler for Compactor {
    fn signal(&self) {
        self.shared.signals.lock().pending = true;
        self.shared.wake.notify_one();
    }

    fn throttle(&self, backlog: &dyn Fn() -> Result<(usize, bool), EngineError>) -> Result<(), EngineError> {
        let began = Instant::now();
        loop {
            let (runs, is_heavy) = backlog()?;
            let left = if is_heavy { DELAY_MAX } else { delay(runs) }.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            self.signal();
            if let Some(error) = self.wait_for_round(left.min(LOOK_INTERVAL)) {
                return if runs < FAILING_RUNS { Ok(()) } else { Err(error) };
            }
        }
    }

    fn error(&self) -> Option<EngineError> {
        self.shared.signals.lock().error.clone()
    }

    fn stop(&self) {
        self.shared.signals.lock().stop = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            // A panic would have ended the process.
            let _ = thread.join();
        }
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The write stall for this many runs in the first level. It grows gradually, so that writers settle at the rate of compaction. A hard
/// threshold would block them for all of a long compaction, beyond their requests' timeouts.
fn delay(runs: usize) -> Duration {
    let excess = u32::try_from(runs.saturating_sub(FREE_RUNS)).unwrap_or(u32::MAX);
    DELAY_MIN.saturating_mul(excess.saturating_mul(excess)).min(DELAY_MAX)
}

fn run(shared: &Shared, idle_after: Duration, mut round: impl FnMut(Pace) -> Result<Round, EngineError>) {
    platform::lower_thread_priority();
    loop {
        let mut pace = {
            let mut signals = shared.signals.lock();
            let idle = |signals: &mut Signals| !signals.pending && !signals.stop;
            shared.wake.wait_while_for(&mut signals, idle, idle_after);
            if signals.stop {
                return;
            }
            if std::mem::take(&mut signals.pending) { Pace::Busy } else { Pace::Calm }
        };
        let mut rounds = 0;
        while rounds < ROUNDS_PER_SIGNAL {
            let began = Instant::now();
            let result = round(pace);
            let mut signals = shared.signals.lock();
            signals.error = result.clone().err();
            shared.rounds_done.notify_all();
            match result {
                Ok(Round::Progress) => rounds += 1,
                Ok(Round::Step) => {}
                Ok(Round::Paced) => {
                    shared.wake.wait_while_for(&mut signals, |signals| !signals.stop, began.elapsed());
                }
                Ok(Round::Idle) | Err(_) => break,
            }
            if signals.stop {
                return;
            }
            if signals.pending {
                pace = Pace::Busy;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_are_slowed_by_degrees() {
        assert_eq!(
            [0, 10, 11, 16, 20, 42, usize::MAX].map(|runs| delay(runs).as_millis()),
            [0, 0, 10, 360, 1_000, 10_000, 10_000]
        );
    }
}
