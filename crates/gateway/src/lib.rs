//! The gateway: every request of every port passes here before it is read locally or sent to a shard.
//!
//! ```text
//!   Redis command ─▶ ConnectionState::command ─┐ authenticate, choose    ┌─ answered here
//!   etcd request ──▶ etcd::route ──────────────┼─ the namespace and the ─┼─ node::read, from the local replica
//!   admin command ─▶ Gateway::control ─────────┘ level, authorise        └─ a Request for a worker or the dispatcher
//! ```
//!
//! [`Pipeline`] keeps a Redis connection's replies in the order of its commands. A read is served locally only while
//! the connection has no request in flight to its shard, so that it sees the connection's pipelined writes.
//!
//! Invariants: no clock, thread or I/O. A connection sees nothing of another namespace. A connection to a namespace of
//! one shard is never redirected.
//!
//! Not here: sockets and codecs (`port-*`, `protocol`), evaluating commands (`state`), replication (`node`).

mod action;
mod admin;
pub mod audit;
mod auth;
mod clients;
mod cluster_view;
mod commands;
mod connection;
pub mod consistency;
mod context;
mod deferred;
pub mod etcd;
mod gather;
mod grown;
mod info;
mod namespaces;
mod observe;
mod pause;
mod peers;
mod pipeline;
mod prefetch;
pub mod pubsub;
mod route;
mod scripts;
mod sentinel;
mod settings;
mod sites;
mod tenant;
#[cfg(test)]
mod tests;
pub mod tracking;
mod transaction;
mod versions;

pub use action::{Action, DeferredCommand, Finish, Outcome};
pub use auth::{LoginAttempt, Review, Verdict};
pub use clients::{Client, ClientKind, Clients, ConnectionHandle, Filter, Profile};
pub use commands::ExportRequest;
pub use context::{Context, Gateway, ProcessInfo, Usage};
pub use gather::Gather;
pub use observe::{Call, LatencyEvents, LocalStats, Monitors, Stats};
pub use observe::{ErrorKind, Protocol, RequestCounts, RequestLabels, RequestMetrics, RequestScope, UNKNOWN_COMMAND};
pub use observe::{HotRates, HotSpots, SampledKey};
pub use pause::PausedCommand;
pub use peers::{PeerLinks, PeerSender};
pub use pipeline::{Answer, Blocked, Delivered, Pipeline, RequestPath};

pub use connection::{ConnectionState, Port};
pub use deferred::DeferredEffects;
pub use settings::{Changed, Settings};
pub use tenant::{crosses_zones, zone_crossings};
