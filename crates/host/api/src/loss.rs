//! What the loss of a region, a zone or a node would cost.

use cluster::{ClusterMap, loss};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What would become of each namespace if some nodes were lost for good, while all others run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// The regions, zones or nodes that are assumed lost.
    pub without: Vec<String>,
    /// Their nodes.
    pub nodes: Vec<u64>,
    /// Every namespace. The first is `system`, which has the system shard.
    pub namespaces: Vec<NamespaceLoss>,
}

/// What would become of one namespace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceLoss {
    /// Its name.
    pub name: String,
    /// The outcome.
    pub outcome: LossOutcome,
    /// Why, for people.
    pub reason: String,
}

/// The outcome of a loss for a namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LossOutcome {
    /// It keeps serving. An available namespace loses the writes that a lost site had not passed on.
    Serves,
    /// It stops until `polder cluster recover`, and may lose its latest writes.
    NeedsRecovery,
    /// Some or all of its data is gone, or no recovery is possible.
    Lost,
}

impl Loss {
    /// Predicts the loss of `nodes`, which the names in `without` stand for.
    #[must_use]
    pub fn predict(map: &ClusterMap, without: Vec<String>, nodes: &BTreeSet<u64>) -> Loss {
        let namespaces = loss::predict(map, nodes).into_iter().map(|prediction| {
            let outcome = match prediction.outcome {
                loss::Outcome::Serves => LossOutcome::Serves,
                loss::Outcome::NeedsRecovery => LossOutcome::NeedsRecovery,
                loss::Outcome::Lost => LossOutcome::Lost,
            };
            NamespaceLoss { name: prediction.namespace, outcome, reason: prediction.reason }
        });
        Loss { without, nodes: nodes.iter().copied().collect(), namespaces: namespaces.collect() }
    }

    /// The loss of each region; empty unless the cluster has at least two.
    #[must_use]
    pub fn of_regions(map: &ClusterMap) -> Vec<Loss> {
        let predict = |(region, nodes): (&str, BTreeSet<u64>)| Loss::predict(map, vec![region.to_owned()], &nodes);
        loss::regions(map).into_iter().map(predict).collect()
    }

    /// The names of the namespaces with this outcome.
    pub fn with_outcome(&self, outcome: LossOutcome) -> impl Iterator<Item = &str> {
        self.namespaces.iter().filter(move |it| it.outcome == outcome).map(|it| it.name.as_str())
    }
}
