//! Consul's HTTP API, as a codec on the service registry.
//!
//! ```text
//!   method, path ─▶ Route ─┬─▶ Change ─▶ apply ────────────▶ Registry ─┐
//!   query ────────▶ Query  ├─▶ Selection ─▶ render ────────▶ View ─────┼─▶ Response
//!   body ─────────▶ Fields ├─▶ KvRead ─▶ read ─────────────▶ Registry ─┤
//!                          └─▶ Cluster ─▶ render ──────────────────────┘
//! ```
//!
//! Invariants: a result holds only what its caller may read. A [`Selection`] reads nothing outside its topic, so equal requests at
//! one index have one body. Statuses, and the error texts that clients match, are Consul's.
//!
//! Not here: sockets, credentials, waiting, the audit log and metrics (`port_consul`).

mod change;
mod cluster;
mod definitions;
mod duration;
mod error;
mod fields;
mod filter;
mod import;
mod kv;
mod offline;
mod query;
mod records;
mod resource;
mod response;
mod route;
mod selection;

pub use change::{Change, WriteRequest};
pub use cluster::{Cluster, Server};
pub use error::{Cause, Error};
pub use kv::{KvRead, is_stored};
pub use offline::{validate_check, validate_service};
pub use query::{Blocking, Query};
pub use resource::Resource;
pub use response::{CONTENT_HASH, Response};
pub use route::{Endpoint, Route, canonical_path};
pub use selection::{Reader, Selection};
