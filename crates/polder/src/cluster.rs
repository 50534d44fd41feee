//! `polder cluster`: where replicas are to be, and why; who may join.

use crate::cli::{AdmissionMode, ClusterArgs, ClusterCommand, EXIT_FAILED, EXIT_USAGE, print};
use crate::http::{self, Response};
use crate::upgrade;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

/// An order is a write: it waits for a leader, if there is none.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The body of `GET /cluster/plan`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Plan {
    paused: bool,
    stuck: Vec<Stuck>,
    silent: BTreeMap<u64, usize>,
    full: Vec<u64>,
    draining: BTreeMap<u64, usize>,
    moving: BTreeMap<u32, Vec<u64>>,
    splitting: BTreeMap<u32, u16>,
    shortage: Option<(usize, usize)>,
    next: Vec<Step>,
}

/// Shards without a majority: of the nodes that they miss, so many are needed.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Stuck {
    shards: Vec<u32>,
    missing: Vec<u64>,
    needed: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    reason: String,
}

/// The body of what `POST /cluster/tokens` answers.
#[derive(Deserialize)]
struct Made {
    token: String,
    node: u64,
    address: String,
}

/// Asks a node, or orders something.
pub fn run(args: &ClusterArgs) -> ExitCode {
    let address = &args.http;
    let answer = match &args.command {
        ClusterCommand::Upgrade(args) => return upgrade::run(address, args),
        ClusterCommand::Plan => http::get(address, "/cluster/plan", ANSWER_LIMIT),
        ClusterCommand::Check => http::post(address, "/cluster/check", "", ANSWER_LIMIT),
        ClusterCommand::Token { ttl, node } => {
            let wish = json!({ "ttl_ms": ttl.as_millis() as u64, "node": node });
            http::post(address, "/cluster/tokens", &wish.to_string(), ANSWER_LIMIT)
        }
        command => http::post(address, "/cluster/orders", &order(command).to_string(), ANSWER_LIMIT),
    };
    match answer {
        Ok(Response { code: 200, body }) => match &args.command {
            ClusterCommand::Plan => match serde_json::from_str::<Plan>(&body) {
                Ok(plan) => print(&render(&plan)),
                Err(error) => return fail(&format!("the answer of {address} is not a plan: {error}")),
            },
            ClusterCommand::Token { .. } => match serde_json::from_str::<Made>(&body) {
                Ok(made) => show(&made),
                Err(error) => return fail(&format!("the answer of {address} is not a token: {error}")),
            },
            ClusterCommand::Check => print("replicas are being compared; `polder status` shows which differ\n"),
            _ => print("done; `polder cluster plan` shows what follows from it\n"),
        },
        Ok(Response { code: 409, body }) => {
            eprintln!("polder: refused, and nothing was changed: {}", body.trim_end());
            return EXIT_USAGE.into();
        }
        Ok(Response { code, body }) => return fail(&format!("{address} answers {code}: {}", body.trim_end())),
        Err(error) => return fail(&format!("{address} cannot be asked: {error}")),
    }
    ExitCode::SUCCESS
}

/// The token alone goes to standard output, for scripts.
fn show(made: &Made) {
    print(&format!("{}\n", made.token));
    let Made { node, address, .. } = made;
    eprintln!("    lets node {node} in, once: POLDER_JOIN_TOKEN=… polder join {address}");
}

fn fail(why: &str) -> ExitCode {
    eprintln!("polder: {why}\n    name the HTTP address of a running node with --http");
    EXIT_FAILED.into()
}

/// What a command says to the node.
fn order(command: &ClusterCommand) -> Value {
    match command {
        ClusterCommand::Plan | ClusterCommand::Check | ClusterCommand::Token { .. } | ClusterCommand::Upgrade(_) => {
            Value::Null
        }
        ClusterCommand::Drain { node } => json!({ "order": "drain", "node": node }),
        ClusterCommand::Keep { node } => json!({ "order": "keep", "node": node }),
        ClusterCommand::Forget { node } => json!({ "order": "forget", "node": node }),
        ClusterCommand::Replicas { replicas, namespace: None } => json!({ "order": "replicate", "replicas": replicas }),
        ClusterCommand::Replicas { replicas, namespace } => {
            json!({ "order": "replicate", "replicas": replicas, "namespace": namespace })
        }
        ClusterCommand::Admission { mode } => {
            json!({ "order": "admission", "by_token": *mode == AdmissionMode::Token })
        }
        ClusterCommand::Split { shard, at: None } => json!({ "order": "split", "shard": shard }),
        ClusterCommand::Split { shard, at } => json!({ "order": "split", "shard": shard, "at": at }),
        ClusterCommand::Pause => json!({ "order": "pause" }),
        ClusterCommand::Resume => json!({ "order": "resume" }),
    }
}

fn render(plan: &Plan) -> String {
    let mut lines = Vec::new();
    if plan.paused {
        lines.push("Placement is paused: nothing moves before `polder cluster resume`.".to_owned());
    }
    lines.extend(plan.stuck.iter().map(explain));
    for (node, replicas) in &plan.silent {
        lines.push(format!("n{node} is not heard: {replicas} replicas are there."));
    }
    for node in &plan.full {
        lines.push(format!("n{node} is given no replicas: its disk is full."));
    }
    for (node, left) in &plan.draining {
        lines.push(match left {
            0 => format!("n{node} is drained: it holds nothing and can be switched off."),
            left => format!("n{node} is being drained: {left} replicas are left."),
        });
    }
    for (shard, replicas) in &plan.moving {
        lines.push(format!("s{shard} moves to {}.", names('n', replicas)));
    }
    for (shard, at) in &plan.splitting {
        lines.push(format!("s{shard} is being split at slot {at}."));
    }
    if let Some((able, wanted)) = plan.shortage {
        lines.push(format!("{able} nodes can hold replicas, and shards want {wanted}: start or add one."));
    }
    lines.extend(plan.next.iter().map(|step| format!("next: {}", step.reason)));
    if lines.is_empty() {
        lines.push("Every replica is where it should be.".to_owned());
    }
    lines.join("\n") + "\n"
}

/// What is lost with a majority, and how it comes back.
fn explain(stuck: &Stuck) -> String {
    let (shards, missing) = (names('s', &stuck.shards), names('n', &stuck.missing));
    let some = if stuck.needed < stuck.missing.len() { format!("{} of ", stuck.needed) } else { String::new() };
    format!(
        "{shards} lost the majority: {missing} not heard. Start {some}{missing} again, with the data_dir as it was."
    )
}

/// `n1 n2 n5`.
pub fn names<T: std::fmt::Display>(kind: char, ids: &[T]) -> String {
    ids.iter().map(|id| format!("{kind}{id}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_says_what_moves_and_why() {
        let plan = |json| render(&serde_json::from_str(json).unwrap());
        assert_eq!(plan("{}"), "Every replica is where it should be.\n");
        let body = r#"{"paused": true, "draining": {"4": 2, "5": 0}, "moving": {"7": [1, 2]}, "later": 1, "shortage": [2, 3],
                       "splitting": {"3": 500},
                       "stuck": [{"shards": [2, 9], "missing": [6, 8], "needed": 1}, {"shards": [3], "missing": [6], "needed": 1}],
                       "silent": {"6": 3, "8": 2}, "full": [1],
                       "next": [{"reason": "shard 8: node 4 is being drained; node 1 takes its replica", "order": {}}]}"#;
        let expected = "\
Placement is paused: nothing moves before `polder cluster resume`.
s2 s9 lost the majority: n6 n8 not heard. Start 1 of n6 n8 again, with the data_dir as it was.
s3 lost the majority: n6 not heard. Start n6 again, with the data_dir as it was.
n6 is not heard: 3 replicas are there.
n8 is not heard: 2 replicas are there.
n1 is given no replicas: its disk is full.
n4 is being drained: 2 replicas are left.
n5 is drained: it holds nothing and can be switched off.
s7 moves to n1 n2.
s3 is being split at slot 500.
2 nodes can hold replicas, and shards want 3: start or add one.
next: shard 8: node 4 is being drained; node 1 takes its replica
";
        assert_eq!(plan(body), expected);
    }
}
