//! A shard's part in a restore: a hidden shard loads records, and a shard that is replaced is sealed first.
//!
//! Parts are numbered, and each log entry carries the count of parts with it. So every part is applied once and in
//! order, despite leader changes and resends. The reply to a part waits for the part before it, which keeps two in the
//! log's pipeline while the client sends one at a time.
//!
//! A sealed shard bounces every request until the cluster map shows that the restore was aborted. If it was published, the
//! requests follow their slots to the restored shards. The seal is in the log, so it also binds a leader with an outdated map.
//!
//! Invariant: `progress` is that of the applied state and of this epoch's proposals.

use super::proposer::Waiter;
use super::{AppliedState, Context, Proposer};
use crate::io::Task;
use crate::revocations::Credentials;
use bytes::Bytes;
use cluster::{Layout, RestoreMessage, RestoreStep};
use command::{Fault, Reply};
use state::restore::{self, DigestPage, Progress, RevisionClock, SizePage};
use state::{Evaluated, Merged};
use storage::{Batch, EngineError, View};

const NOT_LOADING: Reply = Reply::error("ERR the shard is not being restored");
const MALFORMED: Reply = Reply::error("ERR the records do not decode");

/// How a message is answered.
pub enum Answer {
    /// Once the earlier proposals are applied.
    Behind(Reply),
    /// Likewise, and this entry is proposed meanwhile.
    Ahead(Reply, Batch, Progress),
    /// Once this entry is applied.
    With(Reply, Batch, Progress),
}

/// A leader's part in restores.
#[derive(Default)]
pub struct Restore {
    /// `None` until the epoch needs it. Nothing of the leader's own is in flight then.
    progress: Option<Progress>,
}

impl Restore {
    fn progress(&mut self, state: &AppliedState) -> Result<Progress, EngineError> {
        match self.progress {
            Some(progress) => Ok(progress),
            None => Ok(*self.progress.insert(Progress::read(&state.store.read())?)),
        }
    }

    /// Whether a restore is replacing the shard.
    pub fn is_sealed(&mut self, state: &AppliedState) -> Result<bool, EngineError> {
        let progress = self.progress(state)?;
        let Some(restore) = progress.sealed_by else { return Ok(false) };
        // The handle keeps the last map that has the shard, so a restore that has ended there was aborted.
        let is_aborted = state.handle.map().is_some_and(|map| map.has_restore_ended(restore));
        if is_aborted {
            self.progress = Some(Progress { sealed_by: None, ..progress });
        }
        Ok(!is_aborted)
    }

    /// Bounces a request to the sealed shard. If the seal belongs to a standby whose promotion has not begun, the request would wait
    /// in vain, and fails.
    pub fn turn_away<R>(&self, task: Task<R>, cx: &mut Context<'_, R>) {
        let standby = cx.handle().map().and_then(|map| map.standby().map(|(id, standby)| (id, standby.follower)));
        let sealed_by = self.progress.and_then(|progress| progress.sealed_by);
        if standby.is_some_and(|(id, follower)| sealed_by == Some(id) && !follower.promotes) {
            cx.reply(task, Err(Fault::Standby));
        } else {
            cx.bounce(task);
        }
    }

    /// Works out the answer to a message, for `answer`.
    pub fn handle<R: Clone>(
        &mut self,
        message: &RestoreMessage,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Answer, EngineError> {
        // The entry under construction writes its counts of keys only when it is closed.
        proposer.seal(cx);
        let (state, overlay, payload) = (cx.state, &proposer.overlay, message.payload.clone());
        let (store, progress) = (&state.store, self.progress(state)?);
        Ok(match message.step {
            RestoreStep::Load { part } => load_part(state, progress, part, payload),
            RestoreStep::LoadRedacted { part } => load_redacted_part(state, progress, part, payload)?,
            RestoreStep::Claim { epoch, parts } => claim_for_follower(state, progress, epoch, parts),
            RestoreStep::AppliedIndex => Answer::Behind(Reply::unsigned(state.applied.index)),
            RestoreStep::Digest => {
                let page = DigestPage::read(&store.read(), state.applied.index, &payload)?;
                Answer::Behind(Reply::Bulk(page.encode()))
            }
            RestoreStep::Measure => Answer::Behind(measure(state, progress, &payload)?),
            RestoreStep::Finish { parts, .. } if parts != progress.parts => {
                Answer::Behind(Reply::Error(format!("ERR the shard has {} of {parts} parts", progress.parts).into()))
            }
            RestoreStep::Finish { time_ms, replaced_revision, .. } => {
                let clock = RevisionClock { now_ms: cx.time_ms(), restored_ms: time_ms, replaced: replaced_revision };
                finish_loading(state, progress, clock, payload)?
            }
            RestoreStep::Inspect => {
                let holds_data = restore::holds_data(&Merged::new(&store.read(), overlay))?;
                Answer::Behind(Reply::Integer(holds_data.into()))
            }
            RestoreStep::Seal { restore, replace } => {
                seal(&Merged::new(&store.read(), overlay), progress, restore, replace)?
            }
            RestoreStep::ReadCredentials => {
                let page = Credentials::read(&Merged::new(&store.read(), overlay), payload)?;
                Answer::Behind(Reply::Bulk(page.encode()))
            }
            RestoreStep::KeepRevocations => keep_revocations(state, progress, payload, !proposer.is_idle())?,
            RestoreStep::Renew(_) | RestoreStep::Checkpoint(..) | RestoreStep::Publish { .. } => {
                Answer::Behind(Reply::error("ERR this step of a restore is for the system shard"))
            }
        })
    }

    /// Proposes the answer's entry, if it has one, and answers the task.
    pub fn answer<R: Clone>(
        &mut self,
        task: Task<R>,
        answer: Answer,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        let (order, observed) = (proposer.next_order(), proposer.newest_proposal());
        let behind = |reply| Evaluated { observed, ..Evaluated::plain(reply) };
        let (mut batch, progress, waiters) = match answer {
            Answer::Behind(reply) => return proposer.release(order, task, behind(reply), cx),
            Answer::Ahead(reply, batch, progress) => {
                proposer.release(order, task, behind(reply), cx);
                (batch, progress, Vec::new())
            }
            Answer::With(reply, batch, progress) => (batch, progress, vec![Waiter { order, task, reply, wrote: true }]),
        };
        // Last, because a range that the batch deletes may include it.
        batch.ops.push(progress.put());
        self.progress = Some(progress);
        proposer.propose_alone(batch, waiters, cx);
    }
}

fn load_part(state: &AppliedState, progress: Progress, part: u64, records: Bytes) -> Answer {
    if !state.handle.is_restoring() || progress.is_finished {
        return Answer::Behind(NOT_LOADING);
    }
    if part != progress.parts || records.is_empty() {
        return Answer::Behind(Reply::unsigned(progress.parts));
    }
    let Ok(batch) = restore::decode_part(records) else { return Answer::Behind(MALFORMED) };
    let parts = progress.parts + 1;
    Answer::Ahead(Reply::unsigned(parts), batch, Progress { parts, ..progress })
}

fn load_redacted_part(
    state: &AppliedState,
    progress: Progress,
    part: u64,
    records: Bytes,
) -> Result<Answer, EngineError> {
    let answer = load_part(state, progress, part, records);
    let Answer::Ahead(reply, entries, next) = answer else { return Ok(answer) };
    let view = state.store.read();
    // Derived records depend on the previous part, which must be applied first.
    if Progress::read(&view)? != progress {
        return Ok(Answer::Behind(Reply::unsigned(part)));
    }
    let batch = restore::with_derived_records(&view, entries, state.handle.layout == Layout::Sharded)?;
    Ok(Answer::Ahead(reply, batch, next))
}

fn claim_for_follower(state: &AppliedState, progress: Progress, epoch: u32, parts_min: u64) -> Answer {
    let first = RestoreMessage::first_part(epoch);
    if !state.handle.is_restoring() {
        Answer::Behind(NOT_LOADING)
    } else if (parts_min..first).contains(&progress.parts) {
        Answer::With(Reply::unsigned(first), Batch::default(), Progress { parts: first, ..progress })
    } else {
        Answer::Behind(Reply::unsigned(progress.parts))
    }
}

fn finish_loading(
    state: &AppliedState,
    progress: Progress,
    clock: RevisionClock,
    secret: Bytes,
) -> Result<Answer, EngineError> {
    let view = state.store.read();
    let applied = Progress::read(&view)?;
    if applied.is_finished {
        return Ok(Answer::Behind(Reply::unsigned(state.applied.index)));
    }
    if !state.handle.is_restoring() {
        return Ok(Answer::Behind(NOT_LOADING));
    }
    // Parts bypass the overlay, so their records can be read only once they are applied.
    if applied != progress {
        return Ok(Answer::Behind(Reply::Integer(0)));
    }
    let batch = match state.handle.layout {
        Layout::Sharded => restore::finish_sharded(state.handle.extent().slots),
        Layout::Coordination => restore::finish_coordination(&view, clock, secret)?,
        Layout::Colocated if state.handle.has_transactions() => restore::finish_sharded(state.handle.extent().slots),
        Layout::Colocated | Layout::System => Batch::default(),
    };
    Ok(Answer::With(Reply::Integer(0), batch, Progress { is_finished: true, ..progress }))
}

fn measure(state: &AppliedState, progress: Progress, cursor: &[u8]) -> Result<Reply, EngineError> {
    let view = state.store.read();
    // Parts bypass the overlay.
    if Progress::read(&view)? != progress {
        return Ok(Reply::Null);
    }
    let page =
        if state.handle.layout.is_redis() { SizePage::of_redis(&view, cursor) } else { SizePage::of_etcd(&view) }?;
    Ok(Reply::Array(vec![Reply::unsigned(page.bytes), Reply::Bulk(page.next)]))
}

fn seal(view: &dyn View, progress: Progress, restore: u32, replace: bool) -> Result<Answer, EngineError> {
    if !replace && restore::holds_data(view)? {
        return Ok(Answer::Behind(Reply::Null));
    }
    // A delayed message of an aborted restore must not lift the seal of a later one.
    let sealed_by = progress.sealed_by.max(Some(restore));
    let revision = Reply::Integer(state::coordination::revision(view)?);
    Ok(Answer::With(revision, Batch::default(), Progress { sealed_by, ..progress }))
}

fn keep_revocations(
    state: &AppliedState,
    progress: Progress,
    page: Bytes,
    has_proposals: bool,
) -> Result<Answer, EngineError> {
    let Ok(page) = Credentials::decode(page) else { return Ok(Answer::Behind(MALFORMED)) };
    if progress.is_finished {
        return Ok(Answer::Behind(Reply::Null));
    }
    if !state.handle.is_restoring() {
        return Ok(Answer::Behind(NOT_LOADING));
    }
    // Parts and earlier pages bypass the overlay.
    if has_proposals {
        return Ok(Answer::Behind(Reply::Bulk(page.cursor())));
    }
    let (batch, next) = page.enforce(&state.store.read())?;
    let reply = next.map_or(Reply::Null, Reply::Bulk);
    Ok(if batch.is_empty() { Answer::Behind(reply) } else { Answer::With(reply, batch, progress) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::{Bench, SHARD};
    use cluster::{Control, Work};

    /// Sends a step, and returns its reply after a commit.
    fn ask(bench: &mut Bench, restore: &mut Restore, step: RestoreStep, payload: Bytes) -> Reply {
        let message = RestoreMessage { step, payload };
        let task = bench.task(1, Work::Control(Control::Restore(Box::new(message.clone()))));
        bench.run(|proposer, cx| {
            let answer = restore.handle(&message, proposer, cx).unwrap();
            restore.answer(task, answer, proposer, cx);
        });
        bench.commit();
        bench.replies().remove(0).1
    }

    #[test]
    fn a_seal_spares_a_shard_with_data_unless_it_replaces_and_binds_the_next_leader() {
        let (mut bench, mut restore) = (Bench::new(SHARD), Restore::default());
        bench.execute("SET k v");
        for replace in [false, true] {
            let reply = ask(&mut bench, &mut restore, RestoreStep::Seal { restore: u32::MAX, replace }, Bytes::new());
            assert_eq!(reply != Reply::Null, replace);
            assert_eq!(Restore::default().is_sealed(&bench.state), Ok(replace));
        }
    }

    #[test]
    fn a_shard_that_serves_loads_no_part() {
        let (mut bench, records) = (Bench::new(SHARD), Bytes::from_static(b"records"));
        assert_eq!(ask(&mut bench, &mut Restore::default(), RestoreStep::Load { part: 0 }, records), NOT_LOADING);
    }
}
