//! `POLDER TRACE`, and the parts of a connection's state that the server's traces describe.

use super::Call;
use crate::connection::ConnectionState;
use command::{Command, Reply, Spec};
use stdx::Mono;

/// A `traceparent` of version 0 has 55 bytes, and later versions may append fields. A longer one is not stored.
const TRACE_PARENT_BYTES_MAX: usize = 256;

impl Call {
    /// The command.
    #[must_use]
    pub fn command(&self) -> &'static Spec {
        self.spec
    }

    /// When its processing began.
    #[must_use]
    pub fn began(&self) -> Mono {
        self.since
    }

    /// Whether its client asked it to wait for data.
    #[must_use]
    pub fn is_blocking(&self) -> bool {
        self.may_block
    }
}

impl ConnectionState {
    /// `POLDER TRACE traceparent`. The server parses the argument; a malformed one is not an error.
    /// Other settings for the next command, `ONCE` and `CLIENT CACHING`, pass on to the traced one.
    pub(crate) fn set_trace_parent(&mut self, command: &Command) -> Reply {
        let parent = command.args.get(2).filter(|parent| parent.len() <= TRACE_PARENT_BYTES_MAX);
        self.trace_parent = parent.map(|parent| parent[..].into());
        self.reads.undo_command();
        self.extend_caching();
        Reply::OK
    }

    /// The argument of the latest `POLDER TRACE`, until it is cleared.
    #[must_use]
    pub fn trace_parent(&self) -> Option<&[u8]> {
        self.trace_parent.as_deref()
    }

    /// Drops the trace context, after the command that it was for.
    pub fn clear_trace_parent(&mut self) {
        self.trace_parent = None;
    }

    /// Whether commands are being queued for `EXEC`.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.queue.is_some()
    }

    /// The name of the connection's namespace, and the selected database.
    #[must_use]
    pub fn selected(&self) -> (&str, u16) {
        (&self.namespace_state.name, self.profile.db)
    }

    /// The newest command that `end_batch` has yet to time, and the start of its batch.
    #[must_use]
    pub fn untimed_call(&self) -> Option<(&'static Spec, Mono)> {
        self.batch.specs.last().map(|(spec, _)| (*spec, self.batch.since))
    }
}
