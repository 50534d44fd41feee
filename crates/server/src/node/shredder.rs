//! Destroys subjects' keys for an erasure, and tells which backups that covers.

use super::Node;
use super::backups::{open_store, random};
use crate::clock;
use backup::{Archive, Error, Timeline};
use cluster::ClusterMap;
use erasure::{Coverage, Subject};
use shredding::KeyStore;

/// Timelines of one destination that a certificate names.
const TIMELINES_NAMED_MAX: usize = 5;

/// Makes subjects unreadable in all backups that are sealed with the cluster's subject keys. It may be repeated.
///
/// Every running job must have archived the deletion of their keys. Whatever it uploads later is sealed with a new key.
///
/// # Errors
/// Why the keys could not be destroyed.
pub async fn shred_subjects(node: &Node, subjects: &[Subject]) -> Result<Coverage, String> {
    let (map, names) = (node.shared.table().map.clone(), Vec::from_iter(subjects.iter().map(|s| s.name.clone())));
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // A shutdown does not wait for this thread, which may be stuck on the store.
    let started = std::thread::Builder::new().name("backup".into()).spawn(move || sender.send(shred(&map, &names)));
    started.map_err(|error| format!("no thread can be started: {error}"))?;
    receiver.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn shred(map: &ClusterMap, names: &[String]) -> Result<Coverage, Error> {
    if let Some(url) = &map.backups.subject_keys {
        let keys = KeyStore::open(open_store(url)?, map.backups.source)?;
        shredding::shred(&keys, map, names, clock::wall(), &mut random)?;
    }
    let mut coverage = Coverage::default();
    for url in map.backups.destinations() {
        match open_store(url).map_err(Error::from).and_then(|store| Archive::new(store, Vec::new()).timelines()) {
            Ok(timelines) => describe(map, url, &timelines, &mut coverage),
            Err(Error::NoBackup) => {}
            Err(error) => {
                coverage.not_covered.push(format!("The backups at {url}, which could not be listed: {error}."))
            }
        }
    }
    if let Some(url) = &map.backups.subject_keys {
        coverage
            .not_covered
            .push(format!("Copies, snapshots and earlier object versions of the subject keys at {url}."));
    }
    Ok(coverage)
}

fn describe(map: &ClusterMap, url: &str, timelines: &[Result<Timeline, Error>], coverage: &mut Coverage) {
    let (mut sealed, mut unsealed, mut older) = (Vec::new(), Vec::new(), Vec::new());
    for timeline in timelines {
        match timeline {
            Err(error) => coverage.not_covered.push(format!("A backup at {url} that could not be read: {error}.")),
            Ok(Timeline { name, summary, .. }) => match &summary.subject_keys {
                keys if keys.is_none() || *keys != map.backups.subject_keys => &mut unsealed,
                _ if shredding::predates_a_rule(summary, map) => &mut older,
                _ => &mut sealed,
            }
            .push(name.as_str()),
        }
    }
    let named = |timelines: &[&str]| {
        let more = timelines.len().saturating_sub(TIMELINES_NAMED_MAX);
        let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
        (!timelines.is_empty())
            .then(|| format!("backups {}{rest} at {url}", timelines[..timelines.len() - more].join(", ")))
    };
    coverage.covered.extend(named(&sealed).map(|backups| format!("The {backups}: the subject's key is destroyed.")));
    coverage.not_covered.extend(named(&older).map(|backups| {
        format!("What the {backups} stored before a privacy rule applied to it. The key of the rest is destroyed.")
    }));
    coverage.not_covered.extend(
        named(&unsealed).map(|backups| format!("The {backups}, which are not sealed with the cluster's subject keys.")),
    );
}
