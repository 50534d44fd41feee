//! Stops a command of a script, such as `KEYS` or `SINTERCARD`, in the middle of its reads when the script's time is up.

use std::cell::Cell;
use std::time::Duration;
use stdx::Mono;
use storage::EngineError;

/// Records that are read between two looks at the clock.
const STRIDE: u32 = 256;

/// When the running script must end.
pub(crate) struct Deadline {
    at: Mono,
    clock: fn() -> Mono,
    records: Cell<u32>,
    has_stopped: Cell<bool>,
}

impl Deadline {
    pub(super) fn after(limit: Duration, clock: fn() -> Mono) -> Deadline {
        Deadline { at: clock() + limit, clock, records: Cell::new(0), has_stopped: Cell::new(false) }
    }

    /// Counts one record. The error unwinds the command as a failed read does, and the script's runner then discards it.
    pub(crate) fn count_record(&self) -> Result<(), EngineError> {
        self.records.set(self.records.get().wrapping_add(1));
        if self.records.get().is_multiple_of(STRIDE) && (self.clock)() > self.at {
            self.has_stopped.set(true);
        }
        if self.has_stopped.get() { Err(stopped()) } else { Ok(()) }
    }

    /// Whether it has stopped a command.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.get()
    }
}

/// The error of `count_record`.
pub(super) fn stopped() -> EngineError {
    EngineError::Io("a script reached its time limit".to_owned())
}
