//! HSCAN, SSCAN and ZSCAN. An inline collection is returned whole, as in Redis. In a spilled collection, the cursor is
//! the hash of the next name.

use super::Members;
use crate::ctx::Ctx;
use crate::keys::{ScanOptions, Step, parse_cursor, scan_reply};
use crate::reply::Outcome;
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::ControlFlow;

/// One scan step over the collection that `open` finds. `show` formats one element.
pub(crate) fn scan<M: Members, R: IntoIterator<Item = Reply>>(
    ctx: &mut Ctx<'_>,
    cmd: &Command,
    open: impl FnOnce(&mut Ctx<'_>, &[u8]) -> Outcome<Option<M>>,
    show: impl Fn(Bytes, Bytes) -> R,
) -> Outcome {
    let cursor = parse_cursor(&cmd.args[2])?;
    let Some(members) = open(ctx, &cmd.args[1])? else { return Ok(scan_reply(0, Vec::new())) };
    let options = ScanOptions::parse(&cmd.args[3..], cmd.name())?;
    // An inline collection ignores the cursor, as in Redis.
    let from = if members.is_inline() { Ok(0) } else { u32::try_from(cursor) };
    let Ok(from) = from else { return Ok(scan_reply(0, Vec::new())) };
    let mut step = Step::new(&options);
    let mut next = 0;
    let mut found = Vec::new();
    members.each(ctx, from, &mut |position, name, value| {
        if step.ends_at(position.into()) {
            next = position.into();
            return ControlFlow::Break(());
        }
        if options.matches(&name) {
            step.found(name.len() + value.len());
            found.extend(show(name, value).into_iter().take(if options.names_only { 1 } else { usize::MAX }));
        }
        ControlFlow::Continue(())
    })?;
    Ok(scan_reply(next, found))
}
