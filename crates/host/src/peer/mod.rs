//! The peer protocol. Every node dials every other one, and sends only on the connection that it made.
//!
//! Both ends start with a handshake. A node of another cluster, without a common protocol version, or that sends garbage is
//! disconnected, with a rate-limited line in the log.

mod admit;
mod dial;
mod inbound;
mod route;
mod witness;

pub use dial::keep_links;
pub use inbound::listen;
pub use route::loop_back;
pub use witness::Witness;
