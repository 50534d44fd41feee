//! `polder keyspace`: the hidden predecessor of `polder namespace`, for etcd namespaces only.

use crate::admin::{self, Failure, Output};
use crate::cli::{GroupArgs, KeyspaceCommand, RetentionArgs};
use crate::clock::show_millis;
use crate::cluster::names;
use crate::confirm::Confirmation;
use crate::namespace::history;
use crate::table::{row, table};
use api::{Client, Command};
use serde_json::{Value, json};
use server::{AdminCommand, ClusterMap};
use std::time::Duration;
use stdx::Size;

/// A new etcd namespace has a leader within a second, unless nodes fail.
const CREATE_LIMIT: Duration = Duration::from_secs(60);

/// Runs the command.
pub fn run(args: GroupArgs<KeyspaceCommand>) -> Result<Output, Failure> {
    let client = &args.connection.client()?;
    let submit = |command| admin::submit(client, &command).map(|()| Output::done("done\n"));
    Ok(match args.command {
        KeyspaceCommand::List => {
            let map = admin::map(client)?;
            Output { text: render(&map), json: to_json(&map) }
        }
        KeyspaceCommand::Create { name, keeps } => Output::done(create(client, &name, &keeps)?),
        KeyspaceCommand::Limit { name, keeps, confirm } => {
            let dry_run =
                history::confirm(client, &name, keeps.history, Confirmation { args: confirm, as_json: args.json })?;
            let (quota_bytes, history_ms, revisions) = (keeps.quota, keeps.history.ms(), keeps.history.revisions);
            dry_run.map_or_else(|| submit(Command::LimitKeyspace { name, quota_bytes, history_ms, revisions }), Ok)?
        }
        KeyspaceCommand::Delete { name, accept_data_loss, confirm } => {
            let confirmation = Confirmation { args: confirm, as_json: args.json }.accepted(accept_data_loss);
            confirm_deletion(client, &name, confirmation)?
                .map_or_else(|| submit(Command::DeleteKeyspace { name }), Ok)?
        }
    })
}

/// Returns the output of a dry run.
fn confirm_deletion(client: &Client, name: &str, confirmation: Confirmation) -> Result<Option<Output>, Failure> {
    confirmation.require_acceptance()?;
    let count = |client: &Client| {
        let command = AdminCommand::DeleteKeyspace { name: name.to_owned() };
        client.map()?.after(&command).map_err(|refusal| api::Error::from(&refusal))?;
        client.preview_namespace_loss(name)
    };
    let question = format!("Delete keyspace {}? Only a backup can bring it back.", stdx::escape(name));
    confirmation.check(&question, || confirmation.reach(client, "The deletion removes:", count))
}

/// Returns once every reachable node serves the namespace, because a client may connect to any of them.
fn create(client: &Client, name: &str, keeps: &RetentionArgs) -> Result<String, Failure> {
    let before = admin::map(client)?.next_shard;
    let (quota_bytes, history_ms, revisions) = (keeps.quota, keeps.history.ms(), keeps.history.revisions);
    admin::submit(client, &Command::CreateKeyspace { name: name.to_owned(), quota_bytes, history_ms, revisions })?;
    let serves = |map: &ClusterMap| {
        map.keyspace(name).is_ok_and(|(shard, record)| shard.0 >= before && record.forming.is_none())
    };
    let served = admin::wait_for(CREATE_LIMIT, || {
        let map = admin::map(client)?;
        let mut others = map.nodes.values().filter_map(|node| client.at(&node.http).map().ok());
        Ok((serves(&map) && others.all(|theirs| serves(&theirs))).then_some(()))
    })?;
    served.ok_or_else(|| Failure::failed(format!("not every node serves namespace {name}; see `polder status`")))?;
    Ok(format!(
        "keyspace {name} is ready, and open to all until `auth enable`: etcdctl --user {name}/root:PASSWORD …\n"
    ))
}

fn render(map: &ClusterMap) -> String {
    let show_limit = |limit: Option<u64>, unit: fn(u64) -> String| match limit {
        None => "default".to_owned(),
        Some(0) => "any".to_owned(),
        Some(limit) => unit(limit),
    };
    let mut rows = vec![row([&"keyspace", &"shard", &"quota", &"history", &"revisions", &"replicas"])];
    for (name, shard, record) in map.keyspaces() {
        let quota = show_limit(record.retention.quota_bytes, |bytes| Size(bytes).to_string());
        let history = show_limit(record.retention.history_ms, show_millis);
        let revisions = show_limit(record.retention.revisions, |count| count.to_string());
        let forming = if record.forming.is_some() { " (being created)" } else { "" };
        rows.push(row([&name, &shard, &quota, &history, &revisions, &(names('n', &record.replicas) + forming)]));
    }
    table(&rows)
}

/// A limit is null where the nodes' configuration applies.
fn to_json(map: &ClusterMap) -> Value {
    let keyspaces = map.keyspaces().map(|(name, shard, record)| {
        json!({
            "name": name,
            "shard": shard.0,
            "quota_bytes": record.retention.quota_bytes,
            "history_ms": record.retention.history_ms,
            "revisions": record.retention.revisions,
            "replicas": record.replicas,
            "ready": record.forming.is_none(),
        })
    });
    json!({ "keyspaces": keyspaces.collect::<Value>() })
}
