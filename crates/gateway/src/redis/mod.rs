//! The Redis side of the gateway: a connection's state and pipeline, and the commands that need no shard.
//!
//! ```text
//!   words ─▶ ConnectionState::command ─ admission ─┬─ commands ─────▶ a reply, at once or deferred
//!                                                  └─ route::Router ─▶ a local read, or a Request ─▶ Pipeline
//! ```
//!
//! The row of a command in the table of `command` says who serves it. A command of the gateway has a handler in
//! `commands`, and a line in `connection::local`.
//!
//! [`Pipeline`] keeps a connection's replies in the order of its commands. A read is served locally only while the
//! connection has no request in flight to its shard, so that it sees the connection's pipelined writes.
//!
//! Invariants: a connection sees nothing of another namespace. A connection to a namespace of one shard is never
//! redirected.

mod action;
pub(crate) mod audit;
mod auth;
pub(crate) mod clients;
mod cluster_view;
mod commands;
mod confirmation;
mod connection;
mod deferred;
mod external_replicas;
mod fan_out;
mod gather;
mod grown;
mod in_flight;
pub(crate) mod info;
mod message_order;
mod multi;
pub(crate) mod namespaces;
pub(crate) mod observe;
mod pause;
pub(crate) mod peers;
mod pipeline;
mod prefetch;
pub mod pubsub;
mod read_set;
mod reads;
mod reply_mode;
mod requester;
mod route;
mod scan;
mod scripts;
mod sentinel;
pub(crate) mod settings;
mod sites;
mod tenant;
#[cfg(test)]
mod tests;
pub mod tracking;
mod versions;

pub use action::{Action, DeferredCommand, Finish, Outcome};
pub use auth::{LoginAttempt, Review, Verdict};
pub use clients::{Client, ClientKind, Clients, ConnectionHandle, Filter, Profile};
pub use commands::{ExportRequest, ReplicaRequest};
pub use connection::ConnectionState;
pub use deferred::DeferredEffects;
pub use external_replicas::{ExternalReplica, ExternalReplicas};
pub use gather::Gather;
pub use message_order::Flush;
pub use namespaces::Port;
pub use observe::{Call, LatencyEvents, LocalStats, Monitors, Stats};
pub use pause::PausedCommand;
pub use peers::{PeerLinks, PeerSender};
pub use pipeline::{Blocked, Delivered, Pipeline};
pub use settings::{Changed, Settings};
