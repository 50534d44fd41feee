//! A client of a coordination namespace, for the features that are built on one: the service registry, sessions and idempotency keys.
//!
//! ```text
//!   registry, sessions ─▶ Keyspace ─▶ Transport ─┬─ server: the gateway's etcd path
//!                                                └─ sim: a simulated client
//! ```
//!
//! A layer keeps its state in ordinary keys and changes it with transactions. It needs no log format of its own, and is replicated,
//! encrypted and backed up like any other data.
//!
//! Invariant: a layer's code is `async` but names no runtime. Requests, time and randomness all go through its [`Transport`], so the
//! simulator runs the same code as the server.

mod error;
pub mod idempotency;
mod import;
mod keyspace;
mod permissions;
pub mod session_keys;
mod txn;

pub use command::Coordinate;
pub use error::Error;
pub use etcd::mvccpb::KeyValue;
pub use import::Importer;
pub use keyspace::{BoxFuture, Consistency, Keyspace, Page, Transport};
pub use permissions::Permissions;
pub use txn::{Committed, Span, Txn};
