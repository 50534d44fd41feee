//! `polder service`: the instances in the service registry, and their health.

use crate::admin::{Failure, Output, call};
use crate::cli::{RegisterArgs, ServiceArgs, ServiceCommand};
use crate::clock::millis;
use crate::table::{align, row, table_or};
use api::{
    ChangedInstance, CheckKind, Client, DeregisterInstance, HealthCounts, InstanceQuery, RegisterCheck,
    RegisterInstance, ServiceConsistency, ServiceDetail, ServiceInstance, ServiceList, ServiceQuery, SetMaintenance,
};
use serde_json::json;
use std::time::Duration;
use stdx::escape;

/// A table shows this many characters of a check's output or of a list of tags. `--json` has all.
const CELL_CHARS_MAX: usize = 100;

/// Runs the command.
pub fn run(args: ServiceArgs) -> Result<Output, Failure> {
    let (client, namespace) = (args.connection.client()?, args.namespace);
    let consistency = |stale: bool| stale.then_some(ServiceConsistency::Eventual);
    Ok(match args.command.unwrap_or(ServiceCommand::List { stale: false }) {
        ServiceCommand::List { stale } => {
            let list = list(&client, ServiceQuery { namespace, consistency: consistency(stale), after: None })?;
            Output { text: render_list(&list), json: json!(list) }
        }
        ServiceCommand::Show { name, health, stale } => {
            let query = InstanceQuery { namespace, consistency: consistency(stale), health, ..Default::default() };
            let service = show(&client, &name, query)?;
            Output { text: render_service(&service), json: json!(service) }
        }
        ServiceCommand::Register(args) => {
            let request = registration(namespace, *args)?;
            let unchecked = "is registered. It has no check, so it counts as passing until it is deregistered";
            let state = if request.checks.is_empty() { unchecked } else { "is registered" };
            changed(&call(&client, |client| client.register_instance(&request))?, state)
        }
        ServiceCommand::Deregister { id, node } => {
            let request = DeregisterInstance { namespace, node, id };
            changed(&call(&client, |client| client.deregister_instance(&request))?, "is deregistered")
        }
        ServiceCommand::Maintenance { id, node, reason, end } => {
            let request = SetMaintenance { namespace, node, id, enabled: !end, reason: reason.unwrap_or_default() };
            let state = if end { "has no maintenance of its own" } else { "is in maintenance" };
            changed(&call(&client, |client| client.set_maintenance(&request))?, state)
        }
    })
}

/// All pages of the list.
fn list(client: &Client, mut query: ServiceQuery) -> Result<ServiceList, Failure> {
    let mut all = call(client, |client| client.services(&query))?;
    while let Some(last) = all.services.last().filter(|_| all.more) {
        query.after = Some(last.name.clone());
        let page = call(client, |client| client.services(&query))?;
        all.services.extend(page.services);
        all.more = page.more;
    }
    Ok(all)
}

/// A service with all pages of its instances.
fn show(client: &Client, name: &str, mut query: InstanceQuery) -> Result<ServiceDetail, Failure> {
    let mut all = call(client, |client| client.service(name, &query))?;
    while let Some(last) = all.instances.last().filter(|_| all.more) {
        (query.after_node, query.after_id) = (Some(last.node.clone()), Some(last.id.clone()));
        let page = call(client, |client| client.service(name, &query))?;
        all.instances.extend(page.instances);
        all.more = page.more;
    }
    Ok(all)
}

fn registration(namespace: Option<String>, args: RegisterArgs) -> Result<RegisterInstance, Failure> {
    let (address, port) = args.address.map_or((None, None), |(host, port)| (Some(host), port));
    if port.zip(args.port).is_some_and(|(one, other)| one != other) {
        return Err(Failure::usage("--address and --port name different ports"));
    }
    let check = |kind, target, interval: Option<Duration>| RegisterCheck {
        kind,
        target,
        interval_ms: interval.map(millis),
        timeout_ms: args.timeout.map(millis),
        deregister_after_ms: args.deregister_after.map(millis),
    };
    let targets =
        [(CheckKind::Http, args.check_http), (CheckKind::Tcp, args.check_tcp), (CheckKind::Grpc, args.check_grpc)];
    let probes = targets.into_iter().filter_map(|(kind, target)| Some(check(kind, Some(target?), args.interval)));
    let checks = probes.chain(args.check_ttl.map(|ttl| check(CheckKind::Ttl, None, Some(ttl)))).collect();
    Ok(RegisterInstance {
        namespace,
        name: args.name,
        id: args.id,
        node: args.node,
        address,
        port: port.or(args.port).unwrap_or(0),
        tags: args.tags,
        meta: args.meta.into_iter().collect(),
        weight: args.weight,
        checks,
    })
}

fn changed(subject: &ChangedInstance, state: &str) -> Output {
    let node = escape(&subject.node);
    let text = match &subject.id {
        Some(id) => format!("Instance {} on node {node} {state}.\n", escape(id)),
        None => format!("Node {node} {state}.\n"),
    };
    Output { text, json: json!(subject) }
}

fn render_list(list: &ServiceList) -> String {
    let mut rows = vec![row([&"service", &"passing", &"warning", &"critical", &"maintenance", &"tags"])];
    rows.extend(list.services.iter().map(|service| {
        let HealthCounts { passing, warning, critical, maintenance } = service.counts;
        row([&service.name, &passing, &warning, &critical, &maintenance, &brief(&service.tags.join(","))])
    }));
    table_or(&rows, &format!("No services in the namespace {}.", escape(&list.namespace)))
}

fn render_service(service: &ServiceDetail) -> String {
    let (name, HealthCounts { passing, warning, critical, maintenance }) = (escape(&service.name), service.counts);
    let mut instances = vec![row([&"instance", &"node", &"address", &"health", &"weight", &"tags"])];
    let mut checks = vec![row([&"instance", &"node", &"check", &"health", &"output"])];
    for instance in &service.instances {
        let (id, node, tags) = (&instance.id, &instance.node, brief(&instance.tags.join(",")));
        instances.push(row([id, node, &endpoint(instance), &instance.health.name(), &instance.weight, &tags]));
        checks.extend(instance.checks.iter().map(|check| {
            let kind = if check.kind.is_empty() { &check.id } else { &check.kind };
            let what = check.target.as_ref().map_or_else(|| kind.clone(), |target| format!("{kind} {target}"));
            let what = if check.of_node { format!("{what} (of the node)") } else { what };
            row([id, node, &brief(&what), &check.health.name(), &brief(&check.output)])
        }));
    }
    let tables = [instances, checks].into_iter().filter(|rows| rows.len() > 1);
    let tables: String = tables.map(|rows| format!("\n{}\n", align(&rows).join("\n"))).collect();
    format!("{name}: {passing} passing, {warning} warning, {critical} critical, {maintenance} in maintenance\n{tables}")
}

fn endpoint(ServiceInstance { address, port, .. }: &ServiceInstance) -> String {
    match port {
        0 => address.clone(),
        _ if address.contains(':') => format!("[{address}]:{port}"),
        _ => format!("{address}:{port}"),
    }
}

fn brief(text: &str) -> String {
    let text = text.trim();
    match text.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None if text.is_empty() => "-".to_owned(),
        None => text.to_owned(),
    }
}
