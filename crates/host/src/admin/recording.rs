//! Audit records of the admin port.
//!
//! Invariant: every operation that `Operation::is_read`, `continues_restore` or `audits_itself` does not exempt runs inside [`recorded`], so a new one is recorded by default.

use super::access::Caller;
use crate::{Node, clock};
use api::{Error, ErrorCode, Operation};
use audit::{Actor, Category, Event, Outcome, Port};
use cluster::{AdminCommand, ClusterMap};
use serde_json::Value;
use std::collections::BTreeSet;

/// Fields of commands that hold a join token or its digest.
const SECRET_FIELDS: [&str; 2] = ["token", "digest"];

/// Runs an operation and records it. `name` is the one in its path.
pub async fn recorded<T>(
    node: &Node,
    caller: &Caller,
    (operation, name): (Operation, &str),
    body: &[u8],
    work: impl Future<Output = T>,
    outcome: impl FnOnce(&T) -> Outcome,
) -> T {
    if operation == Operation::QueryAudit && node.gateway.audit.is_enabled() {
        let event = node.gateway.audit.stamp(event(caller, Some(operation)), clock::wall());
        node.gateway.audit.recorder().record_repeated(event);
    }
    if operation.is_read() || operation.continues_restore() || operation.audits_itself() {
        return work.await;
    }
    let mut event = event(caller, Some(operation));
    if !name.is_empty() {
        event = event.with_key(if access::looks_like_token(name.as_bytes()) { "(redacted)" } else { name });
    }
    // A tenant's admin reads the records of its namespaces, which so include its own commands.
    let managed = || Some(caller.scope(operation).tenant()?.list());
    let namespaces = namespaces_of(&node.shared.table().map, operation, name, body);
    let namespaces = namespaces.or_else(|| operation.is_for_tenants().then(managed)?).unwrap_or_default();
    event = event.in_namespace(&namespaces);
    if matches!(operation, Operation::UpdateNamespaceQuota | Operation::UpdateUserQuota)
        && let Ok(request) = api::parse_body::<api::UpdateQuota>(body)
    {
        // Null removes a limit, so it stays in the record.
        event = event.with_detail(serde_json::json!(request).to_string());
    }
    // Parsed first, so that a key sent in a field of its own stays out of the record.
    if let (Operation::RotateKeys, Ok(request)) = (operation, api::parse_body::<api::RotateKeys>(body)) {
        event = with_parameters(event, serde_json::json!(request));
    }
    if has_public_body(operation)
        && let Ok(body) = serde_json::from_slice(body)
    {
        event = with_parameters(event, body);
    }
    node.audit.record_change(event, work, outcome).await
}

/// The namespaces that an operation names in its path, in a list, or by the ID of a restore or a rule. Commas separate them.
fn namespaces_of(map: &ClusterMap, operation: Operation, name: &str, body: &[u8]) -> Option<String> {
    use Operation::*;
    let name_of = |id| map.namespaces.get(&id).map(|namespace| namespace.name.clone());
    let joined = |names: BTreeSet<String>| Some(Vec::from_iter(names).join(","));
    let listed = |pointer: &str| {
        let body: Value = serde_json::from_slice(body).ok()?;
        let items = body.get("namespaces")?.as_array()?.iter();
        joined(items.filter_map(|item| item.pointer(pointer)?.as_str().map(str::to_owned)).collect())
    };
    match operation {
        UpdateNamespace | DeleteNamespace | UpdateNamespaceQuota | SetBudget | DeleteBudget => Some(name.to_owned()),
        StartBackup => listed(""),
        BeginRestore | BeginDrill => listed("/name"),
        StartRestoreJob => listed("/target"),
        PublishRestore | CancelRestore => {
            let shards = map.restore_shards(name.parse().ok()?);
            joined(shards.filter_map(|(shard, _)| name_of(map.namespace_of(shard)?)).collect())
        }
        RemovePrivacyRule => name_of(map.privacy.rules.get(&name.parse().ok()?)?.namespace),
        RemoveRetention => name_of(map.privacy.retention.get(&name.parse().ok()?)?.namespace),
        RemoveLegalHold => map.privacy.holds.get(&name.parse().ok()?)?.namespace.clone(),
        RemoveAuditRule => map.audit.rules.get(&name.parse().ok()?)?.namespace.clone(),
        _ => None,
    }
}

/// The operations whose bodies are known to hold no secret. Changes of users are described where they are submitted.
fn has_public_body(operation: Operation) -> bool {
    use Operation::*;
    matches!(operation, StartBackup | StartRestoreJob | UpdateAlertRule | CreateSilence | SetLogLevel)
        || matches!(operation, UpdateMetering | SetPrices | SetBill | SetBudget | AddPrivacyRule | SetRetention)
        || matches!(
            operation,
            CreateNamespace
                | UpdateNamespace
                | SetFairShares
                | RunCommand
                | CreateToken
                | ForceLeaders
                | UpdateAuditPolicy
                | AddAuditRule
        )
}

/// Adds the fields of a JSON body. The name of a command becomes the action.
fn with_parameters(mut event: Event, body: Value) -> Event {
    let Value::Object(mut fields) = body else { return event };
    fields.retain(|name, value| !value.is_null() && !SECRET_FIELDS.contains(&name.as_str()));
    if let Some(Value::String(command)) = fields.remove("command").or_else(|| fields.remove("order")) {
        event.action = command.into();
    }
    if let Some(Value::String(namespace)) = fields.get("namespace").or_else(|| fields.get("name")) {
        event = event.in_namespace(namespace);
    }
    if fields.is_empty() { event } else { event.with_detail(Value::Object(fields).to_string()) }
}

/// Describes a command that came through an unversioned route.
pub fn describe_command(node: &Node, command: &AdminCommand) {
    describe(node, serde_json::to_value(command).unwrap_or_default());
}

/// Describes the request to an unversioned route by its parameters.
pub fn describe(node: &Node, parameters: Value) {
    node.audit.describe_change(|event| with_parameters(event, parameters));
}

/// Records a request that was refused for lack of credentials or of a right. `operation` is `None` for an unknown path.
pub fn denied(node: &Node, caller: &Caller, operation: Option<Operation>) {
    node.audit.record(event(caller, operation).with_outcome(Outcome::Denied));
}

/// The record of an operation by a caller.
pub fn event(caller: &Caller, operation: Option<Operation>) -> Event {
    let actor = match &caller.identity {
        Some(identity) => gateway::audit::actor(identity, &caller.address, Port::Http),
        None => Actor::anonymous(&caller.address, Port::Http),
    };
    Event::new(actor, Category::Admin, &operation.map_or_else(|| "unknown".to_owned(), Operation::action))
}

/// The outcome of an operation of the API.
pub fn outcome_of<T>(result: &Result<T, Error>) -> Outcome {
    result.as_ref().map_or_else(outcome_of_error, |_| Outcome::Success)
}

/// The outcome of an operation that has failed.
pub(crate) fn outcome_of_error(error: &Error) -> Outcome {
    if error.code == ErrorCode::OutcomeUnknown { Outcome::Unknown } else { outcome_of_status(error.code.status()) }
}

/// The outcome that an HTTP status stands for.
pub fn outcome_of_status(status: u16) -> Outcome {
    match status {
        200..300 => Outcome::Success,
        401 | 403 => Outcome::Denied,
        _ => Outcome::Failure,
    }
}
