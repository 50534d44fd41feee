//! `polder cluster plan --without`: what the loss of regions, zones or nodes would do to each namespace.

use crate::admin::{self, Failure, Output};
use crate::cluster::names;
use crate::table::{row, table};
use api::{Client, Loss, LossOutcome};
use serde_json::json;
use server::loss::nodes_in;
use std::collections::BTreeSet;

/// Predicts the loss of all these places together, from the answering node's cluster map. It needs no majority.
pub fn run(client: &Client, without: Vec<String>) -> Result<Output, Failure> {
    let (map, mut nodes) = (admin::map(client)?, BTreeSet::new());
    for name in &without {
        nodes.extend(nodes_in(&map, name).map_err(|error| Failure::usage(format!("--without: {error}")))?);
    }
    // A gateway holds nothing, and leaves the map by itself.
    nodes.retain(|node| !map.is_gateway(*node));
    let loss = Loss::predict(&map, without, &nodes);
    let mut text = render(&loss);
    let silent = client.plan().map(|plan| plan.silent).unwrap_or_default();
    let down = Vec::from_iter(silent.into_keys().filter(|node| !nodes.contains(node) && !map.is_gateway(*node)));
    if !down.is_empty() {
        text += &format!(
            "This counts on nodes that are unreachable now: {}. Add them with --without.\n",
            names('n', &down)
        );
    }
    Ok(Output { text, json: json!(loss) })
}

fn render(loss: &Loss) -> String {
    let mut rows = vec![row([&"namespace", &"outcome", &"why"])];
    rows.extend(loss.namespaces.iter().map(|namespace| {
        let outcome = match namespace.outcome {
            LossOutcome::Serves => "serves",
            LossOutcome::NeedsRecovery => "needs recovery",
            LossOutcome::Lost => "LOST",
        };
        row([&namespace.name, &outcome, &namespace.reason])
    }));
    let nodes = if loss.nodes.is_empty() { "only gateways".to_owned() } else { names('n', &loss.nodes) };
    format!("Without {} ({nodes}):\n\n{}\n{}", stdx::escape(&loss.without.join(", ")), table(&rows), advice(loss))
}

fn advice(loss: &Loss) -> String {
    let has = |outcome| loss.with_outcome(outcome).next().is_some();
    if loss.with_outcome(LossOutcome::Lost).any(|name| name == "system") {
        return "The cluster could not be recovered or changed. What still serves would have to be exported to a new one.\n"
            .to_owned();
    }
    let ids = Vec::from_iter(loss.nodes.iter().map(u64::to_string)).join(" ");
    let mut text = String::new();
    if has(LossOutcome::NeedsRecovery) {
        text += &format!(
            "What needs recovery stops until `polder cluster recover {ids}`, and may lose its latest writes.\n"
        );
    }
    if has(LossOutcome::Lost) {
        text += "What is lost comes back only from a backup.\n";
    }
    if text.is_empty() { "Every namespace keeps serving.\n".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(system: &str, orders: &str) -> String {
        let namespaces = [("system", system), ("orders", orders)]
            .map(|(name, outcome)| json!({ "name": name, "outcome": outcome, "reason": "why" }));
        let loss = json!({ "without": ["eu"], "nodes": [1, 2], "namespaces": namespaces });
        render(&serde_json::from_value(loss).unwrap())
    }

    #[test]
    fn a_prediction_ends_with_what_the_operator_could_do() {
        let expected = "\
Without eu (n1 n2):

namespace  outcome         why
system     needs recovery  why
orders     LOST            why

What needs recovery stops until `polder cluster recover 1 2`, and may lose its latest writes.
What is lost comes back only from a backup.
";
        assert_eq!(rendered("needs-recovery", "lost"), expected);
        assert!(rendered("serves", "serves").ends_with("\n\nEvery namespace keeps serving.\n"));
        assert!(rendered("lost", "serves").contains("could not be recovered"));
    }
}
