//! Keeps a request that runs on one shard away from keys that are locked, or that belong to another shard.

use super::speculation;
use crate::ctx::{Access, Ctx};
use crate::dispatch::{self, Row};
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::records::Name;
use crate::reply::Outcome;
use crate::staging::Staging;
use command::{Command, Group, Slot, SlotRange, Trait, slot_of};
use storage::EngineError;

/// Whether a command reads or changes all shards of its namespace. So does `SCAN` in a script or in `MULTI`.
#[must_use]
pub fn spans_namespace(command: &Command) -> bool {
    command.spec.has(Trait::SpansNamespace)
}

/// Whether a command may use keys that are not among its arguments: scripts, patterns of `SORT`, and dead-letter streams.
#[must_use]
pub fn names_undeclared_keys(command: &Command) -> bool {
    match command.spec.group {
        Group::Scripting => true,
        Group::Stream => !command.spec.is_readonly() && !command.spec.has(Trait::NoDeadLetters),
        _ => command.spec.has(Trait::KeysByPattern),
    }
}

/// Whether only its evaluation shows if a command can run on one shard alone. `RENAME` cannot if it moves a large collection.
#[must_use]
pub fn may_need_transaction(command: &Command) -> bool {
    names_undeclared_keys(command)
        || (command.spec.has(Trait::Renames) && slot_of(&command.args[1]) != slot_of(&command.args[2]))
}

/// Whether a command, sent by itself, is certain to use only these slots.
#[must_use]
pub fn is_confined(command: &Command, slots: SlotRange) -> bool {
    !names_undeclared_keys(command)
        && (!spans_namespace(command) || command.spec.has(Trait::SlotCursor))
        && match command.args.located_key() {
            Some((_, position)) => slots.contains(position.slot),
            None => command.keys().all(|key| slots.contains(slot_of(key))),
        }
}

/// Unwinds a guarded evaluation as a failed read does.
pub(super) fn conflict() -> EngineError {
    EngineError::Io("a request needs a transaction".to_owned())
}

/// Ends a guarded evaluation at a key that it may not use.
#[inline(always)]
pub(crate) fn check_key(ctx: &Ctx<'_>, name: &Name) -> Result<(), EngineError> {
    match &ctx.access {
        Access::Write(staging) if staging.overlay.locks.guard.is_some() => check_guarded_key(ctx, staging, name),
        _ => Ok(()),
    }
}

fn check_guarded_key(ctx: &Ctx<'_>, staging: &Staging<'_>, name: &Name) -> Result<(), EngineError> {
    let locks = &staging.overlay.locks;
    let is_barred = |writes| {
        !ctx.env.slots.contains(Slot(name.slot())) || locks.blocks(name, writes) || (writes && locks.has_reserved(name))
    };
    if locks.guard.is_some_and(is_barred) { Err(conflict()) } else { Ok(()) }
}

/// Ends a guarded evaluation if another shard may have a script that this one lacks.
pub(crate) fn script_not_found(ctx: &Ctx<'_>) -> Result<(), EngineError> {
    let is_guarded = matches!(&ctx.access, Access::Write(staging) if staging.overlay.locks.guard.is_some());
    if is_guarded && ctx.env.is_partial() { Err(conflict()) } else { Ok(()) }
}

/// Ends a script's evaluation unless it sees the whole namespace.
pub(crate) fn require_all_shards(ctx: &Ctx<'_>) -> Result<(), EngineError> {
    match &ctx.speculation {
        Some(speculation) => speculation.require_whole(),
        None if ctx.env.is_partial() => Err(conflict()),
        None => Ok(()),
    }
}

/// Evaluates a command in a namespace of several shards.
#[cold]
pub(crate) fn run_command(ctx: &mut Ctx<'_>, row: &Row, command: &Command) -> Outcome {
    if let Some(speculation) = ctx.speculation.clone() {
        return speculation::run_command(&speculation, ctx, row, command);
    }
    if ctx.in_script() && spans_namespace(command) {
        require_all_shards(ctx)?;
    }
    dispatch::run_row(ctx, row, command)
}

impl ProposalBuilder {
    /// Makes the next evaluation stop at a key of another shard, a locked or reserved one, or library variables that are lent.
    pub fn begin_guard(&mut self, on: &mut LeaderContext<'_>, writes: bool) {
        self.staging(on).save();
        on.overlay.locks.guard = Some(writes);
        on.scripts.begin_tentative();
    }

    /// Takes the result of that evaluation. If it has stopped, it is undone, and the result is `None`.
    ///
    /// # Errors
    /// Those of the evaluation.
    pub fn end_guard(
        &mut self,
        on: &mut LeaderContext<'_>,
        evaluated: Result<Evaluated, EngineError>,
    ) -> Result<Option<Evaluated>, EngineError> {
        on.overlay.locks.guard = None;
        let evaluated =
            evaluated.and_then(|done| if on.scripts.lacks_variables() { Err(conflict()) } else { Ok(done) });
        on.scripts.end_tentative(evaluated.is_ok());
        if evaluated.is_ok() {
            self.staging(on).keep()
        } else {
            self.staging(on).undo_to(0)
        }
        evaluated.map(Some).or_else(|error| if error == conflict() { Ok(None) } else { Err(error) })
    }
}
