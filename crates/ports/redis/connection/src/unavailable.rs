//! Closing a connection in place of an error that says that the cluster is unavailable.
//!
//! Standalone Redis clients take an error reply for final and a broken connection for temporary. So they get the replies before the failed
//! command, and then the end of the stream. Cluster clients understand the errors, and keep them.

use super::{Connection, Notice, Phase, Shell};
use command::{Fault, Reply};

/// The fault behind the reply to a failed request, if it is one of unavailability.
pub(super) fn unavailability(reply: &Reply) -> Option<Fault> {
    let Reply::Error(line) = reply else { return None };
    Fault::of_line(line).filter(Fault::is_unavailability)
}

impl<S: Shell> Connection<S> {
    /// Whether this client is disconnected when the cluster is unavailable.
    pub(super) fn closes_when_unavailable(&self) -> bool {
        self.options.closes_when_unavailable && !self.state.is_sharded() && !self.state.is_over_http()
    }

    /// Emits nothing from here on.
    pub(super) fn hang_up(&mut self, reply: &Reply) {
        self.phase = Phase::HungUp;
        let (client, is_draining) = (self.client.id, self.drain_until.is_some());
        self.shell.notify(Notice::HungUp { client, reply, is_draining });
    }
}
