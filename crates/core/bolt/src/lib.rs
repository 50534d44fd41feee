//! The database file in which etcd keeps its data, and which `etcdctl snapshot save` brings home: written from sorted pairs, read back.
//!
//! ```text
//!   page 0, 1   meta: where the tree of buckets begins; the valid one with the higher transaction counts
//!   page 2      free pages: none, in a file that was written at once
//!   page 3 …    leaves and branches of B+trees, in the order in which they became full
//!
//!   tree of buckets ─ "key" ────▶ tree: revision ─▶ key, value, versions, lease
//!                   ├ "lease" ──▶ tree: lease ─▶ its time
//!                   └ "meta" …
//! ```
//!
//! [`Writer`] builds the trees from below: it holds one page of each level, however much it is given. [`Sorter`] brings pairs into order with
//! bounded memory. [`Reader`] believes nothing that a file says. [`schema`] is what etcd puts into the buckets.
//!
//! Invariants: pure data over `Read`, `Write` and `Seek`: no paths, no clock; nothing proportional to a file is held in memory.
//!
//! Not here: where pairs come from, and changing a file in place.

mod page;
mod read;
pub mod schema;
mod sort;
mod write;

pub use read::{Damage, Error, Reader};
pub use sort::{Sorted, Sorter};
pub use write::{Bucket, Writer};

/// Bytes of a page in the files that are written here, as etcd has them on most machines.
pub const PAGE_BYTES: usize = 4096;

#[cfg(test)]
mod tests;
