//! The host: a running node without its ports and features. It turns the world into inputs of the machines in `node`, and carries out
//! their effects.
//!
//! ```text
//!   port ─▶ admission ─▶ Node::call ─┬─▶ worker: state, consensus and log threads ─▶ flush ─▶ engine
//!                                    └─▶ peer links ◀──▶ other nodes
//! ```
//!
//! | to | use |
//! |---|---|
//! | admit a client's request | [`admission`] |
//! | send a request to a shard | [`Node::call`], [`Node::ask_leader`] |
//! | keep state in a coordination namespace | [`layers`] |
//! | start a task or a thread | [`tasks`] |
//! | run a job on one node of the cluster | [`Membership::while_leader`] |
//! | ask or tell other nodes | [`Call`], [`Notice`], [`Calls`] |
//! | record an admin's or a client's action | [`AuditLog`] |
//! | learn of a shutdown, or stop the node | [`Lifecycle`] |
//! | add a route, a metric or a doctor check | [`admin::Routes`] |
//!
//! Invariants: it names no port and no feature; they register with it. A worker's threads never wait for the network, and no async task
//! waits for a disk. Every queue is bounded, and says what happens at its bound.
//!
//! Not here: what a command means, which replica leads, and what is durable (`node` and below).

pub mod admin;
pub mod admission;
pub mod backlog;
pub mod bootstrap;
pub mod clock;
pub mod control;
pub mod cpu_time;
pub mod datadir;
pub mod error;
pub mod http_clients;
pub mod inbox;
pub mod keys;
pub mod layers;
mod link;
pub mod logging;
pub mod login;
pub mod login_limits;
pub mod mailbox;
pub mod net;
pub mod peer;
mod process;
pub mod redundancy;
pub mod tasks;
pub mod trace;
pub mod worker;

pub use net::probe;
pub(crate) use process::STALL_LIMIT;
pub use process::{
    AdminOutcome, AuditLog, Call, Calls, DiskUse, End, Evidence, Gathered, HEADROOM_MIN_BYTES, Json, Lifecycle,
    LinkHistory, LogSampler, Membership, Memory, Node, NodeState, Notice, PendingEvent, ReplicationLag, Step,
    TrialVerdict, WorkerInbox, admin_outcome, cache_bytes, first_request, large_write_bytes, system_event, users_in,
};

/// Polder's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Set in a build without `--release`, whose speed says nothing about Polder's.
pub const QUICK_BUILD_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some("This is the quick build, which runs several times slower. To measure or deploy, build with --release.")
} else {
    None
};
