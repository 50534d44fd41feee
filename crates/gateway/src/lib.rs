//! The gateway: every request of every port passes here before it is read locally or sent to a shard.
//!
//! ```text
//!   Redis command ─▶ Session::command ─┐ authenticate, choose the namespace,     ┌─ answered here
//!   etcd request ──▶ etcd::route ──────┼─ authorise, choose the consistency ─────┼─ node::read, from the local replica
//!   admin command ─▶ Gateway::control ─┘ level                                   └─ a Request for a worker or the dispatcher
//! ```
//!
//! Replies leave a Redis connection in the order of its commands, which [`Pipeline`] keeps. A read is served locally only while the
//! connection has nothing under way to its shard, so that it sees the connection's pipelined writes.
//!
//! Invariants: no clock, thread or I/O. A connection sees nothing of another namespace. A connection to a namespace of one shard is never
//! redirected.
//!
//! Not here: sockets and codecs (`server`, `protocol`), evaluating commands (`state`), replication (`node`).

mod action;
mod admin;
mod auth;
mod clients;
mod cluster_view;
mod commands;
pub mod consistency;
mod context;
pub mod etcd;
mod info;
mod namespaces;
mod observe;
mod pause;
mod pipeline;
pub mod pubsub;
mod queue;
mod route;
mod session;
mod settings;
#[cfg(test)]
mod tests;
pub mod tracking;
mod turns;

pub use action::{Action, Finish, Outcome, Turn};

pub use clients::{Client, ClientKind, Clients, Closer, Filter, Profile};
pub use context::{Context, Facts, Gateway, Usage};
pub use observe::{Call, LatencyEvents, Monitors, Stats, Tally};
pub use pause::Held;
pub use pipeline::{Answer, Blocked, Delivered, Pipeline, Way};

pub use session::{Port, Session};
pub use settings::{Changed, Settings};
pub use turns::Told;
