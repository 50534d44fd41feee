//! SIGTERM and SIGINT.

use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Whether the process was told to end. It stays so: a signal that comes while nobody waits for one, as while logs are read or a node
/// begins again, is not lost.
#[derive(Clone)]
pub(super) struct Signals(Option<watch::Receiver<bool>>);

impl Signals {
    /// For a node that has no process of its own.
    pub(super) const UNHEARD: Signals = Signals(None);

    /// Hears them from here on, in a thread of its own: the runtimes of nodes come and go.
    pub(super) fn hear() -> io::Result<Signals> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let (mut term, mut int) = {
            let _entered = runtime.enter();
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
        };
        let (tell, told) = watch::channel(false);
        platform::spawn_essential(std::thread::Builder::new().name("signals".into()), move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = term.recv() => {}
                    _ = int.recv() => {}
                }
            });
            tell.send_replace(true);
        })?;
        Ok(Signals(Some(told)))
    }

    /// What a wait gives, unless a signal comes before, or has come.
    pub(super) async fn unless_stopped<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let Some(mut stop) = self.0.clone() else { return Some(wait.await) };
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = host::net::wait_until_set(&mut stop) => None,
        }
    }
}
