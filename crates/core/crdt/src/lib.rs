//! The conflict-free replicated data type of available namespaces. A [`Cell`] holds what the sites have written to one string, field
//! or member, with at most one entry of each kind for each site.
//!
//! Invariants:
//! - Merging is commutative, associative and idempotent.
//! - A site removes only entries that it holds. So an addition beats a concurrent removal, and increments count exactly once.
//!
//! Not here: where cells are stored, how they travel, and when tombstones go (`state::sites`).

mod amount;
mod cell;
mod counter;
mod register;
#[cfg(test)]
mod tests;

pub use amount::{Amount, NUMBER_BYTES_MAX};
pub use cell::Cell;

/// The ID of a site.
pub type SiteId = u32;

/// Identifies a write. A site's sequence numbers rise, and start above 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Dot {
    /// The site that wrote.
    pub site: SiteId,
    /// Its sequence number there.
    pub number: u64,
}
