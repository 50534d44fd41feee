//! Crypto-shredding of backups: each data subject's records are sealed with a key of that subject, which an erasure destroys.
//!
//! ```text
//!   replica ─▶ SubjectSealer ── parcels, and records without names ──▶ backup
//!                    ▲                                                   │
//!   shred ──▶     KeyStore ──────────────────────────────────────────▶ replay ─▶ temporary store ─▶ consistent shards
//! ```
//!
//! Invariants: no clock, randomness or I/O of its own. A subject's key is in no backup and on no node's disk, and cannot be derived
//! from what the key store holds after it was shredded. A restored collection or session is whole.
//!
//! Not here: jobs and objects (`backup`), and when a subject is shredded (`erasure`). docs/internals/backups.md has the formats.

mod follow;
mod key_store;
mod names;
mod owners;
mod parcel;
mod rebuild;
mod redact;
mod replay;
mod seal;
mod subjects;
#[cfg(test)]
mod tests;
mod tree;
mod unseal;

pub use follow::{IncompleteCollections, LogOpener};
pub use key_store::{KeyStore, MARKER as KEY_STORE_MARKER, Random, SubjectKeys};
pub use replay::{Apply, Erasures, FindErased, FindErasedIn, LeftOut, replay};
pub use seal::SubjectSealer;
pub use subjects::shred;
pub use tree::Secret;
