//! Consumer groups. Pending entries are indexed by ID, and by consumer and ID, so the cost of delivery, acknowledgement
//! and a consumer's history does not depend on their number.
//!
//! Invariants, after `Editor::commit`:
//! - Each pending entry belongs to one existing consumer, and has one Pending and one Owned record. The stream entry
//!   itself may have been deleted.
//! - `Group::pending` equals the number of Pending records and the sum of `Consumer::pending`.
//! - `Group::consumers` equals the number of Consumer records.
//! - `Group::first_pending` is the lowest pending ID, where scans start, or `0-0` if nothing is pending.

mod ack;
mod claim;
mod dead_letters;
mod editor;
mod export;
mod info;
mod manage;
mod policy;
mod read;
mod record;
mod references;
mod view;

use super::stream::Stream;
use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::reply::{Outcome, fail_with, shown};
use bytes::Bytes;
use command::Command;

pub(super) use editor::{Editor, check_effects};
pub(super) use info::full;
pub(super) use record::{Group, Pending};
pub(super) use references::{References, acknowledge_up_to, is_referenced};

pub(crate) const ROWS: &[Row] = &[
    writes("xgroup|create", manage::create),
    writes("xgroup|setid", manage::setid),
    writes("xgroup|destroy", manage::destroy),
    writes("xgroup|createconsumer", manage::create_consumer),
    writes("xgroup|delconsumer", manage::delete_consumer),
    writes("xgroup|setpolicy", policy::set),
    reads("xgroup|getpolicy", policy::get),
    writes("xreadgroup", read::xreadgroup),
    writes("xack", ack::xack),
    writes("xackdel", references::xackdel),
    writes("xdelex", references::xdelex),
    reads("xpending", ack::xpending),
    writes("xclaim", claim::xclaim),
    writes("xautoclaim", claim::xautoclaim),
    reads("xinfo|groups", info::groups),
    reads("xinfo|consumers", info::consumers),
];

/// The error for arguments that match no form of a subcommand.
pub(super) fn wrong_subcommand<T>(cmd: &Command) -> Outcome<T> {
    let (what, container) = (shown(&cmd.args[1]), cmd.spec.name.split('|').next().unwrap_or_default().to_uppercase());
    fail_with(format!("ERR unknown subcommand or wrong number of arguments for '{what}'. Try {container} HELP."))
}

/// The error for a missing stream or group, followed by `context`.
fn no_group<T>(key: &[u8], group: &[u8], context: &str) -> Outcome<T> {
    fail_with(format!("NOGROUP No such key '{}' or consumer group '{}'{context}", shown(key), shown(group)))
}

/// The error of XGROUP and XINFO for a missing group.
fn missing<T>(key: &[u8], group: &[u8]) -> Outcome<T> {
    fail_with(format!("NOGROUP No such consumer group '{}' for key name '{}'", shown(group), shown(key)))
}

/// The stream and the group that a command names, or the NOGROUP error.
fn existing(stream: Option<Stream>, ctx: &Ctx<'_>, cmd: &Command) -> Outcome<(Stream, Group)> {
    let (key, name) = (&cmd.args[1], &cmd.args[2]);
    if let Some(stream) = stream
        && let Some(group) = stream.group(ctx, name)?
    {
        return Ok((stream, group));
    }
    no_group(key, name, "")
}

/// An editor of an existing group, or the NOGROUP error.
fn editor<'s>(stream: &'s Stream, ctx: &Ctx<'_>, key: &[u8], name: &Bytes, context: &str) -> Outcome<Editor<'s>> {
    match Editor::open(stream, ctx, name)? {
        Some(editor) => Ok(editor),
        None => no_group(key, name, context),
    }
}
