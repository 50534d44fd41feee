//! Verifies the JWTs of an OpenID Connect provider.
//!
//! ```text
//!   discovery document ─ keys_url ─▶ key set ─ KeySet::parse ─┐
//!                                            JWT ─▶ Policy::verify ─▶ name, roles, expiry
//! ```
//!
//! Invariants: no I/O and no clock; the server fetches the documents. Only the provider's public keys verify a token. The
//! headers `jku`, `jwk`, `x5u` and `x5c` are ignored, and `none` and HMAC are refused.

mod claims;
mod crypto;
mod keys;
#[cfg(test)]
mod tests;
mod verify;

pub use keys::{Endpoints, InvalidDocument, KeySet, discovery_url, endpoints, is_trusted_url, keys_url};
pub use verify::{Policy, Refusal, Verified, claimed_issuer};
