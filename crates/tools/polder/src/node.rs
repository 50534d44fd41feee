//! `polder node`: lists, shows, drains and removes the nodes of a cluster.

use crate::admin::{Failure, Output, call, submit};
use crate::cli::{ListingArgs, NodeCommand, OneNode};
use crate::cluster::names;
use crate::table::{align, or_dash, row, table};
use api::{Client, ClientError, Command, ErrorCode, NodeStatus, ShardStatus, Status};
use serde_json::{Value, json};

/// Runs the command.
pub fn run(args: ListingArgs<NodeCommand>) -> Result<Output, Failure> {
    execute(&args.connection.client()?, args.command.unwrap_or(NodeCommand::List))
}

/// Carries out a subcommand.
pub fn execute(client: &Client, command: NodeCommand) -> Result<Output, Failure> {
    let change = |command, text: String| submit(client, &command).map(|()| Output::done(text));
    match command {
        NodeCommand::List => Ok(list(&status(client)?)),
        NodeCommand::Show(OneNode { id }) => show(&status(client)?, id),
        NodeCommand::Drain(OneNode { id }) => drain(client, id),
        NodeCommand::Undrain(OneNode { id }) => {
            change(Command::Undrain { node: id }, format!("n{id} can hold replicas again.\n"))
        }
        NodeCommand::Remove(OneNode { id }) => {
            change(Command::RemoveNode { node: id }, format!("n{id} is removed from the cluster.\n"))
        }
    }
}

fn drain(client: &Client, id: u64) -> Result<Output, Failure> {
    let Err(error) = client.run(&Command::Drain { node: id }) else {
        return Ok(Output::done(format!("n{id} is being drained. `polder cluster plan` shows the progress.\n")));
    };
    let explanation = matches!(&error, ClientError::Api(error) if error.code == ErrorCode::TooFewNodes).then(|| {
        format!(
            "n{id} cannot be drained, because no other node can take its replicas\n    {error}\n    \
             `polder cluster token` admits a new node; a restart needs no drain"
        )
    });
    let mut failure = Failure::of_call(client, error);
    failure.message = explanation.unwrap_or(failure.message);
    Err(failure)
}

fn status(client: &Client) -> Result<Status, Failure> {
    Some(call(client, Client::status)?).filter(|status| !status.waiting).ok_or_else(|| {
        Failure::failed(format!("{} is waiting for its peers; `polder status` shows why", client.address()))
    })
}

fn list(status: &Status) -> Output {
    let mut rows = vec![row([&"node", &"state", &"role", &"region", &"zone", &"replicas", &"shards led", &"http"])];
    for node in &status.nodes {
        let [state, role, region, zone] = [&node.state, &node.role, &node.region, &node.zone].map(|text| or_dash(text));
        let (replicas, leads) = (hosted(status, node.id).count(), led(status, node.id).count());
        rows.push(row([&format!("n{}", node.id), &state, &role, &region, &zone, &replicas, &leads, &node.http]));
    }
    let nodes: Value = status.nodes.iter().map(|node| to_json(status, node)).collect();
    Output { text: table(&rows), json: json!({ "nodes": nodes }) }
}

fn show(status: &Status, id: u64) -> Result<Output, Failure> {
    let unknown = || Failure::usage(format!("there is no node {id}; `polder node list` shows the nodes"));
    let node = status.nodes.iter().find(|node| node.id == id).ok_or_else(unknown)?;
    let name = format!("n{id}");
    let fields = [
        ("node", &name),
        ("state", &node.state),
        ("role", &node.role),
        ("region", &node.region),
        ("zone", &node.zone),
        ("redis", &node.redis),
        ("redis cluster", &node.redis_cluster),
        ("etcd", &node.etcd),
        ("http", &node.http),
        ("peer", &node.peer),
    ];
    let fields = fields.into_iter().chain(node.link_error.iter().map(|error| ("link error", error)));
    let mut lines = align(&fields.map(|(name, value)| row([&name, &or_dash(value)])).collect::<Vec<_>>());
    let problems = status.problems.iter().filter(|problem| problem.nodes.contains(&id));
    lines.extend(problems.map(|problem| stdx::escape(&problem.summary).to_string()));
    lines.extend(crate::status::explain(node));
    let mut shards = vec![row([&"shard", &"namespace", &"leader", &"replicas"])];
    shards.extend(hosted(status, id).map(|shard| {
        let leader = shard.leader().map_or_else(|| "unknown".to_owned(), |id| format!("n{id}"));
        row([&format!("s{}", shard.id), &shard.namespace, &leader, &names('n', &shard.replicas)])
    }));
    let replicas =
        if shards.len() > 1 { align(&shards).join("\n") } else { "No replicas are placed on it.".to_owned() };
    Ok(Output { text: format!("{}\n\n{replicas}\n", lines.join("\n")), json: to_json(status, node) })
}

fn to_json(status: &Status, node: &NodeStatus) -> Value {
    let mut json = json!(node);
    json["shards"] = hosted(status, node.id).map(|shard| shard.id).collect();
    json["leads"] = led(status, node.id).map(|shard| shard.id).collect();
    json
}

fn hosted(status: &Status, node: u64) -> impl Iterator<Item = &ShardStatus> {
    status.shards.iter().filter(move |shard| shard.replicas.contains(&node))
}

/// The shards that a node leads.
pub fn led(status: &Status, node: u64) -> impl Iterator<Item = &ShardStatus> {
    status.shards.iter().filter(move |shard| shard.leader() == Some(node))
}
