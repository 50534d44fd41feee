//! Records that the cluster exists, so that pods with empty volumes never bootstrap another.
//!
//! The pods read the ConfigMap, which goes with the release. The next installation restores it from the marks on the claims.

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Claim, Observed};

pub fn record(_: &Desired, observed: &Observed) -> Option<Decision> {
    let exists = observed.cluster.is_ok() || observed.claims.values().any(Claim::forbids_bootstrap);
    (exists && !observed.bootstrap.is_done)
        .then(|| Decision::act(Action::RecordBootstrap, "Bootstrapped", "The cluster has been bootstrapped"))
}

pub fn mark_claims(_: &Desired, observed: &Observed) -> Option<Decision> {
    let members = &observed.cluster.as_ref().ok()?.members;
    let mut unmarked = observed.claims.iter().filter(|(_, claim)| !claim.is_bootstrapped && !claim.is_terminating);
    let (ordinal, _) = unmarked.find(|(ordinal, _)| members.contains_key(ordinal))?;
    Some(Decision::act(Action::MarkBootstrapped(*ordinal), "MarkingClaims", "Marking the claims of new members"))
}
