//! Consistency per request: which level a read has, and what a replica must have applied to serve it.
//!
//! | level | a replica serves it when | [`Freshness`] |
//! |---|---|---|
//! | linearizable | it leads, under a lease or behind a read barrier | `Latest` |
//! | session | it has applied the session's [`Position`] | `Index`, or `Ordered` where no index is known |
//! | bounded | its safe time is within the bound | `Age` |
//! | eventual | it is not quarantined | `Any` |
//!
//! Invariant: a read may be served at a stronger level than it asked for, and never at a weaker one.

mod position;
mod token;

pub use position::{FutureToken, LastRead, Position, Ticket};
pub use token::BadToken;

use cluster::{ClusterMap, Consistency, Feature, Freshness};
use command::Fault;

/// The level that a freshness requirement meets.
#[must_use]
pub fn level_of(freshness: Freshness) -> Consistency {
    match freshness {
        Freshness::Latest => Consistency::Linearizable,
        Freshness::Ordered | Freshness::Index(_) => Consistency::Session,
        Freshness::Age(ms) => Consistency::Bounded(ms),
        Freshness::Any => Consistency::Eventual,
    }
}

/// The cluster version is too low for a level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("consistency levels need cluster version {}; `polder cluster upgrade` says how to get there", Feature::ReadConsistency as u32)]
pub struct NotUpgraded;

/// Checks that every node understands a level.
///
/// # Errors
/// While the cluster may have nodes of an earlier release.
pub fn check_level(level: Consistency, map: &ClusterMap) -> Result<(), NotUpgraded> {
    if level == Consistency::Linearizable || map.cluster_version.allows(Feature::ReadConsistency) {
        Ok(())
    } else {
        Err(NotUpgraded)
    }
}

/// The fault to report for a read. One that any replica could have served asks the leader last, so a missing leader means that none did.
#[must_use]
pub fn read_fault(freshness: Freshness, fault: Fault) -> Fault {
    match fault {
        Fault::NoLeader | Fault::NotLeader { .. } | Fault::Deadline if freshness != Freshness::Latest => Fault::Stale,
        fault => fault,
    }
}
