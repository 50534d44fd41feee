//! Closing a connection in place of an error that says that the cluster is unavailable.
//!
//! Standalone Redis clients take an error reply for final and a broken connection for temporary. So they get the replies before the failed
//! command, and then the end of the stream. Cluster clients understand the errors, and keep them.

use super::{Connection, Phase};
use command::{Fault, Reply};
use host::clock;
use std::sync::atomic::Ordering::Relaxed;

/// A node logs such closes at most once in this many nanoseconds.
const LOG_INTERVAL_NS: u64 = 5_000_000_000;

/// The fault behind the reply to a failed request, if it is one of unavailability.
pub(super) fn unavailability(reply: &Reply) -> Option<Fault> {
    let Reply::Error(line) = reply else { return None };
    Fault::of_line(line).filter(Fault::is_unavailability)
}

impl Connection {
    /// Whether this client is disconnected when the cluster is unavailable.
    pub(super) fn closes_when_unavailable(&self) -> bool {
        self.node.config.closes_when_unavailable && !self.state.is_sharded() && !self.state.is_over_http()
    }

    /// Emits nothing from here on.
    pub(super) fn hang_up(&mut self, reply: &Reply) {
        self.phase = Phase::HungUp;
        let (closes, now) = (&self.node.meters.unavailable_closes, clock::now().0);
        let total = closes.count.fetch_add(1, Relaxed) + 1;
        let is_due = |at| (at <= now).then_some(now + LOG_INTERVAL_NS);
        if let Reply::Error(error) = reply
            && self.drain_until.is_none()
            && closes.log_at.fetch_update(Relaxed, Relaxed, is_due).is_ok()
        {
            tracing::warn!(client = self.client.id, %error, total, "closed a Redis connection because its shard is unavailable");
        }
    }
}
