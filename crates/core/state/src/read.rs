//! Read-only commands over applied state.

use crate::ctx::{Access, Ctx};
use crate::directory::Directory;
use crate::dispatch;
use crate::env::{Env, Layout};
use crate::records::{self, Flags, Kind, Name, Record, Type};
use crate::reply::Stop;
use crate::scripting;
use crate::strings::Detached;
use bytes::Bytes;
use command::{Command, Group, Reply, Trait};
use stdx::Rng;
use storage::{EngineError, Miss, ReadGuard, View, without_waiting};

/// Prefetching a longer key gains less than copying and hashing it costs.
const PREFETCHED_BYTES_MAX: usize = 256;

/// Evaluates a read-only command on `view` alone. `directory` is the replica's, at the same applied index. The caller
/// has checked that the view is fresh enough for the requested consistency level.
///
/// Returns `None` if the leader's `ProposalBuilder` must evaluate the command: it is leader-only (scripts), it may
/// block, or its reply depends on an expiry that the log does not prove yet. In the last case the next leader's clock
/// may be behind, and the key would reappear.
///
/// # Errors
/// When the engine cannot read. The caller must then quarantine the replica.
pub fn evaluate_read(
    cmd: &Command,
    view: &dyn View,
    directory: &Directory,
    env: Env,
    rng: &mut Rng,
) -> Result<Option<Reply>, EngineError> {
    if dispatch::find(cmd).is_some_and(|row| row.led) {
        return Ok(None);
    }
    let mut ctx = reader(view, directory, env, rng);
    match dispatch::run(&mut ctx, cmd) {
        Ok(reply) | Err(Stop::Reply(reply)) => Ok((!ctx.unproven.get() && ctx.wait.is_none()).then_some(reply)),
        Err(Stop::Engine(e)) => Err(e),
    }
}

/// A hint that these commands, each with its database, are about to run on this thread. It covers their first keys. See
/// [`View::prefetch`].
pub fn prefetch(commands: &[(u16, &Command)], view: &dyn View, directory: &Directory) {
    let mut names = Vec::with_capacity(commands.len());
    for &(db, command) in commands {
        if let Some((key, position)) = command.locate_first_key().filter(|(key, _)| key.len() <= PREFETCHED_BYTES_MAX) {
            names.push(Name::at(db, directory.keyspace(db), key, position));
        }
    }
    view.prefetch(&Vec::from_iter(names.iter().map(Name::record)));
    directory.accesses().prefetch(names.iter().map(Name::keyspace_and_hash));
}

/// The misses that looking up the keys of a command may meet.
pub fn possible_misses<'a>(
    cmd: &'a Command,
    db: u16,
    view: &'a ReadGuard<'a>,
    directory: &Directory,
) -> impl Iterator<Item = Miss> + use<'a> {
    let keyspace = directory.keyspace(db);
    // Overwriting a string does not read it.
    let tag = cmd.spec.has(Trait::OverwritesString).then_some(Type::String as u8);
    let reads_strings = reads_strings(cmd);
    cmd.keys().filter_map(move |key| {
        let name = Name::new(db, keyspace, key);
        view.possible_miss(name.record(), tag).or_else(|| {
            let value = reads_strings.then(|| without_waiting(|| view.get(name.record())))?.ok()?.ok()??;
            possible_miss_behind(name.record(), &value, view)
        })
    })
}

/// Whether a command may read the bytes of a string, and not only its key's record.
#[must_use]
pub fn reads_strings(cmd: &Command) -> bool {
    let groups = [Group::String, Group::Bitmap, Group::HyperLogLog];
    groups.contains(&cmd.spec.group) && !cmd.spec.has(Trait::OverwritesString)
}

/// The miss that reading a string may meet after this record, if that is the Meta record of a detached one.
#[must_use]
pub fn possible_miss_behind(key: &[u8], value: &Bytes, view: &ReadGuard<'_>) -> Option<Miss> {
    let locator = key.strip_prefix(&[Kind::Meta as u8])?;
    let record = Record::decode(value).ok().filter(|record| record.head.flags.has(Flags::SPILLED))?;
    view.possible_miss(Detached::decode(&records::meta_of_locator(0, locator), &record).ok()??.key(), None)
}

/// The context of a read-only command.
pub(crate) fn reader<'a>(view: &'a dyn View, directory: &'a Directory, env: Env, rng: &'a mut Rng) -> Ctx<'a> {
    Ctx::new(env, rng, Access::Read { view, directory }, None)
}

/// Whether the script or function that a command runs has the flag `no-writes`. False if `view` does not have it.
///
/// # Errors
/// When the engine cannot read.
pub fn declares_no_writes(cmd: &Command, view: &dyn View, directory: &Directory) -> Result<bool, EngineError> {
    // A script's flags do not depend on the environment.
    let env = Env::at(0, Layout::Colocated);
    match scripting::declares_no_writes(&reader(view, directory, env, &mut Rng::new(0)), cmd) {
        Ok(says) => Ok(says),
        Err(Stop::Reply(_)) => Ok(false),
        Err(Stop::Engine(e)) => Err(e),
    }
}

/// Whether the evaluator has this command, and if so whether it may write.
#[must_use]
pub fn serves(cmd: &Command) -> Option<bool> {
    dispatch::find(cmd).map(|row| row.writes)
}
