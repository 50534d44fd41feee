//! The commands that the gateway answers itself.

mod acl;
mod client;
mod cluster;
mod config;
mod connection;
mod latency;
mod memory;
mod pause;
mod pubsub;
mod saving;
mod server;
mod slowlog;
mod sync;
mod tracking;
mod wait;

pub(super) use acl::required_password;
pub(super) use client::answer_client_query;
pub(super) use connection::{REDIS_VERSION, login_words};
pub(super) use pause::{RECHECK_INTERVAL, pause};
pub use sync::ExportRequest;
pub(super) use sync::SyncHandshake;
pub(super) use tracking::{Tracking, redirect_target};
pub(super) use wait::{ReplicaWait, progress};

use super::action::Action;
use super::connection::ConnectionState;
use super::context::Context;
use ::cluster::Layout;
use command::{Command, Reply, integer, introspect};

impl ConnectionState {
    /// Runs a command that the gateway serves.
    pub(super) fn local(&mut self, command: &Command, cx: Context<'_>) -> Action {
        if let Some(reply) = introspect::reply(command) {
            return Action::Reply(reply);
        }
        if let Some(password) = required_password(command) {
            return self.require_password(password, cx);
        }
        let name = command.spec.name;
        match name.split('|').next().unwrap_or(name) {
            "acl" => Action::Reply(self.acl(command, cx)),
            "client" => Action::Reply(self.client(command, cx)),
            "cluster" | "asking" | "readonly" | "readwrite" if self.layout != Layout::Sharded => {
                Action::Reply(Reply::error("ERR This instance has cluster support disabled"))
            }
            "cluster" => self.cluster(command, cx),
            "asking" | "readonly" | "readwrite" => Action::Reply(self.cluster_mode(name)),
            "auth" | "hello" | "ping" | "echo" | "select" | "quit" => Action::Reply(self.connection(command, cx)),
            "config" if name == "config|get" => self.config_get(command, cx),
            "config" if name == "config|set" => self.config_set(command, cx),
            "polder" => Action::Reply(self.polder(command, cx)),
            "replconf" => Action::Reply(self.replconf(command)),
            "sync" | "psync" => self.sync(command, cx),
            "reset" => self.reset(command, cx),
            "sentinel" => Action::Reply(self.sentinel(command, cx)),
            "latency" => Action::Reply(self.latency(command, cx)),
            "memory" => Action::Reply(memory::memory(command, cx)),
            "pubsub" => Action::Reply(self.pubsub(command, cx)),
            "save" | "bgsave" | "bgrewriteaof" | "lastsave" => Action::Reply(saving::saving(command, cx)),
            "slowlog" => Action::Reply(slowlog::slowlog(command, &self.namespace_state.slow_log)),
            // A shard evaluates nothing else until a script ends or hits its limits, so there is never one to kill.
            _ if name == "script|kill" || name == "function|kill" => {
                Action::Reply(Reply::error("NOTBUSY No scripts in execution right now."))
            }
            _ => Action::Reply(self.server(command, cx)),
        }
    }

    fn cluster_mode(&mut self, name: &str) -> Reply {
        match name {
            "readonly" => self.profile.readonly = true,
            "readwrite" => self.profile.readonly = false,
            // Slots move atomically, so clients never get an ASK redirect.
            _ => {}
        }
        self.profile_changed = true;
        Reply::OK
    }
}

/// An error reply that may quote client input. Line breaks are replaced, since they would break the protocol.
pub(crate) fn error(line: String) -> Reply {
    Reply::Error(line.replace(['\r', '\n'], " ").into())
}

/// The error for a subcommand with the wrong number of arguments.
pub(crate) fn wrong_arguments(command: &Command) -> Reply {
    let container = command.spec.name.split('|').next().unwrap_or_default();
    let own = command.args.get(1).map_or_else(String::new, |own| word(own));
    error(format!(
        "ERR unknown subcommand or wrong number of arguments for '{own}'. Try {} HELP.",
        container.to_uppercase()
    ))
}

/// The error for a subcommand that Redis has and Polder lacks.
fn unsupported(command: &Command) -> Reply {
    error(format!("ERR Polder does not serve '{}' yet", command.spec.display_name()))
}

/// An integer reply, which saturates at `i64::MAX`.
pub(crate) fn number(n: u64) -> Reply {
    Reply::Integer(i64::try_from(n).unwrap_or(i64::MAX))
}

pub(crate) fn text(s: impl Into<String>) -> Reply {
    Reply::Bulk(s.into().into())
}

/// An argument as escaped text, for matching keywords or quoting in an error.
fn word(w: &[u8]) -> String {
    stdx::escape(w).to_string()
}

const NOT_AN_INTEGER: Reply = Reply::error("ERR value is not an integer or out of range");
const SYNTAX_ERROR: Reply = Reply::error("ERR syntax error");
