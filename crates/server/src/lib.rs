//! The only crate with I/O: it turns the world into inputs of the machines in `node` and carries out their effects.
//!
//! ```text
//!   client ─▶ resp::Connection ───▶ gateway::ConnectionState ─ local read ─▶ reply
//!                    │  ▲ mailbox            │ tasks
//!                    ▼  │                    ▼
//!   peers ◀──▶ peer:: links ◀──▶ worker:: threads: state, consensus, log          flush ─▶ engine
//! ```
//!
//! Connections, links and HTTP are tasks of an async runtime; a worker's three threads never wait for the network, and
//! no task ever waits for a disk.
//!
//! Invariants: time, randomness and sockets enter a node here, and files through `storage`; every queue is bounded, and what
//! happens at its bound is written beside it.
//!
//! Not here: what a command means, who leads, what is durable (`node` and below).

mod admin;
mod admission;
mod backlog;
mod bootstrap;
mod clock;
pub mod config;
mod consul;
mod control;
mod cpu_time;
mod datadir;
mod dns;
mod error;
mod etcd;
mod features;
mod host;
mod http_clients;
mod inbox;
mod keys;
mod layers;
mod link;
mod logging;
mod login;
mod login_limits;
mod mailbox;
mod net;
mod peer;
mod probe;
mod redundancy;
mod resp;
mod server;
mod spelling;
mod tasks;
mod trace;
mod worker;

pub use admission::exemptions;
/// What `GET /cluster/map` answers, and what is decided from it, for programs that steer a cluster from outside.
pub use cluster::{
    AdminCommand, BackupKey, BackupSpec, ClusterMap, ClusterVersion, Consistency, Role, SLOT_COUNT,
    placement::MERGE_BYTES_MAX, recovery, scaling, upgrade,
};
pub use cluster::{Feature, PausedSchedule};
pub use datadir::{KEY_RING, allows_encryption, create_private_dir, make_private};
pub use error::StartError;
pub use net::{ConnectError, HANDSHAKES_MAX, connect_blocking};
pub use node::CoordinationLimits as EtcdLimits;
pub use server::{Server, run};

/// Polder's version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Set in a build without `--release`, whose speed says nothing about Polder's.
pub const QUICK_BUILD_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some("This is the quick build, which runs several times slower. To measure or deploy, build with --release.")
} else {
    None
};
