//! An authoritative DNS server for the registry, without sockets: a packet and a view in, a packet out.
//!
//! ```text
//!   packet ─▶ request ─▶ lookup ─▶ answer ─▶ response ─▶ packet
//!                                    ▲ weighted shuffle (pool)
//!   registry::View ─▶ records ─▶ cache
//! ```
//!
//! Invariants: no packet causes a panic. A response has whole records and fits the size that the client accepts. A name is denied
//! only by a loaded view. A service is read from the view once after each change, and not for each question.
//!
//! Not here: recursion for clients, zone transfers and DNSSEC; sockets and metrics (`port_dns`).

mod answer;
mod cache;
mod lookup;
mod name;
mod pool;
mod records;
mod recursion;
mod request;
mod response;
mod tree;
mod zone;

pub use cache::Cache;
pub use recursion::{Addresses, Recursion, Target};
pub use request::REQUEST_BYTES_MAX;
pub use response::{Transport, UDP_BYTES_MAX};
pub use zone::{Catalog, Missing, Query, Verdict, Zone};

#[cfg(test)]
mod tests;
