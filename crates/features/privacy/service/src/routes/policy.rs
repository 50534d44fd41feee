//! Rules and legal holds.

use super::{current_map, erasures, identify};
use api::{
    AddLegalHold, AddPrivacyRule, Error, ErrorCode, LegalHold, PrivacyPolicy, PrivacyRule, RetentionRule, SetRetention,
};
use audit::Time;
use cluster::{AdminCommand, ClusterMap, PrivacyChange};
use erasure::Stage;
use host::Node;
use host::control::{commands, namespaces};
use stdx::WallMs;
use tokio::time::Instant;

pub fn get(node: &Node) -> PrivacyPolicy {
    describe(&node.shared.table().map)
}

pub(super) fn describe(map: &ClusterMap) -> PrivacyPolicy {
    let name = |namespace| map.namespaces.get(&namespace).map(|record| record.name.clone()).unwrap_or_default();
    let rules = map.privacy.rules.iter().map(|(&id, rule)| PrivacyRule {
        id,
        namespace: name(rule.namespace),
        pattern: rule.pattern.clone(),
        since: Time(WallMs(rule.since_ms)),
    });
    let retention = map.privacy.retention.iter().map(|(&id, rule)| RetentionRule {
        id,
        namespace: name(rule.namespace),
        pattern: rule.limit.pattern.clone(),
        max_age_seconds: rule.limit.max_age_ms / 1_000,
    });
    let holds = map.privacy.holds.iter();
    let holds =
        holds.map(|(&id, hold)| LegalHold { id, pseudonym: hold.pseudonym.clone(), reason: hold.reason.clone() });
    PrivacyPolicy { rules: rules.collect(), retention: retention.collect(), holds: holds.collect() }
}

pub async fn add_rule(
    node: &Node,
    AddPrivacyRule { namespace, pattern }: AddPrivacyRule,
) -> Result<PrivacyPolicy, Error> {
    commit(node, PrivacyChange::AddRule { namespace, pattern }).await
}

pub async fn set_retention(node: &Node, request: SetRetention) -> Result<PrivacyPolicy, Error> {
    let SetRetention { namespace, pattern, max_age_seconds } = request;
    let limit = privacy::Retention { pattern, max_age_ms: max_age_seconds.saturating_mul(1_000) };
    commit(node, PrivacyChange::SetRetention { namespace, limit }).await
}

pub async fn add_hold(node: &Node, AddLegalHold { subject, reason }: AddLegalHold) -> Result<PrivacyPolicy, Error> {
    let pseudonym = identify(node, &subject).await?;
    if current_map(node).await?.cluster_version.allows(cluster::Feature::Resilience) {
        let unavailable = || Error::new(ErrorCode::Unavailable, "the system shard did not store the hold's key");
        crate::job::legal_holds::store_key(node).await.ok_or_else(unavailable)?;
    }
    commit(node, PrivacyChange::AddHold(cluster::LegalHold { pseudonym, reason })).await
}

pub async fn remove_rule(node: &Node, id: &str) -> Result<(), Error> {
    let id = known_id(id, "privacy rule", &current_map(node).await?.privacy.rules)?;
    // Their certificates name the rule, so their history and backups must still be found by it.
    if erasures::count(node, &[Stage::Deleting, Stage::Shredding]).await? > 0 {
        let why = "erasures still need the rule; see `polder privacy erasures`";
        return Err(Error::new(ErrorCode::ChangeInProgress, why));
    }
    commit(node, PrivacyChange::Remove(id)).await.map(drop)
}

pub async fn remove_retention(node: &Node, id: &str) -> Result<(), Error> {
    let id = known_id(id, "retention rule", &current_map(node).await?.privacy.retention)?;
    commit(node, PrivacyChange::Remove(id)).await.map(drop)
}

pub async fn remove_hold(node: &Node, id: &str) -> Result<(), Error> {
    let map = current_map(node).await?;
    let id = known_id(id, "legal hold", &map.privacy.holds)?;
    node.describe_change(|event| event.with_detail(&map.privacy.holds[&id].pseudonym));
    commit(node, PrivacyChange::Remove(id)).await.map(drop)
}

fn known_id<T>(id: &str, kind: &str, entries: &std::collections::BTreeMap<u64, T>) -> Result<u64, Error> {
    let known = id.parse().ok().filter(|id| entries.contains_key(id));
    known.ok_or_else(|| Error::new(ErrorCode::PrivacyRuleNotFound, format!("there is no {kind} with the ID {id:?}")))
}

/// Commits a change, and waits until every reachable node knows it.
async fn commit(node: &Node, change: PrivacyChange) -> Result<PrivacyPolicy, Error> {
    let (before, command) = (current_map(node).await?.privacy.version, AdminCommand::Privacy { change });
    commands::run(node, &command).await?;
    let committed = Instant::now();
    // A concurrent change may undo this one before this node has seen it.
    let is_superseded = |map: &ClusterMap| map.privacy.version > before && committed.elapsed() > commands::MAP_LAG_MAX;
    let is_shown = |map: &ClusterMap| !matches!(map.after(&command), Ok(Some(_)));
    namespaces::await_map(node, "the privacy policy", &|map| is_superseded(map) || is_shown(map)).await?;
    Ok(get(node))
}
