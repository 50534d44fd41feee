//! Conditions in scripts. A script that finds a key absent and then creates it does what `SET NX` does, and would win in each site.

use crate::ctx::Ctx;
use crate::reply::{Outcome, fail};
use bytes::Bytes;
use command::{Command, Flag, Group};
use std::collections::BTreeSet;

const CONDITIONAL_WRITE: &str = "NOMERGE an available namespace refuses a script that creates a key which it has found absent: like NX, that would have a winner in each site; `--conditions site` allows that";

/// Limit on the keys that are remembered for one script.
const READ_KEYS_MAX: usize = 1024;

/// The keys that a script has read and not written since, with their databases.
#[derive(Default)]
pub(crate) struct ReadKeys(BTreeSet<(u16, Bytes)>);

impl ReadKeys {
    /// `None` unless the shard is in a site that refuses conditions in scripts.
    pub(crate) fn of_script(ctx: &mut Ctx<'_>) -> Option<ReadKeys> {
        if !ctx.journal.is_recording() {
            return None;
        }
        let membership = &ctx.staging().ok()?.site().progress.membership;
        (membership.checks_scripts && !membership.allows_conditions).then(ReadKeys::default)
    }

    /// Notes the script's next command, and refuses it if it would create a key that the script has found absent.
    pub(crate) fn check(&mut self, ctx: &mut Ctx<'_>, command: &Command) -> Outcome<()> {
        let db = ctx.env.db;
        if !command.spec.is_write() {
            let room = READ_KEYS_MAX - self.0.len();
            self.0.extend(command.keys().take(room).map(|key| (db, key.clone())));
            return Ok(());
        }
        for key in command.keys().take(keys_created_by(command)).filter(|key| self.0.contains(&(db, (*key).clone()))) {
            let name = ctx.name(key)?;
            if ctx.read_uncounted(&name)?.is_none() {
                return fail(CONDITIONAL_WRITE);
            }
        }
        command.keys().for_each(|key| _ = self.0.remove(&(db, key.clone())));
        Ok(())
    }
}

/// How many of its first keys a write may create. Counters are left out, because their increments add up.
fn keys_created_by(command: &Command) -> usize {
    match command.spec.group {
        _ if !command.spec.flags.has(Flag::DenyOom) => 0,
        Group::String if matches!(command.name(), "incr" | "incrby" | "incrbyfloat" | "decr" | "decrby") => 0,
        Group::String => usize::MAX,
        Group::Hash | Group::Set | Group::SortedSet => 1,
        _ => 0,
    }
}
