//! What the permanent loss of some nodes would do to each namespace, judged by the cluster map alone.
//!
//! The prediction assumes that all other nodes run, and that their replicas are intact. It follows the rules of [`crate::recovery`].

mod place;
#[cfg(test)]
mod tests;

pub use place::{PlaceError, nodes_in, regions};

use crate::map::{ClusterMap, ShardRecord};
use crate::namespace::{NamespaceId, SiteState, Sites};
use crate::recovery::{keeps_majority, may_stay};
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;

/// What becomes of a shard or a namespace, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outcome {
    /// It keeps serving, without an operator.
    Serves,
    /// It stops until an operator recovers it from the surviving replicas, which may lack the latest writes.
    NeedsRecovery,
    /// Some or all of its data is gone, or no recovery is possible.
    Lost,
}

/// The prediction for one namespace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prediction {
    /// Its name. The system shard is in namespace `system`.
    pub namespace: String,
    /// What becomes of it.
    pub outcome: Outcome,
    /// Why, for people.
    pub reason: String,
}

/// The outcomes of the shards that serve a strong namespace or one site.
#[derive(Default)]
struct Shards(Vec<Outcome>);

impl Shards {
    fn outcome(&self) -> Outcome {
        self.0.iter().copied().max().unwrap_or(Outcome::Serves)
    }

    fn reason(&self) -> String {
        let outcome = self.outcome();
        let which = match (self.0.iter().filter(|other| **other == outcome).count(), self.0.len()) {
            (_, 1) => "its shard".to_owned(),
            (some, all) if some == all => format!("all {all} shards"),
            (some, all) => format!("{some} of {all} shards"),
        };
        match outcome {
            Outcome::Serves => format!("a majority is left of {which}"),
            Outcome::NeedsRecovery => format!("only a minority is left of {which}"),
            Outcome::Lost => format!("no replica is left of {which}"),
        }
    }
}

/// Predicts the loss of these nodes for every namespace that users know, oldest first, and so beginning with `system`.
#[must_use]
pub fn predict(map: &ClusterMap, lost: &BTreeSet<u64>) -> Vec<Prediction> {
    let mut copies = BTreeMap::<NamespaceId, Shards>::new();
    for record in map.shards.values().filter(|record| record.parent().is_none() && !record.is_hidden()) {
        copies.entry(record.namespace).or_default().0.push(of_shard(record, lost));
    }
    let is_final = map.shards.get(&ShardId::SYSTEM.0).is_some_and(|system| of_shard(system, lost) == Outcome::Lost);
    let predictions = map.namespaces.iter().filter(|(_, record)| record.is_listed()).filter_map(|(id, record)| {
        let (outcome, reason) = match &record.sites {
            Some(sites) => of_sites(map, sites, &copies)?,
            None => copies.get(id).map(|shards| (shards.outcome(), shards.reason()))?,
        };
        let (outcome, reason) = if is_final && outcome == Outcome::NeedsRecovery {
            (Outcome::Lost, format!("{reason}, and no recovery is possible without the system shard"))
        } else {
            (outcome, reason)
        };
        Some(Prediction { namespace: record.name.clone(), outcome, reason })
    });
    predictions.collect()
}

fn of_shard(record: &ShardRecord, lost: &BTreeSet<u64>) -> Outcome {
    let survives = |node: &u64| !lost.contains(node);
    if keeps_majority(record, survives) {
        Outcome::Serves
    } else if record.replicas.iter().chain(&record.from).any(survives) {
        Outcome::NeedsRecovery
    } else {
        Outcome::Lost
    }
}

/// An available namespace fares as its best site that has all the data.
fn of_sites(map: &ClusterMap, sites: &Sites, copies: &BTreeMap<NamespaceId, Shards>) -> Option<(Outcome, String)> {
    let complete = sites.attached().filter(|(_, site)| site.state != SiteState::Joining && may_stay(map, site));
    let complete = Vec::from_iter(complete.filter_map(|(id, site)| {
        let shards = copies.get(&id)?;
        // Only a recovery lets a leaving site take writes.
        let at_best = if site.state == SiteState::Leaving { Outcome::NeedsRecovery } else { Outcome::Serves };
        Some((shards.outcome().max(at_best), site, shards))
    }));
    let &(outcome, best, shards) =
        complete.iter().min_by_key(|(outcome, site, _)| (*outcome, site.state == SiteState::Leaving))?;
    let reason = match outcome {
        Outcome::Serves => {
            let serving = complete.iter().filter(|(other, ..)| *other == outcome);
            format!("served by {}", Vec::from_iter(serving.map(|(_, site, _)| site.name.as_str())).join(", "))
        }
        Outcome::NeedsRecovery if best.state == SiteState::Leaving => {
            format!("only site {}, which is leaving, keeps all data", best.name)
        }
        Outcome::NeedsRecovery => format!("in site {}, {}", best.name, shards.reason()),
        Outcome::Lost => "no site keeps a replica of each of its shards".to_owned(),
    };
    Some((outcome, reason))
}
