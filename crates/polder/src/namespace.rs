//! `polder namespace`: the tenants of a cluster.

use crate::admin::{Failure, Output, call};
use crate::cli::{NamespaceArgs, NamespaceCommand};
use crate::cluster::names;
use crate::table::{align, row};
use api::{Client, CreateNamespace, Layout, Namespace, UpdateNamespace, UpdateQuota};
use serde_json::json;
use std::process::ExitCode;

/// Runs the command.
pub fn run(args: NamespaceArgs) -> Result<ExitCode, Failure> {
    let client = &args.connection.client()?;
    let is_tls = client.transport().tls.is_some();
    let output = match args.command {
        NamespaceCommand::Create { name, layout, shards, settings } => {
            let (replicas, regions, consistency, port) =
                (settings.replicas, settings.regions, settings.consistency, settings.port);
            let request = CreateNamespace { name, layout, shards, replicas, regions, consistency, port };
            let created = call(client, |client| client.create_namespace(&request))?;
            let text = format!("Namespace {} is ready.\n{}\n", created.name, connecting(&created, is_tls).join("\n"));
            Output { text, json: json!(created) }
        }
        NamespaceCommand::List => {
            let list = call(client, Client::namespaces)?;
            Output { text: render_list(&list.namespaces), json: json!(list) }
        }
        NamespaceCommand::Show { name } => {
            with_quota(client, &name, show(&call(client, |client| client.namespace(&name))?, is_tls))
        }
        NamespaceCommand::Set { name, settings, anywhere, limits } => {
            let quota = limits.request();
            if quota != UpdateQuota::default() {
                call(client, |client| client.update_namespace_quota(&name, &quota))?;
            }
            let regions = Some(settings.regions).filter(|regions| anywhere || !regions.is_empty());
            let request = UpdateNamespace {
                replicas: settings.replicas,
                regions,
                consistency: settings.consistency,
                port: settings.port,
            };
            with_quota(client, &name, show(&call(client, |client| client.update_namespace(&name, &request))?, is_tls))
        }
        NamespaceCommand::Delete { name, .. } => {
            call(client, |client| client.delete_namespace(&name))?;
            Output::done(format!("Namespace {name} is deleted.\n"))
        }
    };
    output.print(args.json);
    Ok(ExitCode::SUCCESS)
}

/// Adds a namespace's limits to its description. A node of an earlier release has none to tell.
fn with_quota(client: &Client, name: &str, mut output: Output) -> Output {
    let mut limits = client.quotas().map(|list| list.limits).unwrap_or_default();
    limits.retain(|limit| limit.kind == "namespace" && limit.name == name);
    if let Some(table) = crate::quota::render(&limits) {
        output.text = format!("{}\n{table}", output.text);
        output.json["quota"] = json!(limits);
    }
    output
}

fn render_list(namespaces: &[Namespace]) -> String {
    let mut rows =
        vec![row([&"namespace", &"layout", &"shards", &"replicas", &"regions", &"consistency", &"port", &"state"])];
    rows.extend(namespaces.iter().map(|n| {
        row([&n.name, &n.layout, &n.shards.len(), &n.replicas, &regions(n), &n.consistency, &port(n), &state(n)])
    }));
    align(&rows).join("\n") + "\n"
}

fn show(namespace: &Namespace, is_tls: bool) -> Output {
    let settings = [
        row([&"namespace", &namespace.name]),
        row([&"state", &state(namespace)]),
        row([&"layout", &namespace.layout]),
        row([&"replicas", &namespace.replicas]),
        row([&"regions", &regions(namespace)]),
        row([&"consistency", &namespace.consistency]),
        row([&"port", &port(namespace)]),
    ];
    let mut shards = vec![row([&"shard", &"slots", &"leader", &"replicas"])];
    for shard in &namespace.shards {
        let leader = shard.leader.map_or_else(|| "unknown".to_owned(), |id| format!("n{id}"));
        let [first, last] = shard.slots;
        shards.push(row([
            &format!("s{}", shard.id),
            &format!("{first}-{last}"),
            &leader,
            &names('n', &shard.replicas),
        ]));
    }
    let mut sections = vec![align(&settings), align(&shards)];
    if !namespace.endpoints.is_empty() {
        let mut nodes = vec![row([&"node", &"shared port", &"own port"])];
        for endpoint in &namespace.endpoints {
            nodes.push(row([
                &format!("n{}", endpoint.node),
                &endpoint.shared_address,
                &endpoint.own_address.as_deref().unwrap_or("-"),
            ]));
        }
        sections.extend([align(&nodes), connecting(namespace, is_tls)]);
    }
    let sections: Vec<_> = sections.iter().map(|lines| lines.join("\n") + "\n").collect();
    Output { text: sections.join("\n"), json: json!(namespace) }
}

fn state(namespace: &Namespace) -> &'static str {
    if namespace.ready { "ready" } else { "starting" }
}

fn regions(namespace: &Namespace) -> String {
    if namespace.regions.is_empty() { "any".to_owned() } else { namespace.regions.join(",") }
}

fn port(namespace: &Namespace) -> String {
    namespace.port.map_or_else(|| "-".to_owned(), |port| port.to_string())
}

/// Command lines that reach the namespace through its first node.
fn connecting(namespace: &Namespace, is_tls: bool) -> Vec<String> {
    let Some(endpoint) = namespace.endpoints.first() else { return Vec::new() };
    let name = stdx::escape(&namespace.name);
    let tls = if is_tls { " --tls --cacert ca.crt" } else { "" };
    let client = |address: &str| {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let host = stdx::escape(host.trim_matches(['[', ']']));
        match namespace.layout {
            Layout::Coordination if is_tls => {
                format!("etcdctl --endpoints https://{} --cacert ca.crt", stdx::escape(address))
            }
            Layout::Coordination => format!("etcdctl --endpoints {}", stdx::escape(address)),
            Layout::Sharded => format!("redis-cli -c -h {host} -p {port}{tls}"),
            Layout::Single | Layout::System => format!("redis-cli -h {host} -p {port}{tls}"),
        }
    };
    let shared = client(&endpoint.shared_address);
    let mut lines: Vec<_> =
        endpoint.own_address.iter().map(|own| format!("Connect to its own port: {}", client(own))).collect();
    if namespace.built_in {
        lines.push(format!("Connect: {shared}"));
    } else if namespace.layout == Layout::Coordination {
        lines.push(format!("Log in as {name}/USER: {shared} --user {name}/root:PASSWORD"));
        lines.push("It has users of its own, and is open to all until `auth enable`.".to_owned());
    } else {
        lines.push(format!("Log in as {name}/USER: {shared} --user {name}/USER --pass PASSWORD"));
        lines.push(format!("Grant it to a user with the ACL rule namespaces={name}, home={name} or allnamespaces."));
    }
    lines
}
