//! An admin command that waits until its audit record is committed.

use super::Connection;
use audit::Ticket;
use command::Args;
use std::pin::Pin;
use std::task;

/// Resolves to the command when it may be submitted again.
pub(super) type AuditWait = Pin<Box<dyn Future<Output = Args> + Send>>;

impl Connection {
    pub(super) fn await_audit(&mut self, args: Args, ticket: Option<Ticket>) {
        let node = self.node.clone();
        self.awaiting_audit = Some(Box::pin(async move {
            node.await_audit(ticket).await;
            args
        }));
    }

    /// Whether the wait has ended. The command then runs before any other.
    pub(super) fn poll_audit(&mut self, cx: &mut task::Context<'_>) -> bool {
        let Some(task::Poll::Ready(args)) = self.awaiting_audit.as_mut().map(|wait| wait.as_mut().poll(cx)) else {
            return false;
        };
        (self.awaiting_audit, self.awaiting_in_flight) = (None, Some(args));
        true
    }
}
