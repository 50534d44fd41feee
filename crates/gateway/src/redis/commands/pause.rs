//! `CLIENT PAUSE` and `CLIENT UNPAUSE`, and which commands a pause delays.

use super::{integer, wrong_arguments};
use crate::context::Context;
use crate::redis::multi::Queue;
use crate::redis::pause::{PauseState, Pauses};
use cluster::NamespaceId;
use command::{Command, Flag, Group, Reply, ServedBy, Trait};
use std::time::Duration;

/// How often a paused command is checked again, even if the pause has not changed.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// CLIENT PAUSE, CLIENT UNPAUSE.
pub(crate) fn pause(command: &Command, pauses: &Pauses, cx: Context<'_>) -> Reply {
    if command.spec.name == "client|unpause" {
        pauses.end(cx.wall);
        cx.gateway.clients.resume();
        return Reply::OK;
    }
    let everything = match &command.args[3..] {
        [] => true,
        [mode] if mode.eq_ignore_ascii_case(b"all") => true,
        [mode] if mode.eq_ignore_ascii_case(b"write") => false,
        [_] => return Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL"),
        _ => return wrong_arguments(command),
    };
    match integer(&command.args[2]).map(u64::try_from) {
        None => Reply::error("ERR timeout is not an integer or out of range"),
        Some(Err(_)) => Reply::error("ERR timeout is negative"),
        Some(Ok(ms)) => {
            pauses.begin(everything, Duration::from_millis(ms), cx.now, cx.wall);
            Reply::OK
        }
    }
}

/// Whether `pause` delays a command. Logins and `CLIENT` are exempt, so that a client can end the pause.
pub(crate) fn is_paused_by(
    pause: PauseState,
    command: &Command,
    queue: Option<&Queue>,
    namespace: NamespaceId,
    cx: Context<'_>,
) -> bool {
    let spec = command.spec;
    if pause.everything {
        return !spec.flags.has(Flag::NoAuth) && !spec.has(Trait::IgnoresPause);
    }
    match queue {
        Some(queue) if spec.has(Trait::RunsQueue) => {
            queue.commands.iter().any(|command| changes(command, namespace, cx))
        }
        _ => changes(command, namespace, cx),
    }
}

/// Whether a command may write or publish. A script is assumed to, unless the local replica shows that it declares
/// no writes.
fn changes(command: &Command, namespace: NamespaceId, cx: Context<'_>) -> bool {
    let spec = command.spec;
    if spec.is_write() || !spec.flags.has(Flag::MayReplicate) {
        return spec.is_write();
    }
    if spec.served_by == ServedBy::System {
        return false;
    }
    let local = cx.table.shards_of(namespace).find_map(|shard| shard.local.as_ref());
    let says_no = |local: &node::Local| {
        state::declares_no_writes(command, &local.replica.read(), &local.directory).unwrap_or(false)
    };
    spec.group != Group::Scripting || !local.is_some_and(says_no)
}
