//! Privacy in the admin API.
//!
//! Invariant: audit records, log lines and the cluster map name a subject only by its pseudonym.

pub mod erasures;
pub mod export;
pub mod policy;
pub mod reach;
pub mod report;
pub mod tags;
mod values;

use crate::job::{PAUSE, Shards};
use api::{Error, ErrorCode};
use cluster::{ClusterMap, Control, ErasureMessage, Feature, Refusal};
use command::Reply;
use erasure::{Command, Message};
use erasure_job::shards;
use host::Node;
use host::admin::Scope;
use host::admin::handlers::invalid;
use host::control::{commands, namespaces};
use host::mailbox::Answer;
use privacy::{Action, PseudonymKey, Target};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;
use tokio::time::Instant;

/// How long a request waits for a shard that is applying new rules.
const INDEX_WAIT: Duration = Duration::from_secs(3);

fn check_version(map: &ClusterMap) -> Result<(), Error> {
    if map.cluster_version.allows(Feature::Privacy) { Ok(()) } else { Err((&Refusal::NotYet(Feature::Privacy)).into()) }
}

/// The newest cluster map. An older one could lack a rule or a hold.
async fn current_map(node: &Node) -> Result<Arc<ClusterMap>, Error> {
    let map = namespaces::catch_up_with_leader(node).await?;
    check_version(&map).map(|()| map)
}

/// Fails unless the cluster version has previews, and erasures and holds in single namespaces.
fn check_scopes(map: &ClusterMap) -> Result<(), Error> {
    map.cluster_version
        .allows(Feature::PrivacyScopes)
        .then_some(())
        .ok_or((&Refusal::NotYet(Feature::PrivacyScopes)).into())
}

/// The namespace to which a request about a subject is limited. It exists, and the request's audit record names it.
fn choose_namespace(
    node: &Node,
    map: &ClusterMap,
    scope: &Scope,
    named: Option<String>,
) -> Result<Option<String>, Error> {
    let Some(name) = scope.choose(named)? else { return Ok(None) };
    if map.namespace(&name).is_none_or(|(_, record)| record.layout == cluster::Layout::System) {
        return Err((&Refusal::NoNamespace(name)).into());
    }
    node.audit.describe_change(|event| event.in_namespace(&name));
    Ok(Some(name))
}

/// The shards of one namespace, or with `None` of all.
fn targets_in(map: &ClusterMap, namespace: Option<&str>) -> Vec<Target> {
    let mut targets = map.privacy.targets(&map.namespaces, &map.shards);
    targets.retain(|target| namespace.is_none_or(|name| name == target.namespace));
    // A joining site has nothing of its own.
    targets.retain(|target| site_state(map, target) != Some(cluster::SiteState::Joining));
    targets
}

fn site_state(map: &ClusterMap, target: &Target) -> Option<cluster::SiteState> {
    Some(map.site(map.shards.get(&target.shard)?.namespace)?.state)
}

/// Whether a target takes the writes of clients.
fn serves(map: &ClusterMap, target: &Target) -> bool {
    site_state(map, target).is_none_or(|state| state == cluster::SiteState::Serving)
}

fn to_ledger(command: Command) -> Control {
    Control::Erasure(ErasureMessage(Message::Ledger(command).encode()))
}

fn from_ledger<T: DeserializeOwned>(answer: Answer) -> Result<T, Error> {
    let decoded = match answer.map_err(commands::unavailable)? {
        Reply::Error(why) => return Err(Error::new(ErrorCode::Conflict, why.trim_start_matches("ERR "))),
        Reply::Bulk(json) => serde_json::from_slice(&json).ok(),
        _ => None,
    };
    decoded.ok_or_else(|| Error::new(ErrorCode::Internal, "the leader's answer is malformed"))
}

/// Sends a command to the ledger of erasures.
pub async fn ledger<T: DeserializeOwned>(node: &Node, command: Command) -> Result<T, Error> {
    check_version(&node.shared.table().map)?;
    from_ledger(node.ask_leader(ShardId::SYSTEM, to_ledger(command)).await)
}

/// The cluster's key of pseudonyms, which is created at its first use.
pub async fn pseudonym_key(node: &Node) -> Result<PseudonymKey, Error> {
    let offered = host::keys::random().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    ledger(node, Command::PseudonymKey(offered)).await.map(PseudonymKey)
}

/// Checks a subject's name, and returns its pseudonym. The request's audit record gets that as its key.
async fn identify(node: &Node, subject: &str) -> Result<String, Error> {
    privacy::check_subject(subject).map_err(invalid)?;
    let pseudonym = pseudonym_key(node).await?.pseudonym(subject.as_bytes()).to_string();
    node.audit.describe_change(|event| event.with_key(&pseudonym));
    Ok(pseudonym)
}

/// Records a request before it reads or changes a data shard.
async fn audit_start(node: &Node) -> Result<(), Error> {
    node.audit.record_start().await.map_err(|error| Error::new(ErrorCode::Unavailable, error.to_string()))
}

async fn ask_shard(node: &Node, target: &Target, subject: &str, action: Action) -> Result<privacy::Answer, Error> {
    let (cluster, deadline) = (Shards(node), Instant::now() + INDEX_WAIT);
    loop {
        match shards::ask(&cluster, target, subject, action.clone()).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
            answer => return answer.map_err(|why| Error::new(ErrorCode::Unavailable, why)),
        }
    }
}
