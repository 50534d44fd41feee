//! The commands that the gateway answers itself, each a function of what it reads. `connection::local` dispatches them.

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

pub(super) use acl::{acl, password_change, required_password, user_change};
pub(super) use client::{answer_client_query, kill_for, list_for, own_line, set_flag, set_info, unblock};
pub(super) use cluster::{cluster, keys_of_slot, set_cluster_mode};
pub(super) use config::{config_get, config_set};
pub(super) use connection::{Hello, auth_words, login_words, ping, select, set_name};
pub(super) use latency::latency;
pub(super) use memory::memory;
pub(super) use pause::{RECHECK_INTERVAL, is_paused_by, pause};
pub(super) use pubsub::{publish, pubsub};
pub(super) use saving::saving;
pub(super) use server::server;
pub(super) use slowlog::slowlog;
pub(super) use sync::SyncHandshake;
pub use sync::{ExportRequest, ReplicaRequest};
pub(super) use tracking::{ClientTracking, redirect_target};
pub(super) use wait::{ReplicaWait, check_min_replicas, progress, replica_wait, wait};

use command::{Command, Reply, integer};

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
pub(crate) fn unsupported(command: &Command) -> Reply {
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

pub(crate) const NOT_AN_INTEGER: Reply = Reply::error("ERR value is not an integer or out of range");
pub(crate) const SYNTAX_ERROR: Reply = Reply::error("ERR syntax error");
