//! Detects a dead outbound link, and records why a link could not be established.
//!
//! A host that vanishes sends no reset, and TCP retransmits for a quarter of an hour. A short user timeout on the
//! outbound connection would end that, but Linux applies it to a closed receive window as well, so it would also cut
//! off a peer that is only paused. The short timeout is therefore set on the inbound connection. This node sends
//! nothing but keepalive probes there, which the peer's kernel answers however busy the process is.
//!
//! | evidence | after | the outbound link |
//! |---|---|---|
//! | another incarnation of the peer connects | at once | is replaced, if it leads to an earlier one |
//! | the inbound connection gets neither data nor answers to its probes | [`dead_host_timeout`] | is replaced, if it leads to the same incarnation |
//! | the outbound connection delivers nothing | `wire::WRITE_TIMEOUT` | is replaced |

use super::LinkError;
use parking_lot::Mutex;
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// Idle time before the first keepalive probe, and time between probes: the least that the socket options allow.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Allows for two lost probes, and leaves time to connect again within five seconds.
const DEAD_HOST_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// How long a peer's host may be unreachable before its links are closed. By then the failure detector has suspected
/// the peer for an election timeout, so the broken link starts no election that the missing heartbeats have not started
/// already.
pub fn dead_host_timeout(election_timeout: Duration) -> Duration {
    DEAD_HOST_TIMEOUT_MIN.max(election_timeout * 2)
}

/// Makes reads from an inbound connection fail once the peer's host has been unreachable for `timeout`.
pub fn detect_dead_host(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    platform::set_tcp_user_timeout(stream, timeout)
}

/// Whether a connection ended by that timeout. The kernel reports the last routing error in its place, if there was one.
pub fn is_dead_host(error: &io::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

/// What an inbound connection revealed about an incarnation of the peer, which `Hello::boot` identifies.
#[derive(Clone, Copy, Debug)]
pub enum PeerEvent {
    /// It has connected for the first time.
    Started { boot: u64 },
    /// Its host does not answer.
    Unreachable { boot: u64 },
}

impl PeerEvent {
    /// Why a link to incarnation `linked` is stale, if it is.
    fn invalidates(self, linked: u64) -> Option<LinkError> {
        match self {
            PeerEvent::Started { boot } => (boot != linked).then_some(LinkError::Restarted),
            PeerEvent::Unreachable { boot } => (boot == linked).then_some(LinkError::DeadHost),
        }
    }
}

/// The state of the outbound link to one peer that other tasks read or influence.
#[derive(Debug, Default)]
pub struct LinkHealth {
    /// Only the latest event matters: `Started` supersedes what was known of earlier incarnations.
    event: watch::Sender<Option<PeerEvent>>,
    failure: Mutex<Option<String>>,
    /// Where the latest link was established.
    pub address: Mutex<Option<SocketAddr>>,
}

impl LinkHealth {
    /// Passes an event to the task that dials the peer.
    pub fn notify(&self, event: PeerEvent) {
        self.event.send_replace(Some(event));
    }

    /// The events from this call on.
    pub fn events(&self) -> PeerEvents {
        PeerEvents(self.event.subscribe())
    }

    /// The address and error of the last attempt to connect, if it failed.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Records the outcome of an attempt to connect.
    pub fn set_failure(&self, failure: Option<String>) {
        *self.failure.lock() = failure;
    }
}

/// A subscription to the events of one peer.
pub struct PeerEvents(watch::Receiver<Option<PeerEvent>>);

impl PeerEvents {
    /// Waits for the next event; `None` once the peer's `LinkHealth` is gone.
    pub async fn next(&mut self) -> Option<PeerEvent> {
        self.0.changed().await.ok()?;
        *self.0.borrow_and_update()
    }

    /// Waits until a link to incarnation `linked` is stale, and returns why.
    pub async fn stale(&mut self, linked: u64) -> LinkError {
        while let Some(event) = self.next().await {
            if let Some(why) = event.invalidates(linked) {
                return why;
            }
        }
        LinkError::Removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_invalidate_only_links_to_an_incarnation_that_is_gone() {
        assert!(matches!(PeerEvent::Started { boot: 2 }.invalidates(1), Some(LinkError::Restarted)));
        assert!(matches!(PeerEvent::Unreachable { boot: 1 }.invalidates(1), Some(LinkError::DeadHost)));
        // The link to the new incarnation may be up before either event.
        assert!(PeerEvent::Started { boot: 2 }.invalidates(2).is_none());
        assert!(PeerEvent::Unreachable { boot: 1 }.invalidates(2).is_none());
    }
}
