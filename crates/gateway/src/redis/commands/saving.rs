//! `SAVE` and related commands, for tools that request a save and wait for it. Every acknowledged write is already on a
//! majority of disks, so these do nothing, and the last save time is always the current time.

use super::SYNTAX_ERROR;
use crate::context::Context;
use command::{Command, Reply};

pub(crate) fn saving(command: &Command, cx: Context<'_>) -> Reply {
    match (command.spec.name, &command.args[1..]) {
        ("lastsave", _) => Reply::Integer((cx.wall.0 / 1000).cast_signed()),
        ("save", _) => Reply::OK,
        ("bgrewriteaof", _) => Reply::Simple("Background append only file rewriting started".into()),
        (_, []) => Reply::Simple("Background saving started".into()),
        (_, [option]) if option.eq_ignore_ascii_case(b"schedule") => Reply::Simple("Background saving started".into()),
        _ => SYNTAX_ERROR,
    }
}
