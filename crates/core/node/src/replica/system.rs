//! Changes to the system shard's records: admin commands, the end of a restore, a standby's checkpoint, and what the leader changes
//! on its own initiative.

use super::sweeper::Sweeper;
use super::{Context, Proposer, Step, audit};
use access::Users;
use bytes::Bytes;
use cluster::{AdminCommand, AuditPolicy, CheckpointStep, RestoreChange, RestorePublication, UserImport};
use command::SessionId;
use state::coordination::revision;
use state::restore::checkpoint::{Action, Header};
use state::{Evaluated, Merged};
use stdx::WallMs;
use storage::EngineError;

/// What the background work of the system shard's leader may propose. It changes nothing while the leader does not evaluate.
pub struct SystemProposer<'a, R> {
    pub(super) proposer: &'a mut Proposer<R>,
    pub(super) sweeper: &'a mut Sweeper,
    pub(super) evaluates: bool,
}

impl<R: Clone> SystemProposer<'_, R> {
    pub fn has_proposals(&self) -> bool {
        !self.proposer.proposals.pending.is_empty()
    }

    /// Whether a change of the system keyspace is proposed and not yet applied.
    pub fn has_pending_revision(&self, cx: &Context<'_, R>) -> Result<bool, EngineError> {
        let base = cx.state.store.read();
        Ok(revision(&Merged::new(&base, &self.proposer.overlay))? != revision(&base)?)
    }

    /// Changes the cluster map.
    pub fn amend_map(
        &mut self,
        cx: &mut Context<'_, R>,
        change: impl FnOnce(Option<&[u8]>) -> Result<Option<Bytes>, String>,
    ) -> Step {
        if self.evaluates {
            let env = cx.env();
            self.proposer.build(cx, |builder, on| builder.amend_map(on, env, change))?;
            self.proposer.drop_empty_entry();
        }
        Ok(())
    }

    /// Converts the records to the etcd data model, unless that is done.
    pub fn open_keyspace(&mut self, cx: &mut Context<'_, R>) -> Step {
        if self.evaluates {
            let env = cx.env();
            self.proposer.build(cx, |builder, on| builder.open_system_keyspace(on, env))?;
            self.proposer.drop_empty_entry();
        }
        Ok(())
    }

    /// Deletes the hidden shards of a restore.
    pub fn abort_restore(&mut self, restore: u32, cx: &mut Context<'_, R>) -> Step {
        let (known, command, wall) = (cx.handle().map(), RestoreChange::Abort(restore).into(), cx.wall);
        self.amend_map(cx, |stored| cluster::carry_out(stored, known.as_deref(), &command, wall))
    }

    /// Removes the oldest audit records that the policy does not keep. Returns whether more is due.
    pub fn trim_audit_log(&mut self, policy: &AuditPolicy, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        Ok(self.evaluates && audit::trim(policy, self.proposer, cx)?)
    }

    /// Revokes expired leases, and deletes compacted history. Returns whether more is due.
    pub fn expire_leases(&mut self, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        Ok(self.evaluates && self.sweeper.expire_leases(self.proposer, cx)?)
    }
}

/// Carries out an admin command. `None` stands for a message that this shard does not take.
pub(super) fn admin_command<R: Clone>(
    command: Option<&AdminCommand>,
    session: SessionId,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let (known, env) = (cx.handle().map(), cx.env());
    proposer.build(cx, |builder, on| {
        builder.on_behalf_of(session);
        builder.amend_map(on, env, |stored| match command {
            Some(command) => cluster::carry_out(stored, known.as_deref(), command, WallMs(env.now_ms)),
            None => Err("ERR admin commands are for the system shard".to_owned()),
        })
    })
}

/// Publishes a restore and imports its users in one entry.
pub(super) fn publish_restore<R: Clone>(
    publication: &RestorePublication,
    import: Option<(&UserImport, &Bytes)>,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let (known, env, command) = (cx.handle().map(), cx.env(), RestoreChange::Publish(publication.clone()).into());
    let change_map = |stored: Option<&[u8]>| cluster::carry_out(stored, known.as_deref(), &command, WallMs(env.now_ms));
    let Some((UserImport { replace, caller }, encoded)) = import else {
        return proposer.build(cx, |builder, on| builder.amend_map(on, env, change_map));
    };
    let change_users = |users: &mut Users| {
        let backup = Users::decode(encoded).map_err(|error| format!("ERR the users do not decode: {error}"))?;
        users.import(&backup, *replace, caller).map(drop).map_err(|refused| refused.to_string())
    };
    proposer.build(cx, |builder, on| builder.amend_map_and_users(on, env, change_map, change_users))
}

/// Reads or changes a standby's checkpoint.
pub(super) fn standby_checkpoint<R: Clone>(
    restore: u32,
    step: CheckpointStep,
    payload: Bytes,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Result<Evaluated, EngineError> {
    let action = match step {
        CheckpointStep::Fence { epoch } => Action::Fence(Header { restore, epoch, ..Header::default() }),
        CheckpointStep::Save { epoch, sequence, time_ms } => {
            Action::Save(Header { restore, epoch, sequence, time_ms }, payload)
        }
        CheckpointStep::Time => Action::Time(restore),
        CheckpointStep::Clear => Action::Clear(restore),
    };
    let env = cx.env();
    proposer.build(cx, |builder, on| builder.standby_checkpoint(on, env, action))
}
