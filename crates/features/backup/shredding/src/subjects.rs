//! Maps keys to subjects by the privacy rules, and keeps the rules that erasures went by.

use crate::key_store::{KeyStore, Random};
use backup::Error;
use cluster::{ClusterMap, NamespaceId};
use privacy::Pattern;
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

/// Destroys the keys of subjects, by their names. It also stores the rules, by which a restore leaves these subjects out of the backups
/// that did not seal them. It may be repeated.
///
/// # Errors
/// Those of the store. Some of the keys may still exist then.
pub fn shred(
    store: &KeyStore,
    map: &ClusterMap,
    names: &[String],
    now: WallMs,
    random: Random<'_>,
) -> Result<(), Error> {
    let mut used = store.rules()?;
    for rule in map.privacy.rules.values() {
        let used_ms = used.0.entry(rule.namespace).or_default().entry(rule.pattern.clone()).or_default();
        *used_ms = now.0.max(*used_ms);
    }
    store.put_rules(&used)?;
    store.shred(&Vec::from_iter(names.iter().map(|name| store.id(name.as_bytes()))), now, random)
}
