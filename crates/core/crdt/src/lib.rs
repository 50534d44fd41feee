//! The conflict-free replicated data type of available namespaces. A [`Cell`] holds what the sites have written to one string, field
//! or member, with at most one entry of each kind for each branch of a site.
//!
//! Invariants:
//! - Merging is commutative, associative and idempotent.
//! - A site removes only entries that it holds. So an addition beats a concurrent removal, and increments count exactly once.
//! - Joining a branch to the one that it continues does not change what a cell shows.
//!
//! Not here: where cells are stored, how they travel, and when tombstones go (`state::sites`).

mod amount;
mod cell;
mod counter;
mod deadline;
mod dot;
mod register;
#[cfg(test)]
mod tests;

pub use amount::{Amount, NUMBER_BYTES_MAX};
pub use cell::Cell;
pub use dot::{BranchId, Dot, SiteId};
