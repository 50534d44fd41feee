//! Ctrl-C reaches pytest too, which then stops its clusters. This process must outlive that.

use crate::shell::Outcome;
use signal_hook::consts::SIGINT;
use signal_hook::{flag, low_level};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The handler of SIGINT, of which a process may have one. The signal stays fatal outside [`Interrupt::defer`].
pub struct Interrupt {
    is_fatal: Arc<AtomicBool>,
}

impl Interrupt {
    pub fn install() -> Outcome<Interrupt> {
        let is_fatal = Arc::new(AtomicBool::new(true));
        // In this order, the first signal of a deferral sets the flag, and the second is fatal.
        flag::register_conditional_default(SIGINT, is_fatal.clone())
            .and_then(|_| flag::register(SIGINT, is_fatal.clone()))
            .map_err(|e| format!("a handler for Ctrl-C: {e}"))?;
        Ok(Interrupt { is_fatal })
    }

    /// Runs `work` to its end. After a Ctrl-C meanwhile, it calls `clean_up` and ends the process by that signal.
    pub fn defer(&self, work: impl FnOnce() -> Outcome, clean_up: impl FnOnce()) -> Outcome {
        self.is_fatal.store(false, SeqCst);
        let outcome = work();
        if self.is_fatal.swap(true, SeqCst) {
            clean_up();
            eprintln!("xtask: interrupted; the run has no result");
            low_level::emulate_default_handler(SIGINT).map_err(|e| format!("interrupted: {e}"))?;
        }
        outcome
    }
}
