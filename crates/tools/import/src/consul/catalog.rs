//! Copies the catalog: nodes with their names and addresses, their instances, and the checks of both.

use super::Report;
use super::client::{Client, segment};
use crate::Error;
use serde_json::{Value, json};

/// The services of the servers themselves. The target has its own.
const OWN_SERVICES: [&str; 2] = ["consul", "polder"];
const AGENT_CHECK: &str = "serfHealth";

/// One node of the source.
struct Node<'a> {
    record: &'a Value,
    checks: Vec<Value>,
    target: Option<&'a Client<'a>>,
}

fn text<'v>(record: &'v Value, field: &str) -> &'v str {
    record[field].as_str().unwrap_or_default()
}

/// The address and the port of an instance.
fn endpoint<'v>(node: &'v Value, service: &'v Value) -> (&'v str, u64) {
    let holder = if text(service, "Address").is_empty() { node } else { service };
    (text(holder, "Address"), service["Port"].as_u64().unwrap_or(0))
}

/// Without a target it only reads.
pub fn copy(
    source: &Client<'_>,
    target: Option<&Client<'_>>,
    replaces: bool,
    report: &mut Report,
) -> Result<(), Error> {
    let records: Vec<Value> = source.get("catalog/nodes")?;
    source.control.begin("nodes", records.len() as u64);
    for record in &records {
        let (name, path) = (text(record, "Node"), segment(text(record, "Node")));
        let listed: Value = source.get(&format!("catalog/node/{path}"))?;
        let known: Option<Value> = target.map(|target| target.get(&format!("catalog/node/{path}"))).transpose()?;
        let known = known.filter(|_| !replaces).unwrap_or_default();
        let mut checks: Vec<Value> = source.get(&format!("health/node/{path}"))?;
        let has_agent = checks.iter().any(|check| check["CheckID"] == AGENT_CHECK);
        // A failed one stays, so that the instances of a dead host do not come back as healthy.
        checks.retain(|check| check["CheckID"] != AGENT_CHECK || check["Status"] != "passing");
        let services = listed["Services"].as_object().into_iter().flat_map(|services| services.values());
        let services: Vec<_> = services.filter(|service| !OWN_SERVICES.contains(&text(service, "Service"))).collect();
        let node = Node { record, checks, target };
        if known.is_null() && (!has_agent || !services.is_empty()) {
            node.register(&format!("node {name}"), None, report)?;
        }
        for service in services {
            let id = text(service, "ID");
            let is_there = !known["Services"][id].is_null()
                || node.is_taken_over(service)?
                || node.register(&format!("instance {id} on {name}"), Some(service), report)?;
            report.instances += u64::from(is_there);
        }
        source.control.advance(1);
    }
    Ok(())
}

impl Node<'_> {
    /// Whether the instance's host has registered it on the target, under another node's name. A copy would stay healthy
    /// after the instance has failed.
    fn is_taken_over(&self, service: &Value) -> Result<bool, Error> {
        let Some(target) = self.target else { return Ok(false) };
        let filter = segment(&format!("Service.ID == {}", service["ID"]));
        let answer =
            target.send(&format!("health/service/{}?filter={filter}", segment(text(service, "Service"))), None)?;
        // The registration reports a name that the target refuses.
        let entries: Vec<Value> = if answer.refusal().is_some() { Vec::new() } else { target.json(&answer)? };
        Ok(entries.iter().any(|entry| {
            let (node, mut checks) = (&entry["Node"], entry["Checks"].as_array().into_iter().flatten());
            // Imported nodes have no passing one.
            let has_agent = checks.any(|check| check["CheckID"] == AGENT_CHECK && check["Status"] == "passing");
            let is_same_host = node["Address"] == self.record["Address"];
            has_agent && (is_same_host || endpoint(node, &entry["Service"]) == endpoint(self.record, service))
        }))
    }

    /// Registers an instance, or else the node, with its checks. Returns whether the target has taken it.
    fn register(&self, what: &str, service: Option<&Value>, report: &mut Report) -> Result<bool, Error> {
        if service.is_some_and(|service| !text(service, "Kind").is_empty()) {
            report.omit(what, "it is a proxy or gateway of the service mesh");
            return Ok(false);
        }
        let id = service.map_or("", |service| text(service, "ID"));
        let checks: Vec<_> = self.checks.iter().filter(|check| text(check, "ServiceID") == id).map(portable).collect();
        let entry = json!({
            "Node": self.record["Node"],
            "ID": self.record["ID"],
            "Address": self.record["Address"],
            "TaggedAddresses": self.record["TaggedAddresses"],
            "NodeMeta": self.record["Meta"],
            "Service": service,
            "Checks": checks,
        });
        let send = |target: &Client<'_>| target.send("catalog/register", Some(entry.to_string().as_bytes()));
        if let Some(why) = self.target.map(send).transpose()?.and_then(|answer| answer.refusal()) {
            report.omit(what, &why);
            return Ok(false);
        }
        report.checks += checks.len() as u64;
        report.frozen_checks += checks.iter().filter(|check| check["Definition"].is_null()).count() as u64;
        Ok(true)
    }
}

/// A check without its definition, unless Polder can run that.
fn portable(check: &Value) -> Value {
    let definition = &check["Definition"];
    let has_target = ["HTTP", "TCP", "GRPC"].iter().any(|kind| !text(definition, kind).is_empty());
    let is_run = has_target && !["", "0s"].contains(&text(definition, "Interval"));
    let fields =
        ["CheckID", "Name", "Status", "Notes", "Output", "ServiceID"].into_iter().chain(is_run.then_some("Definition"));
    Value::Object(fields.map(|field| (field.to_owned(), check[field].clone())).collect())
}
