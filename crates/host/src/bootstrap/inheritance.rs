//! A node with an empty data directory inherits the cluster's shared settings before it applies. So a node that cannot use them
//! is refused before it has spent its token or changed the cluster map.

use super::offer::{self, Offer};
use super::{
    NO_MEMBER, Round, Verdict, WaitReason, cluster_version, evaluate, query_hello, roles, run_rounds, waiting_for,
};
use crate::datadir::Decision;
use crate::error::StartError;
use crate::net::{Listener, Transport};
use crate::tasks;
use cluster::{BackupSpec, Feature};
use config::{Config, Inherited, Join, Sources};
use protocol::peer::{DirectoryStatus, Hello};
use std::ops::ControlFlow;
use stdx::escape;

const REMEDY: &str =
    "provide that as on the other nodes, and start it again; with join.inherit = false it joins as it is";

/// Tries a backup job's stores and keys from this node, given the ID of the cluster that owns them. It blocks, and returns the
/// reason for which the node could never take part.
pub type BackupCheck = fn(&BackupSpec, u64) -> Option<String>;

/// Waits until it is known whether the node joins a cluster, and adds that cluster's settings to `config`. Returns them.
///
/// # Errors
/// `Refused` if the node cannot work like the others, `Outdated` if this release does not know the cluster version.
pub async fn inherit(
    config: &mut Config,
    directory: u64,
    listener: &Listener,
    reason: &WaitReason,
    check_backups: BackupCheck,
) -> Result<Inherited, StartError> {
    let Some(sources) = config.encryption.sources.clone().filter(|_| config.inherits) else { return Ok(Vec::new()) };
    let (own, status) = (config.clone(), DirectoryStatus { directory, ..DirectoryStatus::default() });
    let offer = run_rounds(&own, &status, listener, reason, || find_offer(&own, listener.transport(), &status)).await?;
    let Some(offer) = offer else { return Ok(Vec::new()) };
    let accepted = tasks::blocking(move || accept(&offer, &own, &sources, check_backups)).await;
    let (extended, inherited) =
        accepted.map_err(|why| StartError::Refused(format!("{}\n    {REMEDY}", escape(&why))))?;
    if !inherited.is_empty() {
        let settings = inherited.iter().map(|(key, _)| *key).collect::<Vec<_>>().join(", ");
        tracing::info!(event = "settings-inherited", settings, "inherited settings from the cluster");
    }
    *config = extended;
    Ok(inherited)
}

/// There is no offer for an initial member of a new cluster, or below the cluster version that has them.
async fn find_offer(config: &Config, transport: &Transport, status: &DirectoryStatus) -> Round<Option<Offer>> {
    let members = roles::query_versions(config, transport, status).await;
    cluster_version(config.cluster_version_max, &members.hellos)?;
    match evaluate(config.node.0, config.peers.keys(), status.directory, &members.statuses()) {
        Verdict::Decided(Decision::Join(_)) => {}
        Verdict::AllEmpty(_) | Verdict::Waits(_) if config.join != Join::default() => {
            return members.keep_waiting(NO_MEMBER);
        }
        Verdict::Waits(missing) => return members.keep_waiting(waiting_for(&missing)),
        Verdict::Decided(Decision::Bootstrap(_)) | Verdict::AllEmpty(_) => return Ok(ControlFlow::Break(None)),
    }
    let offers = |theirs: &&Hello| {
        theirs.directory_status.bootstrapped
            && theirs.directory_status.cluster_version.min(theirs.cluster_version_max).allows(Feature::SharedSettings)
    };
    let listed = |theirs: &Hello| config.peers.get(&theirs.node.0).filter(|_| theirs.node != config.node);
    let address = |theirs: &Hello| listed(theirs).map(|record| &record.peer).or(config.join.address.as_ref());
    let addresses: Vec<&String> = members.hellos.values().filter(offers).filter_map(address).collect();
    if addresses.is_empty() {
        return Ok(ControlFlow::Break(None));
    }
    for address in addresses {
        let offer = offer::request(transport, address, &query_hello(config, status.clone())).await;
        if offer.as_ref().is_some_and(|offer| !offer.is_gateway || config.is_gateway()) {
            return Ok(ControlFlow::Break(offer));
        }
    }
    members.keep_waiting("no member has sent the cluster's settings yet")
}

/// Blocks on files, the key service and the backup store.
fn accept(
    offer: &Offer,
    own: &Config,
    sources: &Sources,
    check_backups: BackupCheck,
) -> Result<(Config, Inherited), String> {
    let applied = offer.settings.apply(own, sources);
    if own.is_gateway() {
        // A gateway joins at every start, so a change on the members must not keep it down.
        return applied.or_else(|why| {
            tracing::warn!(why, "this gateway inherits only the settings that need no file");
            offer.settings.clone().without_files().apply(own, sources)
        });
    }
    let (config, inherited) = applied?;
    match (&config.encryption.key, &offer.master_key) {
        (None, _) if offer.settings.is_encrypted() => {
            return Err("the cluster is encrypted, and this node's `encryption.key` is empty".into());
        }
        (Some(url), Some(expected)) if own.encryption.key.is_none() => {
            let found = remote::master_key::open(url).map_err(|error| error.to_string())?.name();
            if found != *expected {
                return Err(format!("{url} holds the master key {found}, and the cluster's is {expected}"));
            }
        }
        _ => {}
    }
    // Neither an outage of the store nor a member that has lost its disk is a reason to hold up a repair.
    if let Some((spec, source)) = offer.schedule.as_ref().filter(|_| config.join.token.is_some())
        && let Some(error) = check_backups(spec, *source)
    {
        return Err(format!("it cannot take part in the backups to {}: {error}", spec.destination));
    }
    Ok((config, inherited))
}
