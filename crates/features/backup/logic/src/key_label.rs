//! Labels of master keys: a key's name, followed by its version if the key service can retire versions.

use crate::Full;
use encryption::VERSION_MARK;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The lowest version of the first key among `labels`. A label without a version may stand for any, so it counts as the lowest.
#[must_use]
pub fn oldest_key(labels: &[String]) -> Option<&String> {
    let (first, _) = split(labels.first()?);
    labels.iter().filter(|label| split(label).0 == first).min_by_key(|label| split(label).1)
}

/// The names of the keys with these labels, each once.
#[must_use]
pub fn key_names(labels: &[String]) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    labels.iter().map(|label| split(label).0).filter(|name| seen.insert(*name)).collect()
}

fn split(label: &str) -> (&str, Option<u32>) {
    let versioned =
        label.rsplit_once(VERSION_MARK).and_then(|(name, version)| Some((name, Some(version.parse().ok()?))));
    versioned.unwrap_or((label, None))
}

/// By label, the last round of a timeline that may list an object under that key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyUse(pub(crate) BTreeMap<String, u64>);

impl KeyUse {
    /// Whether no key is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a use in the open `round`, and forgets the keys that `fulls` do not name. Keys that an earlier release left
    /// unrecorded count as used now.
    pub fn note(&mut self, label: Option<String>, round: u64, fulls: &[Full]) {
        let named: BTreeSet<&String> = fulls.iter().flat_map(|full| &full.keys).collect();
        self.0.extend(label.map(|label| (label, round)));
        self.0 = named.into_iter().map(|label| (label.clone(), self.0.get(label).copied().unwrap_or(round))).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use encryption::key_label;

    #[test]
    fn versions_are_ordered_as_numbers() {
        let labels = ["vault:v10:x", "vault:v9:x", "other"].map(|wrapped| key_label("k", wrapped.as_bytes()));
        assert_eq!(labels, ["k@v10", "k@v9", "k"]);
        assert_eq!(key_names(&labels), ["k"]);
        assert_eq!([oldest_key(&labels[..2]), oldest_key(&labels)], [Some(&labels[1]), Some(&labels[2])]);
    }
}
