//! Certificates and TLS configurations.
//!
//! ```text
//!   PEM files ─ pem ─▶ KeyPair, Authorities, Revocations ─┬─▶ Credentials: a node's configurations, and its checks of others
//!                                                         └─▶ ClientOptions: the configuration of a tool
//! ```
//!
//! Invariants: ring is the only crypto provider; no setting turns verification off; an error names its file and never repeats a key.
//!
//! Not here: sockets, and when files are read again (`host::net`).

mod authorities;
mod certificate;
mod client;
mod credentials;
mod error;
pub mod issue;
mod key_pair;
pub mod pem;
mod revocation;
mod selection;
mod servers;
#[cfg(test)]
mod tests;
mod verify;

pub use authorities::Authorities;
pub use certificate::Certificate;
pub use client::{ClientOptions, server_name};
pub use credentials::{Clock, Contents, Credentials, Files, Service, Validity};
pub use error::{Error, Problem, describe, describe_io};
pub use key_pair::KeyPair;
pub use verify::NODE_NAME;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::cipher_suite;
use std::sync::{Arc, LazyLock};

/// The crypto provider of every configuration. AES-128 comes first, as it is the fastest on processors with AES instructions.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds with nothing but a C compiler")]
        let mut provider = rustls::crypto::ring::default_provider();
        provider.cipher_suites.sort_by_key(|suite| *suite != cipher_suite::TLS13_AES_128_GCM_SHA256);
        Arc::new(provider)
    });
    PROVIDER.clone()
}
