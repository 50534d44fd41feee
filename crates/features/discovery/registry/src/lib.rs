//! The service registry: a catalog of instances with health checks, a KV store, and lock sessions, in Consul's data model.
//!
//! ```text
//!   changes ──▶ catalog, kv, locks ──▶ transactions ──▶ a coordination namespace
//!                     ▲                                          │ events
//!   keeper ───────────┴──────────── View ◀──── Mirror ◀──────────┘
//!   (checks, expiry)                 └──▶ queries, blocking queries, DNS
//! ```
//!
//! Every member node keeps the catalog in a [`View`]. A change is planned on that view and committed under conditions that fail if the
//! view was behind. An index is a revision of the namespace, so all nodes share one numbering.
//!
//! Invariants: a result never changes without its index rising. A check's status gets worse only when two members agree, unless
//! there is only one. Not here: HTTP and DNS (`consul`, `dns`), and sockets for probes (`feature-discovery`).

mod catalog;
mod error;
mod indexes;
mod keeper;
pub mod keys;
pub mod kv;
mod locks;
mod membership;
mod mirror;
mod model;
mod query;
mod resolve;
mod validate;
mod view;
mod waiters;

pub use catalog::{CatalogEntry, Registration};
pub use error::Error;
pub use keeper::{Outcome, Prober};
pub use keys::{CheckKey, InstanceKey};
pub use layer::{Consistency, Permissions};
pub use locks::{SESSION_TTL_MAX, SESSION_TTL_MIN};
pub use membership::{Member, OWN_SERVICE, OWN_SERVICE_CONSUL};
pub use model::{Check, Endpoint, Header, Health, LockSession, NamedPort, Node, Probe, ProbeKind, Service, Status};
pub use query::Indexed;
pub use resolve::Origin;
pub use validate::OUTPUT_BYTES_MAX;
pub use view::{CheckEntry, Instance, InstanceRef, NodeEntry, SessionEntry, Stored, Topic, View};

use layer::Keyspace;
use mirror::Mirror;
use parking_lot::RwLockReadGuard;

/// Attempts of one optimistic change before it fails as contended.
const ATTEMPTS_MAX: usize = 32;

/// One node's access to the registry of one namespace.
///
/// [`Registry::follow`] must run for anything to be served. A node that also runs [`Registry::stay_member`] must run
/// [`Registry::keep`].
pub struct Registry {
    keyspace: Keyspace,
    mirror: Mirror,
    catalog_bytes_max: usize,
}

impl Registry {
    /// A registry whose catalog may take `catalog_bytes_max` of memory. Beyond that, additions are refused.
    #[must_use]
    pub fn new(keyspace: Keyspace, catalog_bytes_max: usize) -> Registry {
        Registry { keyspace, mirror: Mirror::default(), catalog_bytes_max }
    }

    /// The catalog as this node has it. It is empty until [`View::is_loaded`]. Holding it delays every change, and a thread must
    /// not take it twice.
    pub fn view(&self) -> RwLockReadGuard<'_, View> {
        self.mirror.view.read()
    }
}
