//! Passes the control messages that reach the front of the queue to their machines.

use super::Leader;
use super::evaluate::Outcome;
use crate::io::Task;
use crate::replica::{Context, Route, audit, erasure, system};
use command::Reply;
use storage::EngineError;

impl<R: Clone> Leader<R> {
    pub(super) fn evaluate_control(
        &mut self,
        task: &Task<R>,
        route: Route<'_>,
        cx: &mut Context<'_, R>,
    ) -> Result<Outcome, EngineError> {
        let (proposer, session) = (&mut self.proposer, task.request.session);
        let evaluated = match route {
            // An acknowledgement that had to queue is from before this term.
            Route::Ping | Route::PartAck(_) => return Ok(Outcome::Read(Reply::OK)),
            Route::Echo(payload) => return Ok(Outcome::Read(Reply::Bulk(payload.clone()))),
            Route::Cut(step) => return Ok(Outcome::Read(self.cuts.confirm(step, cx.state))),
            Route::Handoff(handoff) => {
                let reply =
                    self.with_resharding(cx, |it, others, proposer, cx| it.receive(handoff, others, proposer, cx));
                return reply.map(Outcome::Read);
            }
            Route::Audit(encoded) => return audit::handle(encoded, proposer, cx).map(Outcome::Evaluated),
            Route::StandbyCheckpoint(restore, step, payload) => {
                return system::standby_checkpoint(restore, step, payload.clone(), proposer, cx)
                    .map(Outcome::Evaluated);
            }
            Route::Erasure(encoded) => erasure::handle(encoded, proposer, cx)?,
            Route::PublishRestore(publication, users) => system::publish_restore(publication, users, proposer, cx)?,
            Route::Admin(command) => system::admin_command(Some(command), session, proposer, cx)?,
            // The receivers of these come earlier on a task's way.
            Route::Planner(_)
            | Route::Feed(_)
            | Route::Transactions(_)
            | Route::Validate
            | Route::Restore(_)
            | Route::Check(_)
            | Route::Misdirected => system::admin_command(None, session, proposer, cx)?,
        };
        audit::record(task, evaluated, proposer, cx).map(Outcome::Evaluated)
    }
}
