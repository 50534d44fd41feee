//! Destroys subjects' keys for an erasure, and tells which backups that covers.

use super::{open_store, random};
use backup::{Archive, Error};
use cluster::ClusterMap;
use erasure::{Coverage, Subject};
use host::{Node, clock, tasks};
use shredding::KeyStore;
use stdx::WallMs;

/// Timelines of one destination that a certificate names.
const TIMELINES_NAMED_MAX: usize = 5;

/// Makes subjects unreadable in all backups that are sealed with the cluster's subject keys. It may be repeated.
/// The subjects have the same namespace.
///
/// Every running job must have archived the deletion of their keys. Whatever it uploads later is sealed with a new key.
///
/// # Errors
/// Why the keys could not be destroyed.
pub async fn shred_subjects(node: &Node, subjects: &[Subject]) -> Result<Coverage, String> {
    let (map, names) = (node.shared.table().map.clone(), Vec::from_iter(subjects.iter().map(|s| s.name.clone())));
    let namespace = subjects.first().and_then(|subject| subject.namespace.clone());
    let shredded = tasks::on_thread("backup", move || shred(&map, &names, namespace.as_deref())).await;
    shredded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn shred(map: &ClusterMap, names: &[String], namespace: Option<&str>) -> Result<Coverage, Error> {
    let (now, mut coverage, mut fingerprint) = (clock::wall(), Coverage::default(), None);
    if let Some(url) = &map.backups.subject_keys {
        check_sole_user(map, now)?;
        let keys = KeyStore::open(open_store(url)?, map.backups.source)?;
        shredding::shred(&keys, map, (names, namespace), now, &mut random)?;
        fingerprint = Some(keys.fingerprint());
        coverage.not_covered.extend([
            format!("Copies, snapshots, and earlier or soft-deleted object versions of the subject keys at {url}."),
            "What backups archived of a key after its rule or tag was removed, changed or flushed.".to_owned(),
        ]);
    }
    for url in map.backups.destinations() {
        let inspected = open_store(url).map_err(Error::from).and_then(|store| {
            let archive = Archive::new(store, Vec::new());
            archive.check_claim(map.backups.source)?;
            archive.note_erasure(fingerprint.as_deref(), now)?;
            describe(map, (url, &archive), namespace, &mut coverage)
        });
        if let Err(error) = inspected {
            coverage.not_covered.push(format!("Any backups at {url}, which could not be inspected: {error}."));
        }
    }
    coverage.not_covered.push(
        "Backups that are not named here, such as those of a cluster that this one was restored from.".to_owned(),
    );
    Ok(coverage)
}

/// Refuses while a copy of the cluster needs the subject keys: it has not erased these subjects.
fn check_sole_user(map: &ClusterMap, now: WallMs) -> Result<(), Error> {
    for url in map.backups.destinations() {
        let archive = open_store(url).map(|store| Archive::new(store, Vec::new())).map_err(Error::from);
        match archive.and_then(|archive| archive.shared_subject_keys(&map.backups, now)) {
            Ok(Some(why)) => return Err(Error::SubjectKeys(why)),
            Err(error) if map.backups.histories.open_forks().next().is_some() => return Err(error),
            // The certificate names a destination that cannot be read.
            Ok(None) | Err(_) => {}
        }
    }
    Ok(())
}

fn describe(
    map: &ClusterMap,
    (url, archive): (&str, &Archive),
    namespace: Option<&str>,
    coverage: &mut Coverage,
) -> Result<(), Error> {
    let (mut sealed, mut older, mut unsealed, mut unreadable) = (Vec::new(), Vec::new(), Vec::new(), None);
    let mut shared = Vec::new();
    for timeline in archive.timelines()? {
        let Ok(timeline) = timeline.map_err(|error| unreadable = Some(error)) else { continue };
        let (keys, names) = (&timeline.summary.subject_keys, &timeline.summary.namespaces);
        if namespace.is_some_and(|name| !names.is_empty() && !names.contains(name)) {
            continue;
        }
        if keys.is_none() || *keys != map.backups.subject_keys {
            unsealed.push(timeline.name);
        } else if namespace.is_some() && archive.predates_namespace_keys(&timeline)? {
            shared.push(timeline.name);
        } else if archive.predates_a_rule(&timeline, map)? {
            older.push(timeline.name);
        } else {
            sealed.push(timeline.name);
        }
    }
    let named = |timelines: &[String]| {
        let more = timelines.len().saturating_sub(TIMELINES_NAMED_MAX);
        let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
        (!timelines.is_empty())
            .then(|| format!("backups {}{rest} at {url}", timelines[..timelines.len() - more].join(", ")))
    };
    coverage.covered.extend(named(&sealed).map(|backups| format!("The {backups}: the subject's key is destroyed.")));
    coverage.not_covered.extend(named(&older).map(|backups| {
        format!("What the {backups} stored before a privacy rule applied to it. The key of the rest is destroyed.")
    }));
    coverage.not_covered.extend(named(&shared).map(|backups| {
        format!(
            "What the {backups} stored before cluster version 25, with one key for all namespaces, or before a privacy \
             rule applied to it. Restores leave the subject out."
        )
    }));
    coverage.not_covered.extend(named(&unsealed).map(|backups| {
        format!(
            "The {backups}, which are not sealed with the cluster's subject keys. A restore into this cluster leaves out \
             what its rules, or the backup's tags and sessions, give to the subject. One into another cluster may not."
        )
    }));
    coverage
        .not_covered
        .extend(unreadable.map(|error| format!("The backups at {url} that could not be read: {error}.")));
    Ok(())
}
