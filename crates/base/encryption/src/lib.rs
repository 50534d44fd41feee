//! Encryption at rest: data keys, the ciphers derived from them, and the master keys that wrap them.
//!
//! ```text
//!   master key ── wraps ──▶ data key ── HKDF(salt, purpose) ──▶ cipher ── counter as nonce ──▶ sealed bytes
//! ```
//!
//! Whoever starts to write draws a fresh salt and counts nonces from there. No nonce repeats under one cipher, even if a file is
//! recycled, cut or copied.

mod cipher;
mod file;
mod key_ring;
mod keys;
mod label;

pub use cipher::{Cipher, DataKey, KeyId, SECRET_BYTES, Salt, TAG_BYTES, Unauthentic};
pub use file::SealedFile;
pub use key_ring::{KeyRing, StoredRing};
pub use keys::{KeyError, Keys, MasterKey, MemKeys, NoKeys, ThrowawayKey};
pub use label::{VERSION_MARK, key_label};
