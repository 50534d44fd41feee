//! `polder quota`: the limits of namespaces and users, and fair shares.

use crate::admin::{Failure, Output, call};
use crate::cli::{HolderKind, QuotaArgs, QuotaCommand, Switch};
use crate::table::{align, row};
use api::{Client, QuotaLimit, QuotaList, UpdateQuota};
use indicatif::BinaryBytes;
use serde_json::json;
use std::process::ExitCode;
use stdx::escape;

/// Runs the command.
pub fn run(args: QuotaArgs) -> Result<ExitCode, Failure> {
    let client = &args.connection.client()?;
    let update = |kind, name: &str, request: &UpdateQuota| match kind {
        HolderKind::Namespace => call(client, |client| client.update_namespace_quota(name, request)),
        HolderKind::User => call(client, |client| client.update_user_quota(name, request)),
    };
    let fair_shares = |list: &QuotaList| format!("Fair shares are {}.\n", if list.fair_shares { "on" } else { "off" });
    let note = match &args.command {
        Some(
            QuotaCommand::Set { kind: HolderKind::Namespace, name, .. }
            | QuotaCommand::Remove { kind: HolderKind::Namespace, name },
        ) => keyspace_limit(client, name).map(keyspace_limit_note),
        _ => None,
    };
    let (list, text) = match args.command.unwrap_or(QuotaCommand::List) {
        QuotaCommand::List => {
            let list = call(client, Client::quotas)?;
            let text =
                render(&list.limits).unwrap_or_else(|| "There are no quotas.\n".to_owned()) + &fair_shares(&list);
            (list, text)
        }
        QuotaCommand::Set { kind, name, limits } => changed(update(kind, &name, &limits.request())?, &name),
        QuotaCommand::Remove { kind, name } => changed(update(kind, &name, &UpdateQuota::REMOVAL)?, &name),
        QuotaCommand::FairShares { state } => {
            let list = call(client, |client| client.set_fair_shares(state == Switch::On))?;
            let text = fair_shares(&list);
            (list, text)
        }
    };
    Output { text: text + &note.unwrap_or_default(), json: json!(list) }.print(args.json);
    Ok(ExitCode::SUCCESS)
}

/// The size limit that `polder keyspace` has given an etcd namespace.
fn keyspace_limit(client: &Client, namespace: &str) -> Option<u64> {
    let map = client.map().ok()?;
    let (id, _) = map.namespace(namespace)?;
    map.shards_of(id).find_map(|(_, shard)| shard.retention.quota_bytes)
}

/// Explains why a higher storage quota would have no effect.
pub fn keyspace_limit_note(bytes: u64) -> String {
    format!("A size limit of {} also applies; `polder keyspace limit --quota` changes it.\n", BinaryBytes(bytes))
}

fn changed(list: QuotaList, name: &str) -> (QuotaList, String) {
    let text = render(&list.limits).unwrap_or_else(|| format!("{} has no quota.\n", escape(name)));
    (list, text)
}

/// A table of limits, unless there are none.
pub fn render(limits: &[QuotaLimit]) -> Option<String> {
    let mut rows = vec![row([&"quota of", &"resource", &"limit", &"used"])];
    rows.extend(limits.iter().map(|limit| {
        let holder = format!("{} {}", limit.kind, escape(&limit.name));
        let used = |used: u64| format!("{} ({}%)", amount(limit, used), used.saturating_mul(100) / limit.limit.max(1));
        row([&holder, &limit.resource, &amount(limit, limit.limit), &limit.used.map_or_else(|| "-".to_owned(), used)])
    }));
    (!limits.is_empty()).then(|| align(&rows).join("\n") + "\n")
}

fn amount(limit: &QuotaLimit, value: u64) -> String {
    match limit.resource.as_str() {
        "rate" => format!("{value}/s"),
        "bandwidth" => format!("{}/s", BinaryBytes(value)),
        "script-time" => format!("{value} ms/s"),
        "storage" => BinaryBytes(value).to_string(),
        "cache" => format!("{value}%"),
        _ => value.to_string(),
    }
}
