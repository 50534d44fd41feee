//! Leaves erased subjects out of a restore, by way of an encrypted temporary store, and says so where it cannot.
//!
//! Erasures are known from two places: the subject keys of the cluster that wrote the backup, and the ledger of the target cluster.

use crate::connection::Connection;
use crate::{Error, Options, Selection, request};
use api::{FindErased, FoundErased};
use backup::{Archive, Plan};
use bytes::Bytes;
use cluster::{ClusterMap, Feature};
use encryption::ThrowawayKey;
use shredding::{Apply, Erasures, KeyStore, LeftOut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{WallMs, escape, show_time_ms};
use storage::{EngineError, Store, StoreOptions, TableEngine, TableOptions};

/// So many of the longest subjects fit into a request, however JSON escapes them.
const SUBJECTS_PER_REQUEST: usize = 900;

/// What is known of the erasures in the cluster that wrote a backup.
pub struct SourceErasures {
    keys: Option<KeyStore>,
    /// The latest erasure that those keys do not record.
    unrecorded: Option<WallMs>,
}

impl SourceErasures {
    pub fn open(archive: &Archive, plan: &Plan, options: &Options) -> Result<SourceErasures, Error> {
        // A notice is written after the keys have changed, so it is read before them.
        let notices = archive.erasures()?;
        SourceErasures::of(notices, open_keys(archive, plan, options)?)
    }

    fn of(mut notices: BTreeMap<String, WallMs>, keys: Option<KeyStore>) -> Result<SourceErasures, Error> {
        if let Some(keys) = &keys {
            let (fingerprint, last_shredded) = (keys.fingerprint(), keys.read()?.last_shredded());
            if let Some(noted) = notices.remove(&fingerprint).filter(|noted| Some(*noted) > last_shredded) {
                return Err(Error::Usage(format!(
                    "these subject keys are an outdated copy, and would bring erased subjects back: they lack the \
                     erasure of {} that the backups' object erasures/{fingerprint} records",
                    show_time_ms(noted.0)
                )));
            }
        }
        Ok(SourceErasures { keys, unrecorded: notices.into_values().max() })
    }

    /// Says that the restore may bring erased subjects back, if it may.
    pub fn warning(&self, plan: &Plan, target: &ClusterMap) -> Option<String> {
        let plan = plan.older.last().unwrap_or(plan);
        let remedy = "this restore cannot tell which and brings them back, so erase them again";
        match self.unrecorded.filter(|time| *time >= plan.time) {
            _ if request::is_own_backup(plan, target) => None,
            Some(time) => {
                Some(format!("the backup's cluster has erased subjects, last at {}; {remedy}", show_time_ms(time.0)))
            }
            None => (self.keys.is_none() && !plan.map.privacy.rules.is_empty())
                .then(|| format!("the backup has no subject keys; if its cluster has erased subjects since, {remedy}")),
        }
    }

    /// Replays the backup. The restore must have begun: from then on, no erasure in the target cluster gets past its shredding.
    pub fn replay(
        &self,
        archive: &Archive,
        plan: &Plan,
        selections: &[Selection],
        connection: &Connection<'_>,
        apply: Apply<'_, Error>,
    ) -> Result<LeftOut, Error> {
        let (mut left_out, mut done_before) = (LeftOut::default(), 0);
        for part in plan.parts() {
            let apply = &mut |shard, batch, done: u64| apply(shard, batch, done.saturating_add(done_before));
            let LeftOut { erased, incomplete_keys } = self.replay_part(archive, part, selections, connection, apply)?;
            left_out.erased |= erased;
            left_out.incomplete_keys += incomplete_keys;
            done_before = part.bytes.saturating_add(done_before);
        }
        Ok(left_out)
    }

    fn replay_part(
        &self,
        archive: &Archive,
        plan: &Plan,
        selections: &[Selection],
        connection: &Connection<'_>,
        apply: Apply<'_, Error>,
    ) -> Result<LeftOut, Error> {
        let target = connection.call(None, |client| client.map())?;
        let latest_ms =
            if target.cluster_version.allows(Feature::Privacy) { ask(connection, &[], &[])?.latest_ms } else { None };
        // The target's backups can seal records only in the order in which the temporary store gives them.
        if self.keys.is_none() && target.backups.subject_keys.is_none() && latest_ms < Some(plan.started().0) {
            return archive.replay(plan, apply).map(|()| LeftOut::default());
        }
        let mut target_patterns: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for selection in selections {
            let Some((source, _)) = plan.map.namespace(&selection.source) else { continue };
            let namesakes =
                [&selection.source, &selection.target].into_iter().filter_map(|name| target.namespace(name));
            let patterns = namesakes.flat_map(|(id, _)| target.privacy.patterns(id)).map(|(_, pattern)| pattern);
            target_patterns.entry(source).or_default().extend(patterns);
        }
        let in_target = &|source: &str, subjects: &BTreeSet<Bytes>| {
            if latest_ms < Some(plan.time.0) {
                return Ok(BTreeSet::new());
            }
            let has_scopes = target.cluster_version.allows(Feature::PrivacyScopes);
            let selected = selections.iter().filter(|selection| has_scopes && selection.source == source);
            let namespaces = Vec::from_iter(selected.flat_map(|it| [it.source.clone(), it.target.clone()]));
            erased_since(connection, subjects, &namespaces, plan.time)
        };
        let erasures = Erasures { keys: self.keys.as_ref(), in_target, target_patterns };
        let shredded = self.keys.as_ref().map(KeyStore::read).transpose()?.and_then(|keys| keys.last_shredded());
        let mut left_out = with_scratch(|scratch| shredding::replay(archive, plan, &erasures, scratch, apply))?;
        // The note is due even if nothing was recognised, because it names the exceptions.
        left_out.erased |= shredded.max(latest_ms.map(WallMs)) >= Some(plan.time);
        Ok(left_out)
    }
}

/// Checks that a restore of `plan` would accept the subject keys in `store`, and reads them all.
///
/// # Errors
/// They are incomplete, damaged, outdated or another cluster's, or a store fails.
pub fn check_subject_keys(archive: &Archive, plan: &Plan, store: Arc<dyn backup::Store>) -> Result<(), Error> {
    let (notices, keys) = (archive.erasures()?, KeyStore::open(store, plan.map.backups.source)?);
    keys.check()?;
    SourceErasures::of(notices, Some(keys)).map(drop)
}

/// Once any backup at a destination is sealed, all need the subject keys, or an older one would bring erased subjects back.
fn open_keys(archive: &Archive, plan: &Plan, options: &Options) -> Result<Option<KeyStore>, Error> {
    if let Some(store) = &options.subject_keys {
        return Ok(Some(KeyStore::open(store.clone(), plan.map.backups.source)?));
    }
    let others = || archive.timelines().map(|all| all.into_iter().flatten().rev().find_map(|t| t.summary.subject_keys));
    // The URL comes from the store, so it is shown and never opened.
    match plan.timeline.summary.subject_keys.clone().map_or_else(others, |url| Ok(Some(url)))? {
        Some(url) => Err(Error::Usage(format!(
            "these backups need their subject keys, which were at {}; name them with --subject-keys URL",
            escape(&url)
        ))),
        None => Ok(None),
    }
}

fn ask(connection: &Connection<'_>, subjects: &[String], namespaces: &[String]) -> Result<FoundErased, Error> {
    let request = FindErased { subjects: subjects.to_vec(), namespaces: namespaces.to_vec() };
    connection.call(None, |client| client.find_erased(&request))
}

fn erased_since(
    connection: &Connection<'_>,
    subjects: &BTreeSet<Bytes>,
    namespaces: &[String],
    time: WallMs,
) -> Result<BTreeSet<Bytes>, Error> {
    let names: Vec<String> = subjects.iter().filter_map(|name| String::from_utf8(name.to_vec()).ok()).collect();
    let mut erased = BTreeSet::new();
    for names in names.chunks(SUBJECTS_PER_REQUEST) {
        let times = names.iter().zip(ask(connection, names, namespaces)?.erased_ms);
        erased.extend(
            times.filter(|(_, erased_ms)| *erased_ms >= Some(time.0)).map(|(name, _)| Bytes::from(name.clone())),
        );
    }
    Ok(erased)
}

fn with_scratch<T>(work: impl FnOnce(&Store) -> Result<T, Error>) -> Result<T, Error> {
    let folder = tempfile::Builder::new().prefix("polder-restore-").tempdir();
    let (folder, mut secret) = (folder.map_err(|error| EngineError::Io(error.to_string()))?, [0; 32]);
    if !platform::fill_secret(&mut secret) {
        return Err(Error::Failed("the system's random number generator failed".to_owned()));
    }
    let key = Arc::new(ThrowawayKey::new(secret));
    let engine = TableEngine::open(&folder.path().join("engine"), &TableOptions::default(), key)?;
    let scratch = Store::open(Arc::new(engine), StoreOptions::default())?;
    work(&scratch)
}

pub fn notes(LeftOut { erased, incomplete_keys }: LeftOut) -> impl Iterator<Item = String> {
    let erased = erased.then(|| {
        "the data of erased subjects was left out, except keys that had no rule or tag then and have no rule now"
            .to_owned()
    });
    let incomplete = (incomplete_keys > 0).then(|| {
        format!("keys left out because some of their contents were sealed with a destroyed key: {incomplete_keys}")
    });
    erased.into_iter().chain(incomplete)
}
