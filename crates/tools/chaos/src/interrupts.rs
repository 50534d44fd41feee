//! The signals that ask a run to stop.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::signal::unix::{SignalKind, signal};

/// Counts SIGINT, SIGTERM and SIGHUP. Only SIGINT counts more than once: one hang-up can send several signals.
#[derive(Debug)]
pub struct Interrupts(Arc<AtomicUsize>);

impl Interrupts {
    /// After this call the signals do not end the process. `notify` gets each new count.
    ///
    /// # Errors
    /// The signals cannot be caught.
    pub fn listen(notify: fn(usize)) -> io::Result<Interrupts> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let count = Arc::new(AtomicUsize::new(0));
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let (mut signals, count) = (runtime.block_on(async { signal(kind) })?, Arc::clone(&count));
            runtime.spawn(async move {
                while signals.recv().await.is_some() {
                    if kind == SignalKind::interrupt() {
                        notify(count.fetch_add(1, Ordering::Relaxed) + 1);
                    } else if count.fetch_max(1, Ordering::Relaxed) == 0 {
                        notify(1);
                    }
                }
            });
        }
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(Interrupts(count))
    }

    /// How often the user has asked to stop.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
