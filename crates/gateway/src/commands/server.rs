//! INFO, ROLE, TIME, WAIT, DEBUG.

use super::{NOT_AN_INTEGER, REDIS_VERSION, SYNTAX_ERROR, error, integer, text};
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::info;
use command::{Command, Reply};

impl ConnectionState {
    pub(super) fn server(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let args = &command.args;
        match command.spec.name {
            "config|resetstat" => {
                self.local_stats.flush(&cx.gateway.stats, false);
                cx.gateway.stats.reset();
                Reply::OK
            }
            // Rewriting the operator's file would cause surprises at the next start.
            "config|rewrite" if cx.gateway.process.config_file.is_empty() => {
                Reply::error("ERR The server is running without a config file")
            }
            "config|rewrite" => Reply::error("ERR Polder does not write its configuration file; edit it and restart"),
            // To clients every node is a master: replication happens below the protocol.
            "role" => Reply::Array(vec![text("master"), Reply::Integer(0), Reply::Array(Vec::new())]),
            "info" => {
                self.local_stats.flush(&cx.gateway.stats, cx.gateway.settings.tracks_latency());
                Reply::Verbatim(*b"txt", info::render(&args[1..], self, cx).into())
            }
            // Clients look for "Redis ver.", with which Redis begins the last line.
            "lolwut" => text(format!("Polder {}, as Redis ver. {REDIS_VERSION}\n", cx.gateway.process.version)),
            "replicaof" | "slaveof" => replica_of(&args[1], &args[2]),
            "time" => {
                let ms = cx.wall.0;
                Reply::Array(vec![text((ms / 1000).to_string()), text((ms % 1000 * 1000).to_string())])
            }
            "module|list" => Reply::Array(Vec::new()),
            "wait" => self.wait(command, cx),
            "debug" => debug(command),
            _ => error(format!("ERR Polder does not serve '{}' yet", command.spec.display_name())),
        }
    }

    /// `WAIT` never waits: every acknowledged write is already on a majority of its shard's replicas. The reply is the
    /// number of followers that this guarantees, whatever number was requested.
    fn wait(&self, command: &Command, cx: Context<'_>) -> Reply {
        let (Some(_), Some(timeout)) = (integer(&command.args[1]), integer(&command.args[2])) else {
            return NOT_AN_INTEGER;
        };
        if timeout < 0 {
            return Reply::error("ERR timeout is negative");
        }
        let fewest = cx
            .table
            .shards_of(self.namespace)
            .filter_map(|s| cx.table.map.shards.get(&s.id.0))
            .map(|r| r.replicas.len() / 2)
            .min();
        Reply::Integer(fewest.unwrap_or(0) as i64)
    }
}

/// To clients every node is a master, so only `NO ONE` succeeds.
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
