//! `polder quota`: the limits of namespaces and users, and fair shares.

use crate::admin::{Failure, Output, call};
use crate::cli::{HolderKind, ListingArgs, QuotaCommand, Switch};
use crate::table::{align, row};
use api::{Client, QuotaLimit, QuotaList, UpdateQuota};
use serde_json::json;
use stdx::{Size, escape};

/// The resource under which a size limit of `polder keyspace` is listed.
const KEYSPACE_LIMIT: &str = "keyspace-limit";

/// Runs the command.
pub fn run(args: ListingArgs<QuotaCommand>) -> Result<Output, Failure> {
    let client = &args.connection.client()?;
    let update = |kind, name: &str, request: &UpdateQuota| match kind {
        HolderKind::Namespace => call(client, |client| client.update_namespace_quota(name, request)),
        HolderKind::User => call(client, |client| client.update_user_quota(name, request)),
    };
    let fair_shares = |list: &QuotaList| format!("Fair shares are {}.\n", if list.fair_shares { "on" } else { "off" });
    let namespace = match &args.command {
        Some(
            QuotaCommand::Set { kind: HolderKind::Namespace, name, .. }
            | QuotaCommand::Remove { kind: HolderKind::Namespace, name },
        ) => Some(name.clone()),
        _ => None,
    };
    let (list, text) = match args.command.unwrap_or(QuotaCommand::List) {
        QuotaCommand::List => {
            let mut list = call(client, Client::quotas)?;
            list.limits.extend(keyspace_limits(client));
            list.limits.sort_by(|a, b| (&a.kind, &a.name).cmp(&(&b.kind, &b.name)));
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
    let own = namespace.and_then(|name| keyspace_limits(client).into_iter().find(|own| own.name == name));
    let note = own.map(|own| keyspace_limit_note(own.limit));
    Ok(Output { text: text + &note.unwrap_or_default(), json: json!(list) })
}

/// The size limits that `polder keyspace` has given to etcd namespaces.
fn keyspace_limits(client: &Client) -> Vec<QuotaLimit> {
    let Ok(map) = client.map() else { return Vec::new() };
    let limits = map.keyspaces().filter_map(|(_, shard, record)| {
        let (name, limit) =
            (map.namespaces.get(&map.namespace_of(shard)?)?.name.clone(), record.retention.quota_bytes?);
        let [kind, resource, unit] = ["namespace", KEYSPACE_LIMIT, "bytes"].map(str::to_owned);
        Some(QuotaLimit { kind, name, resource, unit, limit, used: None, stored_responses: 0 })
    });
    limits.collect()
}

/// A note about a size limit that `polder keyspace` has set.
pub fn keyspace_limit_note(bytes: u64) -> String {
    format!("A size limit of {} also applies; `polder quota set --storage` replaces it.\n", Size(bytes))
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
    let mut lines = align(&rows);
    if limits.iter().any(|limit| limit.resource == "storage") {
        lines.push("Storage is the logical size of one copy of the data, before compression.".to_owned());
    }
    for limit in limits.iter().filter(|limit| limit.stored_responses > 0) {
        let (size, name) = (Size(limit.stored_responses), escape(&limit.name));
        lines.push(format!(
            "In {name}, {size} are stored responses of idempotent requests; each expires after 24 hours."
        ));
    }
    (!limits.is_empty()).then(|| lines.join("\n") + "\n")
}

fn amount(limit: &QuotaLimit, value: u64) -> String {
    match limit.resource.as_str() {
        "rate" => format!("{value}/s"),
        "bandwidth" => format!("{}/s", Size(value)),
        "script-time" => format!("{value} ms/s"),
        "storage" | KEYSPACE_LIMIT => Size(value).to_string(),
        "cache" => format!("{value}%"),
        _ => value.to_string(),
    }
}
