//! `ROLE`, `TIME`, `DEBUG` and other small commands about the server.

use super::{SYNTAX_ERROR, error, text, unsupported, wait};
use crate::context::Context;
use crate::redis::info;
use crate::redis::info::Report;
use crate::redis::namespaces::NamespaceView;
use command::{Command, Reply};

pub(crate) fn server(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Reply {
    let args = &command.args;
    match command.spec.name {
        // Rewriting the operator's file would cause surprises at the next start.
        "config|rewrite" if cx.gateway.process.config_file.is_empty() => {
            Reply::error("ERR The server is running without a config file")
        }
        "config|rewrite" => Reply::error("ERR Polder does not write its configuration file; edit it and restart"),
        "role" => info::role(namespace, &[(cx.gateway.node, Report::collect(namespace.id, false, cx))], cx),
        // Clients look for "Redis ver.", with which Redis begins the last line.
        "lolwut" => {
            let process = &cx.gateway.process;
            text(format!("Polder {}, as Redis ver. {}\n", process.version, process.redis_version))
        }
        "replicaof" | "slaveof" => replica_of(&args[1], &args[2]),
        "time" => {
            let ms = cx.wall.0;
            Reply::Array(vec![text((ms / 1000).to_string()), text((ms % 1000 * 1000).to_string())])
        }
        "module|list" => Reply::Array(Vec::new()),
        "wait" | "waitaof" => wait(namespace, command, cx),
        "debug" => debug(command),
        _ => unsupported(command),
    }
}

/// Every node accepts writes already, so only `NO ONE` succeeds.
fn replica_of(host: &[u8], port: &[u8]) -> Reply {
    if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
        return Reply::OK;
    }
    Reply::error("ERR Polder replicates by itself: a node follows no other server")
}

/// Accepts and ignores the `DEBUG` subcommands that test suites call between steps.
fn debug(command: &Command) -> Reply {
    let sub = &command.args[1];
    let known: &[&[u8]] =
        &[b"jmap", b"reload", b"loadaof", b"set-active-expire", b"set-disable-deny-scripts", b"replicate"];
    if sub.eq_ignore_ascii_case(b"sleep") {
        return if command.args.len() == 3 {
            error("ERR Polder does not serve 'DEBUG SLEEP': it would stop every client of the node".into())
        } else {
            SYNTAX_ERROR
        };
    }
    // Client libraries use `DEBUG ERROR` to test errors that they cannot otherwise provoke.
    if let [line] = &command.args[2..]
        && sub.eq_ignore_ascii_case(b"error")
    {
        return error(String::from_utf8_lossy(line).into_owned());
    }
    if known.iter().any(|k| sub.eq_ignore_ascii_case(k)) {
        return Reply::OK;
    }
    error(format!("ERR Polder does not serve 'DEBUG {}'", String::from_utf8_lossy(sub).to_uppercase()))
}
