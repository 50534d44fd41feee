//! `polder encryption`: making a master key, and asking each node about its keys or to rotate them.

use crate::admin::{self, Failure, Output};
use crate::cli::{EXIT_FAILED, EncryptionCommand, EncryptionScope, GroupArgs};
use crate::cluster::names;
use crate::table::{align, row};
use api::{Client, ClientError, EncryptionStatus, RotateKeys};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use server::ClusterMap;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use stdx::Size;

const POLL_PAUSE: Duration = Duration::from_millis(250);
/// How long `--wait` waits for a node that stopped answering, for instance to restart.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// By node: its status, or why there is none.
type Answers = BTreeMap<u64, Result<EncryptionStatus, String>>;

/// Runs the command.
pub fn run(args: &GroupArgs<EncryptionCommand>) -> Result<ExitCode, Failure> {
    let (scope, rotation) = match &args.command {
        EncryptionCommand::NewKey { file } => return new_key(file, args.json),
        EncryptionCommand::Status(scope) => (scope, None),
        EncryptionCommand::Rotate { master, data, scope } => {
            (scope, Some(RotateKeys { master: *master || !data, data: *data || !master }))
        }
    };
    let client = args.connection.client()?;
    let map = chosen_nodes(admin::map(&client)?, scope)?;
    let mut answers =
        ask(&client, &map, |node| rotation.map_or_else(|| node.encryption(), |keys| node.rotate_keys(keys)));
    if scope.wait {
        wait(&client, map, &mut answers);
    }
    Output { text: render(&answers), json: to_json(&answers) }.print(args.json);
    let failed: Vec<_> = answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().err()?))).collect();
    for (id, why) in &failed {
        eprintln!("polder: n{id}: {why}");
    }
    if rotation.is_some() && !failed.is_empty() {
        let ids: Vec<_> = failed.iter().map(|(id, _)| *id).collect();
        let nodes = names('n', &ids).replace(' ', ",");
        eprintln!("polder: the rotation is incomplete; keep the old master key, and repeat it with --node {nodes}");
    }
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { EXIT_FAILED.into() })
}

fn new_key(file: &Path, as_json: bool) -> Result<ExitCode, Failure> {
    let name = remote::master_key::create_file(file).map_err(Failure::usage)?;
    let text = format!(
        "Wrote the master key {name} to {}.\n\
         Keep a copy in a safe place: without it, neither the data nor its backups can be read.\n",
        stdx::escape(file.as_os_str().as_encoded_bytes())
    );
    Output { text, json: json!({ "file": file.to_string_lossy(), "master_key": name }) }.print(as_json);
    Ok(ExitCode::SUCCESS)
}

/// The map with only the nodes to ask.
fn chosen_nodes(mut map: ClusterMap, scope: &EncryptionScope) -> Result<ClusterMap, Failure> {
    map.nodes.retain(|_, node| !node.role.is_gateway());
    if let Some(unknown) = scope.nodes.iter().find(|id| !map.nodes.contains_key(id)) {
        let known = names('n', &Vec::from_iter(map.nodes.keys()));
        return Err(Failure::usage(format!("there is no node {unknown} with data; these have data: {known}")));
    }
    map.nodes.retain(|id, _| scope.nodes.is_empty() || scope.nodes.contains(id));
    Ok(map)
}

fn ask(
    client: &Client,
    map: &ClusterMap,
    call: impl Fn(&Client) -> Result<EncryptionStatus, ClientError> + Sync,
) -> Answers {
    admin::call_all(client, map, |node| {
        admin::call(node, &call).map_err(|failure| failure.message.lines().next().unwrap_or_default().to_owned())
    })
}

/// Polls the nodes that are rewriting until none is.
fn wait(client: &Client, mut map: ClusterMap, answers: &mut Answers) {
    let style = ProgressStyle::with_template("rewriting {bar:30} {percent:>3} %  {msg}");
    let bar = ProgressBar::new(1).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let mut answered: BTreeMap<_, _> = answers.keys().map(|id| (*id, Instant::now())).collect();
    loop {
        map.nodes.retain(|id, _| matches!(answers.get(id), Some(Ok(status)) if status.rewriting));
        if map.nodes.is_empty() {
            return bar.finish_and_clear();
        }
        let encrypted = || answers.values().flatten().filter(|status| status.enabled);
        let done: u64 = encrypted().filter_map(|status| status.data_keys.last()).map(|key| key.bytes).sum();
        let total: u64 = encrypted().map(total_bytes).sum();
        bar.set_length(total);
        bar.set_position(done);
        bar.set_message(format!("{} left on {}", Size(total - done), names('n', &Vec::from_iter(map.nodes.keys()))));
        std::thread::sleep(POLL_PAUSE);
        for (id, answer) in ask(client, &map, Client::encryption) {
            if answer.is_ok() || answered[&id].elapsed() > UNREACHABLE_MAX {
                answered.insert(id, Instant::now());
                answers.insert(id, answer);
            }
        }
    }
}

fn total_bytes(status: &EncryptionStatus) -> u64 {
    status.plaintext_bytes + status.data_keys.iter().map(|key| key.bytes).sum::<u64>()
}

/// Only all is 100 %, and only nothing is 0 %.
fn percent(part: u64, total: u64) -> String {
    let rounded = (u128::from(part) * 100).checked_div(total.into()).unwrap_or(0);
    if part > 0 && rounded == 0 { "<1 %".to_owned() } else { format!("{rounded} %") }
}

fn render(answers: &Answers) -> String {
    let mut rows = vec![row([&"node", &"state", &"master key", &"data key", &"size", &"by key"])];
    for (id, answer) in answers {
        let node = format!("n{id}");
        let Ok(status) = answer else {
            rows.push(row([&node, &"error"]));
            continue;
        };
        let state = match status {
            EncryptionStatus { enabled: false, .. } => "off",
            EncryptionStatus { rewriting: true, .. } => "rewriting",
            _ => "encrypted",
        };
        let total = total_bytes(status);
        let keys = status.data_keys.iter().rev().map(|key| format!("key {}: {}", key.id, percent(key.bytes, total)));
        let plaintext =
            (status.plaintext_bytes > 0).then(|| format!("plaintext: {}", percent(status.plaintext_bytes, total)));
        let shares = keys.chain(plaintext).collect::<Vec<_>>().join(", ");
        let master = status.master_key.as_deref().unwrap_or("-");
        let active = status.active_data_key.map_or_else(|| "-".to_owned(), |id| id.to_string());
        rows.push(row([&node, &state, &master, &active, &Size(total), &shares]));
    }
    let is_rewriting = answers.values().flatten().any(|status| status.rewriting);
    let hint =
        if is_rewriting { "\nFiles are rewritten in the background: `polder encryption status --wait`.\n" } else { "" };
    format!("{}\n{hint}", align(&rows).join("\n"))
}

fn to_json(answers: &Answers) -> Value {
    let nodes = answers.iter().map(|(id, answer)| match answer {
        Ok(status) => json!(status),
        Err(why) => json!({ "node": id, "error": why }),
    });
    json!({ "nodes": nodes.collect::<Value>() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remainder_is_never_rounded_away() {
        let shown = [0, 1, 500, 999, 1000].map(|part| percent(part, 1000));
        assert_eq!(shown, ["0 %", "<1 %", "50 %", "99 %", "100 %"]);
    }
}
