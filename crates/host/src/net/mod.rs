//! Sockets: one listener and one stream type for every port, outgoing connections, TLS, and the guard of the HTTP ports.
//!
//! Invariant: knows nothing of the node, and of a protocol only how to say that TLS is required. Protocols see a [`Stream`], never the
//! socket under it, so transport security belongs here alone.

mod connect;
mod dns;
mod guard;
mod last_known;
mod listener;
mod pending;
pub mod probe;
mod proxied;
mod records;
mod stream;
mod transport;

pub use connect::{ConnectError, connect, connect_blocking};
pub(crate) use connect::{connect_to, or_last_known};
pub use dns::{BoundDns, DnsSockets};
pub use guard::Guard;
pub(crate) use last_known::LastKnown;
pub use listener::{BoundPort, Listener};
pub use proxied::{Proxies, forwarded_client};
pub use stream::{SharedStream, Stream};
pub use transport::{HANDSHAKES_MAX, Transport, is_tls_alert};

use tokio::sync::watch;

/// Completes when the watched flag is set, or its sender is gone.
pub async fn wait_until_set(flag: &mut watch::Receiver<bool>) {
    // The guard that the watch returns must not live across the caller's other awaits.
    let _ = flag.wait_for(|set| *set).await.map(|_| ());
}

/// Runs `work` until it ends or `stop` is set.
pub async fn until(mut stop: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = wait_until_set(&mut stop) => {}
    }
}
