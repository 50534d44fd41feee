//! From a command to the function that evaluates it.

use crate::ctx::{Ctx, EFFECTS_LIMIT_BYTES};
use crate::directory::DATABASES_MAX;
use crate::env::Formats;
use crate::parse::{REPLY_ELEMENT_BYTES, ReplyMeter};
use crate::reply::{BAD_DB, Outcome, Stop, fail, fail_with};
use crate::{
    bits, cross_shard, geo, hashes, hyperloglog, keys, lists, scripting, sets, streams, strings, users, zsets,
};
use command::{COMMAND_COUNT, Command, Reply, SHORT_NAME_BYTES, specs};
use std::sync::LazyLock;

/// One command's evaluation. It validates everything before its first change: a command that fails has changed nothing,
/// except for deleting expired keys.
pub(crate) type Run = fn(&mut Ctx<'_>, &Command) -> Outcome;

/// How a command of the table is evaluated.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    /// The name in the command table; a subcommand's is `container|name`.
    pub(crate) name: &'static str,
    /// Whether it may have effects.
    pub(crate) writes: bool,
    /// Whether only a leader evaluates it, even if it writes nothing.
    pub(crate) led: bool,
    /// Whether its lookups leave LRU and LFU state unchanged.
    pub(crate) quiet: bool,
    pub(crate) run: Run,
}

/// A command that only reads.
pub(crate) const fn reads(name: &'static str, run: Run) -> Row {
    Row { name, writes: false, led: false, quiet: false, run }
}

/// A command that may write.
pub(crate) const fn writes(name: &'static str, run: Run) -> Row {
    Row { name, writes: true, led: false, quiet: false, run }
}

/// A command that only a leader can evaluate. It may write, whatever its flags in the command table say.
pub(crate) const fn led(name: &'static str, run: Run) -> Row {
    Row { name, writes: true, led: true, quiet: false, run }
}

/// Like `reads`, but its lookups do not count as accesses.
pub(crate) const fn asks(name: &'static str, run: Run) -> Row {
    Row { name, writes: false, led: false, quiet: true, run }
}

static ROWS: [&[Row]; 14] = [
    keys::ROWS,
    strings::ROWS,
    bits::ROWS,
    hyperloglog::ROWS,
    hashes::ROWS,
    lists::ROWS,
    sets::ROWS,
    zsets::ROWS,
    geo::ROWS,
    streams::ROWS,
    streams::GROUP_ROWS,
    scripting::ROWS,
    scripting::FUNCTION_ROWS,
    users::ROWS,
];

/// Rows by the number of their command: a dispatch is one array access.
static BY_ID: LazyLock<[Option<Row>; COMMAND_COUNT]> = LazyLock::new(|| {
    let mut by_id = [None; COMMAND_COUNT];
    for spec in specs() {
        by_id[spec.id.index()] = ROWS.iter().flat_map(|rows| rows.iter()).find(|row| row.name == spec.name).copied();
    }
    by_id
});

/// The row of a command; `None` when it is not evaluated on a shard.
pub(crate) fn find(cmd: &Command) -> Option<&'static Row> {
    BY_ID.get(cmd.id().index()).and_then(Option::as_ref)
}

/// Evaluates one command. The request's database is checked first: writes to a nonexistent one would be lost.
pub(crate) fn run(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if ctx.env.db >= DATABASES_MAX {
        return fail(BAD_DB);
    }
    match find(cmd) {
        Some(row) => {
            ctx.touches = !row.quiet;
            if ctx.env.is_partial() || ctx.speculation.is_some() {
                cross_shard::run_command(ctx, row, cmd)
            } else if row.writes && ctx.journal.is_recording() {
                crate::sites::run_command(ctx, row, cmd)
            } else {
                run_row(ctx, row, cmd)
            }
        }
        None if cmd.spec.channels.publishes() => crate::publish::publish_queued(ctx, cmd),
        None => fail_with(format!("ERR Polder does not serve '{}' on a shard", cmd.name())),
    }
}

#[inline(always)]
pub(crate) fn run_row(ctx: &mut Ctx<'_>, row: &Row, cmd: &Command) -> Outcome {
    ctx.located_key = cmd.args.located_key().map(|(key, position)| (std::ptr::from_ref(key), position));
    let outcome = if cmd.size_bytes() > SHORT_NAME_BYTES { run_large(ctx, row, cmd) } else { (row.run)(ctx, cmd) };
    ctx.located_key = None;
    if row.writes && outcome.is_ok() && std::mem::take(&mut ctx.staging()?.draft.wrote_sub) {
        crate::subjects::log_owners(ctx, cmd)?;
    }
    outcome
}

/// Commands with fewer bytes of arguments cannot fill a log entry with copies of them.
const GUARDED_BYTES: usize = 1 << 20;

/// Evaluates a command with large arguments. A name is logged once for each record that holds it, so the effects may be several times
/// the request; they are undone if they do not fit into a log entry.
#[inline(never)]
fn run_large(ctx: &mut Ctx<'_>, row: &Row, cmd: &Command) -> Outcome {
    if !ctx.env.allows(Formats::LargeValues) {
        cmd.check_keys(SHORT_NAME_BYTES).map_err(Stop::Reply)?;
    }
    // A script's commands are checked here one by one.
    if !row.writes || row.led || cmd.size_bytes() < GUARDED_BYTES {
        return (row.run)(ctx, cmd);
    }
    ctx.staging()?.save();
    let outcome = (row.run)(ctx, cmd);
    let fits = ctx.check_entry_size(0);
    if fits.is_ok() {
        ctx.staging()?.keep()
    } else {
        ctx.staging()?.undo()
    }
    outcome.and_then(|reply| fits.map(|()| reply))
}

const EFFECTS_TOO_LARGE: &str =
    "ERR the effects of the transaction exceed Polder's limit of 64 MiB; nothing was written";
const REPLIES_TOO_LARGE: &str =
    "ERR the replies of the transaction exceed Polder's limit of 256 MiB; nothing was written";

/// Evaluates the commands of one EXEC and returns their replies in order. If together they exceed one command's limits
/// on effects or replies, all are undone: a client must not lose an element that an earlier command popped.
pub(crate) fn run_all(ctx: &mut Ctx<'_>, commands: &[Command]) -> Outcome {
    // A single command enforces its own limits, and reads leave nothing to undo.
    let has_effects = |cmd: &Command| find(cmd).map_or(cmd.spec.channels.publishes(), |row| row.writes);
    if commands.len() < 2 || !commands.iter().any(has_effects) {
        return run_each(ctx, commands);
    }
    ctx.staging()?.save();
    let outcome = run_each(ctx, commands);
    let staging = ctx.staging()?;
    if outcome.is_ok() {
        staging.keep()
    } else {
        staging.undo()
    }
    outcome
}

fn run_each(ctx: &mut Ctx<'_>, commands: &[Command]) -> Outcome {
    let mut meter = ReplyMeter::default();
    let mut replies = Vec::with_capacity(commands.len());
    for cmd in commands {
        if ctx.effects_bytes() > EFFECTS_LIMIT_BYTES {
            return fail(EFFECTS_TOO_LARGE);
        }
        // An error of one command is its reply, and undoes nothing.
        let reply = match run(ctx, cmd) {
            Ok(reply) | Err(Stop::Reply(reply)) => reply,
            Err(engine) => return Err(engine),
        };
        if commands.len() > 1 && !meter.fits(weight(&reply)) {
            return fail(REPLIES_TOO_LARGE);
        }
        replies.push(reply);
    }
    Ok(Reply::Array(replies))
}

/// The size of a reply, in bytes.
fn weight(reply: &Reply) -> usize {
    match reply {
        Reply::Bulk(b) | Reply::Verbatim(_, b) => b.len(),
        Reply::Simple(s) | Reply::Error(s) => s.len(),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            items.iter().map(|r| weight(r) + REPLY_ELEMENT_BYTES).sum()
        }
        Reply::Map(pairs) => pairs.iter().map(|(k, v)| weight(k) + weight(v) + 2 * REPLY_ELEMENT_BYTES).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::{BY_ID, ROWS, weight};
    use bytes::Bytes;
    use command::{Reply, specs};

    #[test]
    fn every_row_names_a_served_command_and_agrees_about_writing() {
        for row in ROWS.iter().flat_map(|rows| rows.iter()) {
            let spec = specs().iter().find(|s| s.name == row.name);
            let spec = spec.unwrap_or_else(|| panic!("{} is not in the command table", row.name));
            assert!(spec.served, "{} is evaluated but not served", row.name);
            // SELECT and the like carry no write flag; commands that write must.
            assert!(row.led || spec.is_write() == row.writes, "{}", row.name);
        }
        let found = BY_ID.iter().flatten().count();
        assert_eq!(found, ROWS.iter().map(|r| r.len()).sum::<usize>());
    }

    /// A script may answer with a long text in any form.
    #[test]
    fn a_text_weighs_the_same_in_every_form() {
        let text = "x".repeat(1000);
        let bytes = Bytes::from(text.clone());
        let lines = [Reply::Simple(text.clone().into()), Reply::Error(text.into())];
        for reply in lines.into_iter().chain([Reply::Verbatim(*b"txt", bytes.clone()), Reply::Bulk(bytes)]) {
            assert_eq!(weight(&reply), 1000, "{reply:?}");
        }
    }
}
