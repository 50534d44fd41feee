//! The size of new claims. Each comes from the StatefulSet's template, which keeps its first size when the volumes are grown.
//!
//! Kubernetes resizes only a bound claim, and by then it is no longer marked as new. So the size is first noted on the claim. Older claims
//! are left alone: growing cannot be undone, and a user may want one volume to be larger.

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::Observed;

/// Notes the largest request on a new claim that is smaller.
pub fn note(_: &Desired, observed: &Observed) -> Option<Decision> {
    let largest = observed.claims.values().map(|claim| claim.request).max()?;
    let mut new = observed.claims.iter().filter(|(_, claim)| !claim.is_bootstrapped && !claim.is_terminating);
    let (ordinal, claim) = new.find(|(_, claim)| claim.grow_to.is_none() && claim.is_below(largest))?;
    let message = format!("The new claim {} is to grow to {largest}, like the largest", claim.name);
    Some(Decision::act(Action::MarkGrowth(*ordinal, largest), "GrowingVolume", message))
}

/// Raises a bound claim to its noted size.
pub fn grow(_: &Desired, observed: &Observed) -> Option<Decision> {
    let mut bound =
        observed.claims.iter().filter(|(_, claim)| claim.is_bound && !claim.is_terminating && !claim.is_leaving);
    bound.find_map(|(ordinal, claim)| {
        let size = claim.grow_to.filter(|size| claim.is_below(*size))?;
        let message = format!("Growing the claim {} from {} to {size}", claim.name, claim.request);
        Some(Decision::act(Action::GrowClaim(*ordinal, size), "GrowingVolume", message))
    })
}
