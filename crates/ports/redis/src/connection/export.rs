//! A connection's part in an RDB export, which its driver sends after the last reply.

use super::{Connection, End, Phase};
use crate::export::ExportError;
use command::Reply;
use gateway::{Call, Context, ExportRequest};
use host::clock;
use stdx::Mono;

/// An export that starts once the earlier replies are written.
pub struct PendingExport {
    pub request: ExportRequest,
    pub call: Option<Call>,
}

impl Connection {
    /// The export that is due now that the connection has come to this end.
    pub fn take_export(&mut self, end: End) -> Option<Box<PendingExport>> {
        self.export.take().filter(|_| end == End::Orderly && self.phase != Phase::HungUp)
    }

    /// Counts bytes of the export.
    pub fn count_exported(&mut self, bytes: usize) {
        self.activity.sent += bytes as u64;
    }

    /// Marks the client as active.
    ///
    /// # Errors
    /// The export has to end.
    pub fn check_export(&mut self) -> Result<(), ExportError> {
        if self.mailbox.is_draining() {
            return Err(ExportError::Unavailable("the node is shutting down".to_owned()));
        }
        let (now, wall) = self.refresh();
        let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
        if self.mailbox.is_closed() || self.mailbox.closes_after_replies() || !self.state.may_continue_export(cx) {
            return Err(ExportError::Failed(
                "the client was killed, or has lost its permission or its namespace".to_owned(),
            ));
        }
        self.publish(clock::now(), 0);
        Ok(())
    }

    /// Accounts for the command whose export `began` then.
    pub fn finish_export(&mut self, call: Option<Call>, reply: &Reply, began: Mono) {
        if let Some(call) = call {
            self.state.finish_call(call, reply, false, began, clock::wall(), &self.node.gateway);
        }
        self.publish(clock::now(), 0);
    }
}
