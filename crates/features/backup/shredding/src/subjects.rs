//! Maps keys to subjects by the privacy rules, and keeps the rules that erasures went by.

use crate::key_store::{KeyStore, Random};
use crate::parcel::Seal;
use crate::tree::SubjectId;
use backup::Error;
use cluster::{ClusterMap, NamespaceId};
use privacy::{Pattern, bare, spellings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// The patterns of a namespace's rules.
pub fn patterns(map: &ClusterMap, namespace: NamespaceId) -> Vec<Pattern> {
    map.privacy.patterns(namespace).map(|(_, pattern)| pattern).collect()
}

/// The subjects of a key. Patterns from different times may overlap, so it can have several.
pub fn subjects_of<'a>(patterns: &'a [Pattern], key: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    patterns.iter().filter_map(move |pattern| pattern.subject_of(key))
}

/// The name of an owner that could not be determined. No subject has a zero byte.
const UNKNOWN: &[u8] = b"\0";

/// Chooses the keys for the subjects of one namespace.
#[derive(Clone, Copy)]
pub struct Seals<'a> {
    pub store: &'a KeyStore,
    /// The namespace's name. `None` in a cluster version whose parcels have one key.
    pub namespace: Option<&'a str>,
}

impl Seals<'_> {
    pub fn of(self, subject: &[u8]) -> Seal {
        let Some(namespace) = self.namespace else {
            return Seal { everywhere: self.store.id(subject), in_namespace: None };
        };
        let subject = bare(subject);
        Seal { everywhere: self.store.id(subject), in_namespace: Some(id_in(self.store, namespace, subject)) }
    }

    /// Every erasure that concerns the namespace destroys one of these keys.
    pub fn of_unknown(self) -> Seal {
        if self.namespace.is_some() {
            self.of(UNKNOWN)
        } else {
            Seal { everywhere: SubjectId::UNKNOWN, in_namespace: None }
        }
    }
}

fn id_in(store: &KeyStore, namespace: &str, subject: &[u8]) -> SubjectId {
    store.id(&[namespace.as_bytes(), &[0], subject].concat())
}

/// The keys that the erasure of a subject destroys, in one namespace or in all. Parcels with one key are sealed by the subject's
/// spelling in their keys.
pub fn erased_ids(store: &KeyStore, namespace: Option<&str>, subject: &[u8]) -> Vec<SubjectId> {
    match namespace {
        Some(namespace) => vec![id_in(store, namespace, bare(subject))],
        None => spellings(subject).iter().map(|name| store.id(name)).collect(),
    }
}

/// By namespace and pattern, the time of the latest erasure under that rule. A rule stays here after it is removed.
#[derive(Default, Serialize, Deserialize)]
pub struct UsedRules(BTreeMap<NamespaceId, BTreeMap<String, u64>>);

impl UsedRules {
    /// The patterns that an erasure has used at or after a time.
    pub fn since(&self, namespace: NamespaceId, time: WallMs) -> Vec<Pattern> {
        let used = self.0.get(&namespace).into_iter().flatten().filter(|(_, used_ms)| **used_ms >= time.0);
        used.filter_map(|(pattern, _)| Pattern::parse(pattern).ok()).collect()
    }
}

/// Destroys the keys of subjects, by their names, in one namespace or in all. It also stores the rules, by which a restore leaves these subjects out of the backups
/// that did not seal them. It may be repeated.
///
/// # Errors
/// Those of the store. Some of the keys may still exist then.
pub fn shred(
    store: &KeyStore,
    map: &ClusterMap,
    (names, namespace): (&[String], Option<&str>),
    now: WallMs,
    random: Random<'_>,
) -> Result<(), Error> {
    let mut used = store.rules()?;
    for rule in map.privacy.rules.values() {
        let used_ms = used.0.entry(rule.namespace).or_default().entry(rule.pattern.clone()).or_default();
        *used_ms = now.0.max(*used_ms);
    }
    store.put_rules(&used)?;
    let mut ids = Vec::from_iter(names.iter().flat_map(|name| erased_ids(store, namespace, name.as_bytes())));
    ids.push(namespace.map_or_else(|| store.id(UNKNOWN), |namespace| id_in(store, namespace, UNKNOWN)));
    store.shred(&ids, now, random)
}
