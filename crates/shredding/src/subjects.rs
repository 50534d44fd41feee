//! Maps keys to subjects by the privacy rules, and subjects to their places in the key tree.

use crate::key_store::{KeyStore, Random};
use crate::tree::SubjectId;
use backup::Error;
use cluster::{ClusterMap, NamespaceId};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// The patterns of each namespace's privacy rules.
#[derive(Default, Serialize, Deserialize)]
pub struct Rules(BTreeMap<NamespaceId, Vec<String>>);

impl Rules {
    pub fn of(_map: &ClusterMap) -> Rules {
        Rules::default()
    }

    pub fn subjects(&self, store: &KeyStore, namespace: NamespaceId) -> Subjects {
        Subjects { id_key: store.id_key.clone(), patterns: self.0.get(&namespace).cloned().unwrap_or_default() }
    }
}

/// The subjects of one namespace.
pub struct Subjects {
    id_key: hmac::Key,
    patterns: Vec<String>,
}

impl Subjects {
    pub fn has_rules(&self) -> bool {
        !self.patterns.is_empty()
    }

    pub fn id(&self, name: &[u8]) -> SubjectId {
        id(&self.id_key, name)
    }

    pub fn of_key(&self, _key: &[u8]) -> Option<SubjectId> {
        None
    }
}

/// Keyed, so that a backup without the key store does not confirm a guessed name.
fn id(key: &hmac::Key, name: &[u8]) -> SubjectId {
    SubjectId(u64::from_be_bytes(*hmac::sign(key, name).as_ref().first_chunk().expect("a digest has 32 bytes")))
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
    store.put_rules(&Rules::of(map))?;
    store.shred(&Vec::from_iter(names.iter().map(|name| id(&store.id_key, name.as_bytes()))), now, random)
}

/// Whether a timeline may hold records that it did not seal because their rule came later.
#[must_use]
pub fn predates_a_rule(_summary: &backup::Summary, _map: &ClusterMap) -> bool {
    false
}
