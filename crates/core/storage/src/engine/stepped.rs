//! Compaction without a thread or a clock: its owner decides when each round runs. The simulator uses it in place of `compactor`.

use super::compactor::{FAILING_RUNS, FREE_RUNS, Pace, Round, Scheduler};
use crate::EngineError;
use parking_lot::Mutex;

type Work = Box<dyn FnMut(Pace) -> Result<Round, EngineError> + Send>;

/// Runs the compactions of a [`crate::TableEngine`], one round per call.
pub struct SteppedCompactor {
    state: Mutex<State>,
}

struct State {
    /// `None` once it is stopped.
    work: Option<Work>,
    /// `None` while it waits for a signal.
    pace: Option<Pace>,
    error: Option<EngineError>,
}

impl SteppedCompactor {
    pub(super) fn new(work: impl FnMut(Pace) -> Result<Round, EngineError> + Send + 'static) -> SteppedCompactor {
        SteppedCompactor { state: Mutex::new(State { work: Some(Box::new(work)), pace: None, error: None }) }
    }

    /// Whether [`SteppedCompactor::step`] would look for work.
    #[must_use]
    pub fn is_awake(&self) -> bool {
        self.state.lock().pace.is_some()
    }

    /// Declares that nothing was written for a while, which makes the compactions of an idle engine due.
    pub fn wake_idle(&self) {
        self.state.lock().pace.get_or_insert(Pace::Calm);
    }

    /// Runs one round, if it is awake. Returns whether the round has committed a step of a compaction.
    pub fn step(&self) -> bool {
        let state = &mut *self.state.lock();
        let (Some(work), Some(pace)) = (&mut state.work, state.pace) else { return false };
        let result = work(pace);
        if matches!(result, Ok(Round::Idle) | Err(_)) {
            state.pace = None;
        }
        state.error = result.clone().err();
        matches!(result, Ok(Round::Step | Round::Paced))
    }
}

impl Scheduler for SteppedCompactor {
    fn signal(&self) {
        self.state.lock().pace = Some(Pace::Busy);
    }

    /// The ingestion waits for one round.
    fn throttle(&self, backlog: &dyn Fn() -> Result<(usize, bool), EngineError>) -> Result<(), EngineError> {
        let (runs, is_heavy) = backlog()?;
        if runs > FREE_RUNS || is_heavy {
            self.signal();
            self.step();
        }
        self.error().filter(|_| runs >= FAILING_RUNS).map_or(Ok(()), Err)
    }

    fn error(&self) -> Option<EngineError> {
        self.state.lock().error.clone()
    }

    fn stop(&self) {
        self.state.lock().work = None;
    }
}
