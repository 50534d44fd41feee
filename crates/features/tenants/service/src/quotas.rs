//! Quotas and fair shares in the admin API and in metrics.

use access::{OIDC_PREFIX, ROOT_USER};
use api::{Error, ErrorCode, QuotaLimit, QuotaList, SetFairShares, UpdateQuota};
use cluster::{AdminCommand, QuotaChange, QuotaHolder};
use host::Node;
use host::admin::Scope;
use host::admin::handlers::commit_policy;
use telemetry::Registry;
use tenancy::QuotaStatus;

/// The limits that have metrics: those that are used most.
const LIMIT_SERIES_MAX: usize = 200;

pub fn list(node: &Node) -> QuotaList {
    let (map, records) = (node.shared.table().map.clone(), node.gateway.tenants.record_sizes());
    let describe = |QuotaStatus { holder, resource, limit, used }| {
        let (kind, name) = holder.parts();
        let namespace = map.namespace(name).filter(|_| resource == cluster::Resource::Storage);
        let stored_responses = namespace.and_then(|(id, _)| records.get(&id).copied()).unwrap_or(0);
        let (resource, unit) = (resource.name().to_owned(), resource.unit().to_owned());
        QuotaLimit { kind: kind.to_owned(), name: name.to_owned(), resource, unit, limit, used, stored_responses }
    };
    let limits = node.gateway.tenants.quota_statuses().into_iter().map(describe).collect();
    QuotaList { fair_shares: !map.quotas.fair_shares_off, limits }
}

/// For a tenant's admin, the quotas of its namespaces and its users.
pub fn list_within(node: &Node, scope: &Scope) -> QuotaList {
    let (mut quotas, users) = (list(node), node.gateway.users.get());
    if let Some(tenant) = scope.tenant() {
        let owns_user = |name: &str| users.get(name.as_bytes()).is_some_and(|user| tenant.owns_user(user));
        quotas
            .limits
            .retain(|limit| if limit.kind == "user" { owns_user(&limit.name) } else { tenant.has(&limit.name) });
    }
    quotas
}

pub async fn update_namespace(node: &Node, name: &str, request: UpdateQuota) -> Result<QuotaList, Error> {
    update(node, QuotaHolder::Namespace(name.to_owned()), request).await
}

/// A misspelt name would limit nobody, so it is refused. The quota of a deleted user can still be removed.
pub async fn update_user(node: &Node, name: &str, request: UpdateQuota) -> Result<QuotaList, Error> {
    let is_stored = node.gateway.users.get().get(name.as_bytes()).is_some();
    let is_known = is_stored || name.as_bytes() == ROOT_USER || name.as_bytes().starts_with(OIDC_PREFIX);
    if !is_known && !node.shared.table().map.quotas.users.contains_key(name) {
        return Err(Error::new(ErrorCode::UserNotFound, format!("there is no user {name:?}")));
    }
    update(node, QuotaHolder::User(name.to_owned()), request).await
}

async fn update(node: &Node, holder: QuotaHolder, request: UpdateQuota) -> Result<QuotaList, Error> {
    commit(node, QuotaChange::Set { holder: holder.clone(), limits: request.limits() }).await?;
    let mut quotas = list(node);
    quotas.limits.retain(|limit| (limit.kind.as_str(), limit.name.as_str()) == holder.parts());
    Ok(quotas)
}

pub async fn set_fair_shares(node: &Node, request: SetFairShares) -> Result<QuotaList, Error> {
    commit(node, QuotaChange::FairShares(request.enabled)).await.map(|()| list(node))
}

/// Commits a change, and waits until every reachable node enforces it.
async fn commit(node: &Node, change: QuotaChange) -> Result<(), Error> {
    commit_policy(node, "the quotas", AdminCommand::Quotas { change }).await
}

/// Adds the limits, their use, and what this node has held back.
pub fn collect(node: &Node, metrics: &mut Registry) {
    let mut limits = list(node).limits;
    let part_used = |limit: &QuotaLimit| limit.used.unwrap_or(0) as f64 / limit.limit as f64;
    limits.sort_by(|a, b| part_used(b).total_cmp(&part_used(a)));
    limits.truncate(LIMIT_SERIES_MAX);
    let mut gauges = metrics.gauges("polder_quota_limit", "The limits of namespaces and users.");
    limits.iter().for_each(|limit| gauges.set(&labels(limit), limit.limit));
    let mut gauges = metrics.gauges("polder_quota_used", "The use of each quota on all nodes together.");
    for limit in &limits {
        limit.used.iter().for_each(|used| gauges.set(&labels(limit), *used));
    }
    let throttling = node.gateway.tenants.throttling();
    let mut delayed =
        metrics.counters("polder_requests_delayed_total", "Requests that waited for a quota or a fair_share.");
    delayed.set(&[("cause", "quota")], throttling.delayed_by_quota);
    delayed.set(&[("cause", "fair_share")], throttling.delayed_by_fair_share);
    let help = "Requests and connections refused as THROTTLED.";
    metrics.counter("polder_requests_throttled_total", help, throttling.refused);
    let help = "Tenants that this node slows down for their fair share.";
    metrics.gauge("polder_tenants_paced", help, throttling.paced.len());
}

fn labels(limit: &QuotaLimit) -> [(&'static str, &str); 3] {
    [("kind", &limit.kind), ("name", &limit.name), ("resource", &limit.resource)]
}
