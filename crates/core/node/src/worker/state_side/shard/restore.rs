//! A shard's part in a restore: a hidden shard loads records, and a shard that is replaced is sealed first.
//!
//! Parts are numbered, and each log entry carries the count of parts with it. So every part is applied once and in
//! order, despite leader changes and resends. The reply to a part waits for the part before it, which keeps two in the
//! log's pipeline while the client sends one at a time.
//!
//! A sealed shard bounces every request until the cluster map shows that the restore was aborted. If it was published, the
//! requests follow their slots to the restored shards. The seal is in the log, so it also binds a leader with an outdated map.

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use crate::revocations::Credentials;
use crate::worker::state_side::context::Context;
use crate::worker::state_side::pending::Waiter;
use access::Users;
use bytes::Bytes;
use cluster::{
    CheckpointStep, Control, Layout, RestoreChange, RestoreMessage, RestorePublication, RestoreStep, UserImport, Work,
};
use command::{Fault, Reply};
use state::restore::checkpoint::{Action, Header};
use state::restore::{self, DigestPage, Progress, RevisionClock};
use state::{Env, Evaluated, Merged};
use stdx::{Rng, WallMs};
use storage::{Batch, EngineError};

const NOT_LOADING: Reply = Reply::error("ERR the shard is not being restored");
const MALFORMED: Reply = Reply::error("ERR the records do not decode");

/// How a message is answered.
enum Answer {
    /// Once the earlier proposals are applied.
    Behind(Reply),
    /// Likewise, and this entry is proposed meanwhile.
    Ahead(Reply, Batch, Progress),
    /// Once this entry is applied.
    With(Reply, Batch, Progress),
}

impl<R: Clone> Shard<R> {
    /// Handles the messages of a restore, and keeps requests away from a sealed shard. Returns a task that must be evaluated.
    pub(super) fn admit_during_restore(
        &mut self,
        task: Task<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Task<R>>, EngineError> {
        let answer = match &task.request.work {
            _ if self.handle.layout == Layout::System => return Ok(Some(task)),
            Work::Control(Control::Restore(message)) => self.handle_restore(message, cx).map(Some),
            Work::Control(_) | Work::Unwatch => return Ok(Some(task)),
            _ => match self.is_sealed() {
                Ok(false) => return Ok(Some(task)),
                sealed => sealed.map(|_| None),
            },
        };
        match answer {
            Ok(Some(answer)) => self.answer_restore(task, answer, cx),
            Ok(None) if self.awaits_promotion() => cx.out.push(StateOutput::Reply(task.to, Err(Fault::Standby))),
            Ok(None) => cx.out.push(StateOutput::Bounce(task, self.leader)),
            Err(error) => {
                self.waiting.push_front(task);
                return Err(error);
            }
        }
        Ok(None)
    }

    /// The progress as proposed. It is read when a leader first evaluates, and nothing of its own is in flight then.
    fn restore_progress(&mut self) -> Result<Progress, EngineError> {
        match self.restore {
            Some(progress) => Ok(progress),
            None => Ok(*self.restore.insert(Progress::read(&self.replica.read())?)),
        }
    }

    pub(super) fn is_sealed(&mut self) -> Result<bool, EngineError> {
        let progress = self.restore_progress()?;
        let Some(restore) = progress.sealed_by else { return Ok(false) };
        // The handle keeps the last map that has the shard, so a restore that has ended there was aborted.
        let is_aborted = self.handle.map().is_some_and(|map| map.has_restore_ended(restore));
        if is_aborted {
            self.restore = Some(Progress { sealed_by: None, ..progress });
        }
        Ok(!is_aborted)
    }

    /// Whether the seal belongs to a standby whose promotion has not begun, so that a request would wait in vain.
    fn awaits_promotion(&self) -> bool {
        let standby = self.handle.map().and_then(|map| map.standby().map(|(id, standby)| (id, standby.follower)));
        let sealed_by = self.restore.and_then(|progress| progress.sealed_by);
        standby.is_some_and(|(id, follower)| sealed_by == Some(id) && !follower.promotes)
    }

    fn handle_restore(&mut self, message: &RestoreMessage, cx: &mut Context<'_, R>) -> Result<Answer, EngineError> {
        // The entry under construction writes its counts of keys only when it is closed.
        self.seal(cx);
        let progress = self.restore_progress()?;
        let payload = message.payload.clone();
        Ok(match message.step {
            RestoreStep::Load { part } => self.load_part(progress, part, payload),
            RestoreStep::LoadRedacted { part } => self.load_redacted_part(progress, part, payload)?,
            RestoreStep::Claim { epoch, parts } => self.claim_for_follower(progress, epoch, parts),
            RestoreStep::AppliedIndex => Answer::Behind(Reply::unsigned(self.applied.index)),
            RestoreStep::Digest => {
                let page = DigestPage::read(&self.replica.read(), self.applied.index, &payload)?;
                Answer::Behind(Reply::Bulk(page.encode()))
            }
            RestoreStep::Finish { parts, .. } if parts != progress.parts => {
                Answer::Behind(Reply::Error(format!("ERR the shard has {} of {parts} parts", progress.parts).into()))
            }
            RestoreStep::Finish { time_ms, replaced_revision, .. } => {
                let now_ms = self.time_ms(cx.wall);
                let clock = RevisionClock { now_ms, restored_ms: time_ms, replaced: replaced_revision };
                self.finish_loading(progress, clock, payload)?
            }
            RestoreStep::Inspect => {
                let holds_data = restore::holds_data(&Merged::new(&self.replica.read(), &self.overlay))?;
                Answer::Behind(Reply::Integer(holds_data.into()))
            }
            RestoreStep::Seal { restore, replace } => self.seal_for_restore(progress, restore, replace)?,
            RestoreStep::ReadCredentials => {
                let page = Credentials::read(&Merged::new(&self.replica.read(), &self.overlay), payload)?;
                Answer::Behind(Reply::Bulk(page.encode()))
            }
            RestoreStep::KeepRevocations => self.keep_revocations(progress, payload)?,
            RestoreStep::Renew(_) | RestoreStep::Checkpoint(..) | RestoreStep::Publish { .. } => {
                Answer::Behind(Reply::error("ERR this step of a restore is for the system shard"))
            }
        })
    }

    fn load_part(&self, progress: Progress, part: u64, records: Bytes) -> Answer {
        if !self.handle.is_restoring() || progress.is_finished {
            return Answer::Behind(NOT_LOADING);
        }
        if part != progress.parts || records.is_empty() {
            return Answer::Behind(Reply::unsigned(progress.parts));
        }
        let Ok(batch) = restore::decode_part(records) else { return Answer::Behind(MALFORMED) };
        let parts = progress.parts + 1;
        Answer::Ahead(Reply::unsigned(parts), batch, Progress { parts, ..progress })
    }

    fn load_redacted_part(&self, progress: Progress, part: u64, records: Bytes) -> Result<Answer, EngineError> {
        let answer = self.load_part(progress, part, records);
        let Answer::Ahead(reply, entries, next) = answer else { return Ok(answer) };
        let view = self.replica.read();
        // Derived records depend on the previous part, which must be applied first.
        if Progress::read(&view)? != progress {
            return Ok(Answer::Behind(Reply::unsigned(part)));
        }
        let batch = restore::with_derived_records(&view, entries, self.handle.layout == Layout::Sharded)?;
        Ok(Answer::Ahead(reply, batch, next))
    }

    fn claim_for_follower(&self, progress: Progress, epoch: u32, parts_min: u64) -> Answer {
        let first = RestoreMessage::first_part(epoch);
        if !self.handle.is_restoring() {
            Answer::Behind(NOT_LOADING)
        } else if (parts_min..first).contains(&progress.parts) {
            Answer::With(Reply::unsigned(first), Batch::default(), Progress { parts: first, ..progress })
        } else {
            Answer::Behind(Reply::unsigned(progress.parts))
        }
    }

    fn finish_loading(&self, progress: Progress, clock: RevisionClock, secret: Bytes) -> Result<Answer, EngineError> {
        let view = self.replica.read();
        let applied = Progress::read(&view)?;
        if applied.is_finished {
            return Ok(Answer::Behind(Reply::unsigned(self.applied.index)));
        }
        if !self.handle.is_restoring() {
            return Ok(Answer::Behind(NOT_LOADING));
        }
        // Parts bypass the overlay, so their records can be read only once they are applied.
        if applied != progress {
            return Ok(Answer::Behind(Reply::Integer(0)));
        }
        let batch = match self.handle.layout {
            Layout::Sharded => restore::finish_sharded(self.handle.extent().slots),
            Layout::Coordination => restore::finish_coordination(&view, clock, secret)?,
            Layout::Colocated if self.handle.has_transactions() => restore::finish_sharded(self.handle.extent().slots),
            Layout::Colocated | Layout::System => Batch::default(),
        };
        Ok(Answer::With(Reply::Integer(0), batch, Progress { is_finished: true, ..progress }))
    }

    fn seal_for_restore(&self, progress: Progress, restore: u32, replace: bool) -> Result<Answer, EngineError> {
        let base = self.replica.read();
        let view = Merged::new(&base, &self.overlay);
        if !replace && restore::holds_data(&view)? {
            return Ok(Answer::Behind(Reply::Null));
        }
        // A delayed message of an aborted restore must not lift the seal of a later one.
        let sealed_by = progress.sealed_by.max(Some(restore));
        let revision = Reply::Integer(state::coordination::revision(&view)?);
        Ok(Answer::With(revision, Batch::default(), Progress { sealed_by, ..progress }))
    }

    fn keep_revocations(&self, progress: Progress, page: Bytes) -> Result<Answer, EngineError> {
        let Ok(page) = Credentials::decode(page) else { return Ok(Answer::Behind(MALFORMED)) };
        if progress.is_finished {
            return Ok(Answer::Behind(Reply::Null));
        }
        if !self.handle.is_restoring() {
            return Ok(Answer::Behind(NOT_LOADING));
        }
        // Parts and earlier pages bypass the overlay.
        if !self.pending.is_empty() {
            return Ok(Answer::Behind(Reply::Bulk(page.cursor())));
        }
        let (batch, next) = page.enforce(&self.replica.read())?;
        let reply = next.map_or(Reply::Null, Reply::Bulk);
        Ok(if batch.is_empty() { Answer::Behind(reply) } else { Answer::With(reply, batch, progress) })
    }

    fn answer_restore(&mut self, task: Task<R>, answer: Answer, cx: &mut Context<'_, R>) {
        self.evaluations += 1;
        let order = self.evaluations;
        let observed = (!self.pending.is_empty()).then(|| self.next_sequence - 1);
        let behind = |reply| Evaluated { observed, ..Evaluated::plain(reply) };
        let (mut batch, progress, waiters) = match answer {
            Answer::Behind(reply) => return self.release(order, task, behind(reply), cx.now, cx.out),
            Answer::Ahead(reply, batch, progress) => {
                self.release(order, task, behind(reply), cx.now, cx.out);
                (batch, progress, Vec::new())
            }
            Answer::With(reply, batch, progress) => (batch, progress, vec![Waiter { order, task, reply, wrote: true }]),
        };
        // Last, because a range that the batch deletes may include it.
        batch.ops.push(progress.put());
        self.restore = Some(progress);
        self.log_alone(batch, waiters, cx);
    }

    /// Bounces a client's request while the replica lacks some of its restored records.
    pub(super) fn bounce_if_restoring(&self, task: Task<R>, out: &mut Vec<StateOutput<R>>) -> Option<Task<R>> {
        if self.handle.is_restoring() && !matches!(task.request.work, Work::Control(_) | Work::Unwatch) {
            out.push(StateOutput::Bounce(task, self.leader));
            return None;
        }
        Some(task)
    }

    /// On the system shard: publishes a restore and imports its users in one entry.
    pub(super) fn publish_restore(
        &mut self,
        publication: &RestorePublication,
        import: Option<(&UserImport, &Bytes)>,
        env: Env,
        rng: &mut Rng,
    ) -> Result<Evaluated, EngineError> {
        let (known, command) = (self.handle.map(), RestoreChange::Publish(publication.clone()).into());
        let change_map =
            |stored: Option<&[u8]>| cluster::carry_out(stored, known.as_deref(), &command, WallMs(env.now_ms));
        let Some((UserImport { replace, caller }, encoded)) = import else {
            return self.build(rng, |builder, on| builder.amend_map(on, env, change_map));
        };
        let change_users = |users: &mut Users| {
            let backup = Users::decode(encoded).map_err(|error| format!("ERR the users do not decode: {error}"))?;
            users.import(&backup, *replace, caller).map(drop).map_err(|refused| refused.to_string())
        };
        self.build(rng, |builder, on| builder.amend_map_and_users(on, env, change_map, change_users))
    }

    /// On the system shard: reads or changes a standby's checkpoint.
    pub(super) fn standby_checkpoint(
        &mut self,
        restore: u32,
        step: CheckpointStep,
        payload: Bytes,
        env: Env,
        rng: &mut Rng,
    ) -> Result<Evaluated, EngineError> {
        let action = match step {
            CheckpointStep::Fence { epoch } => Action::Fence(Header { restore, epoch, ..Header::default() }),
            CheckpointStep::Save { epoch, sequence, time_ms } => {
                Action::Save(Header { restore, epoch, sequence, time_ms }, payload)
            }
            CheckpointStep::Time => Action::Time(restore),
            CheckpointStep::Clear => Action::Clear(restore),
        };
        self.build(rng, |builder, on| builder.standby_checkpoint(on, env, action))
    }

    /// On the system shard: deletes the hidden shards of a restore.
    pub fn abort_restore(&mut self, restore: u32, wall: WallMs, rng: &mut Rng) -> Step {
        let (known, command) = (self.handle.map(), RestoreChange::Abort(restore).into());
        self.amend_map(wall, rng, |stored| cluster::carry_out(stored, known.as_deref(), &command, wall))
    }
}
