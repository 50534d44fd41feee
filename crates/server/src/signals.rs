//! SIGTERM and SIGINT.

use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Whether the process has received a stop signal. The flag stays set, so a signal during recovery or a restart is not
/// lost.
#[derive(Clone)]
pub(super) struct Signals(Option<watch::Receiver<bool>>);

impl Signals {
    /// For a node that has no process of its own.
    pub(super) const NONE: Signals = Signals(None);

    /// Starts listening, on a thread of its own, because a node's runtime ends with each restart.
    pub(super) fn listen() -> io::Result<Signals> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let (mut term, mut int) = {
            let _entered = runtime.enter();
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
        };
        let (sender, receiver) = watch::channel(false);
        platform::spawn_essential(std::thread::Builder::new().name("signals".into()), move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = term.recv() => {}
                    _ = int.recv() => {}
                }
            });
            sender.send_replace(true);
        })?;
        Ok(Signals(Some(receiver)))
    }

    /// The result of `wait`; `None` if a signal arrives first, or has arrived before.
    pub(super) async fn unless_stopped<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let Some(mut stop) = self.0.clone() else { return Some(wait.await) };
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = host::net::wait_until_set(&mut stop) => None,
        }
    }
}
