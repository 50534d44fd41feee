//! Conditions in scripts. A script that finds a key absent and then creates it does what `SET NX` does, and would win in each site.

use crate::ctx::Ctx;
use crate::dispatch;
use crate::reply::{Outcome, Stop, fail};
use bytes::Bytes;
use command::{Command, Flag, Group, Reply, Trait};
use std::collections::BTreeMap;

const CONDITIONAL_WRITE: &str = "NOMERGE an available namespace refuses a script that creates a key or field which it has found absent: like NX, that would have a winner in each site; `--conditions site` allows that";

/// Limit on the reads that are remembered for one script.
const READS_MAX: usize = 1024;

/// A key with its database, and perhaps a field.
type Target = (u16, Bytes, Option<Bytes>);

/// What a script has read and not written since, and whether it has only tested that it exists.
#[derive(Default)]
pub(crate) struct ReadKeys(BTreeMap<Target, bool>);

impl ReadKeys {
    /// `None` unless the shard is in a site that refuses conditions in scripts.
    pub(crate) fn of_script(ctx: &mut Ctx<'_>) -> Option<ReadKeys> {
        if !ctx.journal.is_recording() {
            return None;
        }
        let membership = &ctx.staging().ok()?.site().progress.membership;
        (membership.checks_scripts && !membership.allows_conditions).then(ReadKeys::default)
    }

    /// Notes the script's next command, and refuses it if it would create what the script has found absent.
    pub(crate) fn check(&mut self, ctx: &mut Ctx<'_>, command: &Command) -> Outcome<()> {
        let db = ctx.env.db;
        let keys = command.keys().map(|key| (db, key.clone(), None));
        let fields = command.lock_fields().map(|field| (db, command.args[1].clone(), Some(field.clone())));
        let targets = Vec::from_iter(keys.chain(fields));
        if !command.spec.is_write() {
            for target in targets.into_iter().take(READS_MAX - self.0.len()) {
                *self.0.entry(target).or_default() |= command.spec.has(Trait::TestsExistence);
            }
            return Ok(());
        }
        for target in &targets {
            let is_condition = self.0.get(target).is_some_and(|is_test| is_conditional(command, &target.1, *is_test));
            if is_condition && is_absent(ctx, target)? {
                return fail(CONDITIONAL_WRITE);
            }
        }
        self.0.retain(|(of, key, _), _| *of != db || command.keys().all(|written| written != key));
        Ok(())
    }
}

/// Whether a write would create this key as a lock does. Increments add up, so only a test for a hash marks them as a lock's.
fn is_conditional(command: &Command, key: &Bytes, is_test: bool) -> bool {
    match command.spec.group {
        _ if !command.spec.flags.has(Flag::DenyOom) => false,
        _ if command.spec.has(Trait::Increments) => is_test && command.lock_fields().next().is_some(),
        Group::String => true,
        Group::Hash | Group::Set | Group::SortedSet => *key == command.args[1],
        _ => false,
    }
}

fn is_absent(ctx: &mut Ctx<'_>, (_, key, field): &Target) -> Outcome<bool> {
    let name = Bytes::from_static(if field.is_some() { b"hexists" } else { b"exists" });
    let test = Command::parse([name, key.clone()].into_iter().chain(field.clone()).collect()).map_err(Stop::Reply)?;
    Ok(dispatch::run(ctx, &test)? == Reply::Integer(0))
}
