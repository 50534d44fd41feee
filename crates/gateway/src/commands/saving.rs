//! SAVE and its relatives, for tools that ask for a backup to be on disk and wait until it is. Every write that was acknowledged is
//! on the disks of a majority, so there is nothing left to do, and the last save was just now.

use super::SYNTAX_ERROR;
use crate::context::Context;
use command::{Command, Reply};

pub(super) fn saving(command: &Command, cx: Context<'_>) -> Reply {
    match (command.spec.name, &command.args[1..]) {
        ("lastsave", _) => Reply::Integer((cx.wall.0 / 1000).cast_signed()),
        ("save", _) => Reply::OK,
        ("bgrewriteaof", _) => Reply::Simple("Background append only file rewriting started".into()),
        (_, []) => Reply::Simple("Background saving started".into()),
        (_, [option]) if option.eq_ignore_ascii_case(b"schedule") => Reply::Simple("Background saving started".into()),
        _ => SYNTAX_ERROR,
    }
}
