//! `polder keyspace`: the coordination keyspaces of a cluster.

use crate::admin::{self, Failure};
use crate::cli::{KeyspaceArgs, KeyspaceCommand, RetentionArgs, print};
use crate::cluster::names;
use crate::table::{align, row, span};
use indicatif::HumanBytes;
use server::{ClusterMap, Order, Retention};
use std::process::ExitCode;
use std::time::Duration;

/// A new keyspace has a leader within a second, unless nodes fail.
const CREATE_LIMIT: Duration = Duration::from_secs(60);

/// Carries the command out.
pub fn run(args: KeyspaceArgs) -> Result<ExitCode, Failure> {
    let address = &args.http;
    let order = |order| admin::order(address, &order).map(|()| "done\n".to_owned());
    print(&match args.command {
        KeyspaceCommand::List => render(&admin::map(address)?),
        KeyspaceCommand::Create { name, keeps } => create(address, &name, retention(&keeps))?,
        KeyspaceCommand::Limit { name, keeps } => order(Order::LimitKeyspace { name, retention: retention(&keeps) })?,
        KeyspaceCommand::Delete { name, .. } => order(Order::DeleteKeyspace { name })?,
    });
    Ok(ExitCode::SUCCESS)
}

fn retention(args: &RetentionArgs) -> Retention {
    let history_ms = args.history.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    Retention { quota_bytes: args.quota, history_ms, revisions: args.revisions }
}

/// Comes back when every node that answers serves the keyspace: a client may begin with any of them.
fn create(address: &str, name: &str, retention: Retention) -> Result<String, Failure> {
    let before = admin::map(address)?.next_shard;
    admin::order(address, &Order::CreateKeyspace { name: name.to_owned(), retention })?;
    let serves = |map: &ClusterMap| {
        map.keyspace(name).is_ok_and(|(shard, record)| shard.0 >= before && record.forming.is_none())
    };
    let served = admin::wait_for(CREATE_LIMIT, || {
        let map = admin::map(address)?;
        let mut others = map.nodes.values().filter_map(|node| admin::map(&node.http).ok());
        Ok((serves(&map) && others.all(|theirs| serves(&theirs))).then_some(()))
    })?;
    served.ok_or_else(|| Failure::failed(format!("not every node serves keyspace {name}; see `polder status`")))?;
    Ok(format!(
        "keyspace {name} is ready, and open to all until `auth enable`: etcdctl --user {name}/root:PASSWORD …\n"
    ))
}

fn render(map: &ClusterMap) -> String {
    let told = |limit: Option<u64>, unit: fn(u64) -> String| match limit {
        None => "default".to_owned(),
        Some(0) => "any".to_owned(),
        Some(limit) => unit(limit),
    };
    let mut rows = vec![row([&"keyspace", &"shard", &"quota", &"history", &"revisions", &"replicas"])];
    for (name, shard, record) in map.keyspaces() {
        let quota = told(record.retention.quota_bytes, |bytes| HumanBytes(bytes).to_string());
        let history = told(record.retention.history_ms, |ms| span(Duration::from_millis(ms)));
        let revisions = told(record.retention.revisions, |count| count.to_string());
        let forming = if record.forming.is_some() { " (being formed)" } else { "" };
        rows.push(row([&name, &shard, &quota, &history, &revisions, &(names('n', &record.replicas) + forming)]));
    }
    align(&rows).join("\n") + "\n"
}
