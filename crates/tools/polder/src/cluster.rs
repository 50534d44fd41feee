//! `polder cluster`: replica placement, join tokens and admission.

use crate::admin::{self, Failure, Output};
use crate::cli::{AdmissionMode, ClusterCommand, GroupArgs, NodeCommand};
use crate::clock::millis;
use crate::table::counted;
use crate::{check, node, recover, status, upgrade, what_if};
use api::{Client, Command, CreateToken, PastStep, Plan, StuckShards};
use serde_json::json;
use server::config::http_beside;
use std::process::ExitCode;
use std::time::Duration;
use stdx::show_span;

/// A merge normally ends at once, and is abandoned after a minute.
const MERGE_LIMIT: Duration = Duration::from_secs(90);

/// Runs the command.
pub fn run(args: GroupArgs<ClusterCommand>) -> Result<ExitCode, Failure> {
    let (client, as_json) = (&args.connection.client()?, args.json);
    let submit = |command| {
        admin::submit(client, &command)
            .map(|()| Output::done("done; `polder cluster plan` shows the resulting moves\n"))
    };
    let output = match args.command {
        ClusterCommand::Status => return status::show(client, as_json, false),
        ClusterCommand::Upgrade(args) => return upgrade::run(client, &args, as_json),
        ClusterCommand::Recover(args) => recover::run(client, &args, as_json)?,
        ClusterCommand::Plan { without } if !without.is_empty() => what_if::run(client, without)?,
        ClusterCommand::Plan { .. } => {
            let plan = admin::call(client, Client::plan)?;
            Output { text: render(&plan), json: json!(plan) }
        }
        ClusterCommand::Check { wait } => return check::run(client, wait, as_json),
        ClusterCommand::Token { ttl, node, gateways } => {
            let ttl_ms = millis(ttl);
            return token(client, &CreateToken { ttl_ms, node, gateways }, as_json);
        }
        ClusterCommand::Merge { shard } => Output::done(merge(client, shard)?),
        ClusterCommand::Drain(id) => node::execute(client, NodeCommand::Drain(id))?,
        ClusterCommand::Keep(id) => node::execute(client, NodeCommand::Undrain(id))?,
        ClusterCommand::Forget(id) => node::execute(client, NodeCommand::Remove(id))?,
        ClusterCommand::Replicas { replicas, namespace } => submit(Command::SetReplicas { namespace, replicas })?,
        ClusterCommand::Reside { namespace, regions, .. } => submit(Command::SetRegions { namespace, regions })?,
        ClusterCommand::Admission { mode } => {
            submit(Command::SetAdmission { require_token: mode == AdmissionMode::Token })?
        }
        ClusterCommand::Split { shard, at } => submit(Command::Split { shard, at })?,
        ClusterCommand::Pause => submit(Command::Pause {})?,
        ClusterCommand::Resume => submit(Command::Resume {})?,
    };
    output.print(as_json);
    Ok(ExitCode::SUCCESS)
}

/// The token alone goes to standard output, for scripts.
fn token(client: &Client, request: &CreateToken, as_json: bool) -> Result<ExitCode, Failure> {
    let created = admin::call(client, |client| client.create_token(request))?;
    Output { text: format!("{}\n", created.token), json: json!(created) }.print(as_json);
    if !as_json {
        let admits =
            if request.gateways { "any number of gateways".to_owned() } else { format!("node {}, once", created.node) };
        let unusual = created.http.as_ref().filter(|http| Some(*http) != http_beside(&created.address).as_ref());
        let flag = unusual.map(|http| format!(" --http {http}")).unwrap_or_default();
        eprintln!("    Admits {admits}: POLDER_JOIN_TOKEN=… polder join {}{flag}", created.address);
        if created.http.is_some() {
            eprintln!("    It pins the CA and gets a node certificate, with access to all data: keep it secret.");
        } else if client.transport().tls.is_some() {
            eprintln!(
                "    This node signs no certificates: join at one with tls.ca_key, or bring one from `polder cert node`."
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Submits a merge and waits for its end, because the shard may decline.
fn merge(client: &Client, shard: u32) -> Result<String, Failure> {
    let before = admin::map(client)?.next_shard;
    admin::submit(client, &Command::Merge { shard })?;
    let merged = admin::wait_for(MERGE_LIMIT, || {
        let map = admin::map(client)?;
        let record = map.shards.get(&shard);
        let is_over = map.next_shard > before && record.is_none_or(|record| record.merging.is_none());
        Ok(is_over.then_some(record.is_none()))
    })?;
    match merged {
        Some(true) => Ok(format!("s{shard} is merged into its neighbour\n")),
        Some(false) => Err(Failure::failed(format!(
            "s{shard} stays as it is: it holds more than {} MiB, or its neighbour was not ready",
            server::MERGE_BYTES_MAX >> 20
        ))),
        None => Err(Failure::failed(format!("s{shard} is still being merged; see `polder cluster plan`"))),
    }
}

fn render(plan: &Plan) -> String {
    let mut lines: Vec<_> = plan.warnings.iter().map(|warning| format!("WARNING: {warning}")).collect();
    if plan.paused {
        lines.push(
            "Placement is paused: no replica is moved, repaired or drained until `polder cluster resume`.".to_owned(),
        );
    }
    lines.extend(plan.stuck.iter().map(explain));
    if plan.stuck.iter().any(|stuck| !stuck.served_elsewhere) {
        lines.push("If they are permanently lost, see `polder cluster recover`.".to_owned());
    }
    for (node, replicas) in &plan.silent {
        lines.push(format!("n{node} is unreachable: it holds {}.", counted(*replicas, "replica")));
    }
    for node in &plan.full {
        lines.push(format!("n{node} is given no replicas: its disk is full."));
    }
    if !plan.full.is_empty() {
        lines.push(
            "Delete data, enlarge the disks or add larger nodes; see the runbook of the alert disk-filling.".to_owned(),
        );
    }
    for node in &plan.stalled {
        lines.push(format!("n{node} is given no replicas: its disk is stalled."));
    }
    for (node, left) in &plan.draining {
        lines.push(match left {
            0 => format!("n{node} is drained: it holds no replicas and can be stopped."),
            1 => format!("n{node} is being drained: 1 replica is left."),
            left => format!("n{node} is being drained: {left} replicas are left."),
        });
    }
    for (shard, replicas) in &plan.moving {
        lines.push(format!("s{shard} moves to {}.", names('n', replicas)));
    }
    for (shard, at) in &plan.splitting {
        lines.push(format!("s{shard} is being split at slot {at}."));
    }
    for (shard, into) in &plan.merging {
        lines.push(format!("s{shard} is being merged into s{into}."));
    }
    for (name, (able, wanted)) in &plan.regional_shortages {
        let place = match name.split_once('@') {
            Some((namespace, site)) => format!("site {site} of namespace {namespace}"),
            None => format!("the regions of namespace {name}"),
        };
        let (able, missing) = (counted(*able, "node"), wanted.saturating_sub(*able));
        lines.push(format!(
            "{able} in {place} can hold replicas, and it needs {wanted}: start or add {missing} more there."
        ));
    }
    if let Some((able, wanted)) = plan.shortage {
        let (able, missing) = (counted(able, "node"), wanted.saturating_sub(able));
        lines.push(format!("{able} can hold replicas, and shards need {wanted}: start or add {missing} more."));
    }
    lines.extend(plan.next.iter().map(|step| format!("next: {}", step.reason)));
    lines.extend(plan.later.iter().map(|step| format!("later: {}", step.reason)));
    if lines.is_empty() {
        lines.push("Every replica is where it should be.".to_owned());
    }
    for PastStep { seconds_ago, reason } in plan.decided.iter().rev() {
        lines.push(format!("{} ago: {reason}", show_span(Duration::from_secs(*seconds_ago))));
    }
    // Reasons quote zones and regions.
    lines.iter().map(|line| format!("{}\n", stdx::escape(line))).collect()
}

/// Names the shards that have lost their majority, and the remedy.
fn explain(stuck: &StuckShards) -> String {
    let (shards, missing) = (names('s', &stuck.shards), names('n', &stuck.missing));
    let some = if stuck.needed < stuck.missing.len() { format!("{} of ", stuck.needed) } else { String::new() };
    format!("{shards} lost the majority: {missing} unreachable. Start {some}{missing} again, with the same data_dir.")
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
        let body = r#"{"paused": true, "draining": {"4": 2, "5": 0}, "moving": {"7": [1, 2]}, "unknown": 1, "shortage": [2, 3],
                       "splitting": {"3": 500}, "merging": {"5": 4},
                       "stuck": [{"shards": [2, 9], "missing": [6, 8], "needed": 1}, {"shards": [3], "missing": [6], "needed": 1}],
                       "silent": {"6": 3, "8": 2}, "full": [1], "stalled": [2],
                       "next": [{"reason": "shard 8: node 4 is being drained; node 1 takes its replica", "order": {}}]}"#;
        let expected = "\
Placement is paused: no replica is moved, repaired or drained until `polder cluster resume`.
s2 s9 lost the majority: n6 n8 unreachable. Start 1 of n6 n8 again, with the same data_dir.
s3 lost the majority: n6 unreachable. Start n6 again, with the same data_dir.
If they are permanently lost, see `polder cluster recover`.
n6 is unreachable: it holds 3 replicas.
n8 is unreachable: it holds 2 replicas.
n1 is given no replicas: its disk is full.
Delete data, enlarge the disks or add larger nodes; see the runbook of the alert disk-filling.
n2 is given no replicas: its disk is stalled.
n4 is being drained: 2 replicas are left.
n5 is drained: it holds no replicas and can be stopped.
s7 moves to n1 n2.
s3 is being split at slot 500.
s5 is being merged into s4.
2 nodes can hold replicas, and shards need 3: start or add 1 more.
next: shard 8: node 4 is being drained; node 1 takes its replica
";
        assert_eq!(plan(body), expected);
        assert_eq!(
            plan(r#"{"shortage": [1, 3]}"#),
            "1 node can hold replicas, and shards need 3: start or add 2 more.\n"
        );
        assert_eq!(
            plan(r#"{"regional_shortages": {"carts@us": [0, 1], "orders": [1, 3]}}"#),
            "0 nodes in site us of namespace carts can hold replicas, and it needs 1: start or add 1 more there.\n\
             1 node in the regions of namespace orders can hold replicas, and it needs 3: start or add 2 more there.\n"
        );
        assert_eq!(plan(r#"{"later": [{"reason": "why"}]}"#), "later: why\n");
        assert_eq!(plan(r#"{"warnings": ["too few"]}"#), "WARNING: too few\n");
        let past = r#"{"decided": [{"seconds_ago": 40, "reason": "first"}, {"seconds_ago": 3, "reason": "second"}]}"#;
        assert_eq!(plan(past), "Every replica is where it should be.\n3s ago: second\n40s ago: first\n");
    }
}
