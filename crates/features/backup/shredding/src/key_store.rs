//! The store of subject keys. Only erasures change it.
//!
//! ```text
//!   polder-subject-keys.json     the marker: format, cluster, and the key of subjects' IDs
//!   keys/07-0000000012           version 12 of bucket 7: the key tree of the IDs that begin with those five bits
//!   rules.json                   the privacy rules that erasures went by
//! ```
//!
//! A bucket's next version is created conditionally, and then the earlier ones are deleted. One listing tells a reader what has changed.

use crate::subjects::UsedRules;
use crate::tree::{Secret, SubjectId, Tree};
use backup::{Error, Store, StoreError};
use bytes::Bytes;
use encryption::DataKey;
use parking_lot::Mutex;
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use stdx::WallMs;

const FORMAT: u32 = 1;
/// The object that every key store has.
pub const MARKER: &str = "polder-subject-keys.json";
const KEYS: &str = "keys";
const RULES: &str = "rules.json";
/// An erasure rewrites only its buckets. More of them would make creating a store on S3 slow.
const BUCKET_BITS: u8 = 5;
const BUCKETS: usize = 1 << BUCKET_BITS;
/// How often a read or a write is repeated because another erasure has replaced a bucket.
const ATTEMPTS_MAX: usize = 5;

/// A source of random secrets.
pub type Random<'a> = &'a mut dyn FnMut() -> Result<Secret, Error>;

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// Hexadecimal.
    cluster: String,
    /// Turns subjects' names into IDs.
    id_key: Secret,
}

/// All subjects' keys at one time.
#[derive(Clone, Default)]
pub struct SubjectKeys {
    /// By bucket: its version and its tree.
    buckets: BTreeMap<usize, (u64, Arc<Tree>)>,
}

impl SubjectKeys {
    pub(crate) fn key(&self, id: SubjectId) -> DataKey {
        self.buckets[&bucket_of(id)].1.key(id)
    }

    pub(crate) fn shredded(&self, id: SubjectId) -> Option<WallMs> {
        self.buckets[&bucket_of(id)].1.shredded(id)
    }

    /// When any subject's key was last destroyed.
    #[must_use]
    pub fn last_shredded(&self) -> Option<WallMs> {
        self.shredded(SubjectId::UNKNOWN)
    }

    pub(crate) fn is_same(&self, other: &SubjectKeys) -> bool {
        self.buckets.values().zip(other.buckets.values()).all(|(own, other)| own.0 == other.0)
    }
}

/// See the module.
pub struct KeyStore {
    store: Arc<dyn Store>,
    id_key: hmac::Key,
    cached: Mutex<SubjectKeys>,
}

impl fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyStore({:?})", self.store)
    }
}

fn bucket_of(id: SubjectId) -> usize {
    (id.0 >> (64 - BUCKET_BITS)) as usize
}

fn first_id(bucket: usize) -> u64 {
    (bucket as u64) << (64 - BUCKET_BITS)
}

fn name(bucket: usize, version: u64) -> String {
    format!("{KEYS}/{bucket:02}-{version:010}")
}

fn contended() -> Error {
    StoreError::Unavailable("the subject keys keep changing".into()).into()
}

impl KeyStore {
    /// Opens the key store of the cluster `source`.
    ///
    /// # Errors
    /// `SubjectKeys` if there is none or it is another cluster's, and those of the store.
    pub fn open(store: Arc<dyn Store>, source: u64) -> Result<KeyStore, Error> {
        let refuse = |why: &str| Err(Error::SubjectKeys(why.to_owned()));
        let marker = match store.get(MARKER) {
            Err(StoreError::NotFound(_)) => return refuse("there are no subject keys at this URL"),
            read => serde_json::from_slice::<Marker>(&read?).map_err(|why| Error::damaged(MARKER, why))?,
        };
        if marker.format > FORMAT {
            return refuse("a later release wrote the subject keys; use that release");
        }
        if marker.cluster != format!("{source:016x}") {
            return refuse("these subject keys belong to another cluster");
        }
        Ok(KeyStore { store, id_key: hmac::Key::new(hmac::HMAC_SHA256, &marker.id_key), cached: Mutex::default() })
    }

    /// As [`KeyStore::open`], but first creates the keys if the place has none.
    ///
    /// # Errors
    /// As `open`, or the store cannot create objects conditionally.
    pub fn create(store: Arc<dyn Store>, source: u64, random: Random<'_>) -> Result<KeyStore, Error> {
        let create = |name: &str, bytes: Bytes| match store.create(name, bytes) {
            Err(StoreError::Exists(_)) => Ok(false),
            created => created.map(|()| true),
        };
        if !store.list("")?.contains(MARKER) {
            for bucket in 0..BUCKETS {
                create(&name(bucket, 0), Tree::new(first_id(bucket), BUCKET_BITS, random()?).encode())?;
            }
            let marker = Marker { format: FORMAT, cluster: format!("{source:016x}"), id_key: random()? };
            let marker = Bytes::from(serde_json::to_vec(&marker).expect("a marker has a JSON form"));
            if create(MARKER, marker.clone())? && create(MARKER, marker)? {
                store.delete(&[MARKER.to_owned()])?;
                let why = "the store ignores conditional writes (If-None-Match); add conditional_writes=false";
                return Err(StoreError::Refused(why.into()).into());
            }
        }
        KeyStore::open(store, source)
    }

    /// A subject's place in the tree. It is keyed, so that a backup without the key store does not confirm a guessed name.
    pub(crate) fn id(&self, name: &[u8]) -> SubjectId {
        let digest = hmac::sign(&self.id_key, name);
        SubjectId(u64::from_be_bytes(*digest.as_ref().first_chunk().expect("a digest has 32 bytes")))
    }

    /// Tells this store and its copies from other key stores: the ID of the empty name, which no subject has.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        format!("{:016x}", self.id(b"").0)
    }

    /// The bucket and the version of every stored tree.
    fn versions(&self) -> Result<BTreeSet<(usize, u64)>, Error> {
        let parse = |name: &String| {
            let (bucket, version) = name.split_once('-')?;
            Some((bucket.parse().ok().filter(|bucket| *bucket < BUCKETS)?, version.parse().ok()?))
        };
        Ok(self.store.list(KEYS)?.iter().filter_map(parse).collect())
    }

    /// The current keys. It reads only the buckets that have changed since the last call.
    ///
    /// # Errors
    /// A bucket is missing or damaged, or the store fails.
    pub fn read(&self) -> Result<SubjectKeys, Error> {
        let mut keys = self.cached.lock().clone();
        for _ in 0..ATTEMPTS_MAX {
            let newest = BTreeMap::from_iter(self.versions()?);
            let is_cached =
                |bucket: &usize, version: &u64| keys.buckets.get(bucket).is_some_and(|own| own.0 == *version);
            let changed: Vec<_> = newest.iter().filter(|(bucket, version)| !is_cached(bucket, version)).collect();
            let names: Vec<_> = changed.iter().map(|(bucket, version)| name(**bucket, **version)).collect();
            let mut is_whole = newest.len() == BUCKETS;
            for (((bucket, version), name), read) in changed.into_iter().zip(&names).zip(self.store.get_all(&names)) {
                if matches!(read, Err(StoreError::NotFound(_))) {
                    is_whole = false;
                    continue;
                }
                let tree = Tree::decode(first_id(*bucket), read?).map_err(|why| Error::damaged(name, why))?;
                keys.buckets.insert(*bucket, (*version, Arc::new(tree)));
            }
            if is_whole {
                self.cached.lock().clone_from(&keys);
                return Ok(keys);
            }
        }
        Err(Error::SubjectKeys(format!(
            "some of the {BUCKETS} objects in the subject keys' folder {KEYS}/ are missing"
        )))
    }

    /// Destroys the keys of these subjects and of [`SubjectId::UNKNOWN`], and gives each a new one. It may be repeated.
    ///
    /// # Errors
    /// Those of the store. Some of the keys may still exist then.
    pub(crate) fn shred(&self, subjects: &[SubjectId], now: WallMs, random: Random<'_>) -> Result<(), Error> {
        let mut left: BTreeMap<usize, BTreeSet<SubjectId>> = BTreeMap::new();
        for id in subjects.iter().chain([&SubjectId::UNKNOWN]) {
            left.entry(bucket_of(*id)).or_default().insert(*id);
        }
        let before = self.read()?;
        let mut keys = before.clone();
        for _ in 0..ATTEMPTS_MAX {
            for (bucket, ids) in &left {
                let (version, tree) = &keys.buckets[bucket];
                let mut tree = Tree::clone(tree);
                for id in ids {
                    tree.shred(*id, random()?, now);
                }
                match self.store.create(&name(*bucket, version + 1), tree.encode()) {
                    Ok(()) | Err(StoreError::Exists(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            // A created version may fill a place that another erasure has passed and deleted, so only the newest one counts.
            keys = self.read()?;
            left.retain(|_, ids| {
                ids.retain(|id| keys.key(*id).id == before.key(*id).id);
                !ids.is_empty()
            });
            if left.is_empty() {
                return self.delete_versions_before(&keys);
            }
        }
        Err(contended())
    }

    fn delete_versions_before(&self, keys: &SubjectKeys) -> Result<(), Error> {
        let outdated = self.versions()?.into_iter().filter(|(bucket, version)| *version < keys.buckets[bucket].0);
        Ok(self.store.delete(&Vec::from_iter(outdated.map(|(bucket, version)| name(bucket, version))))?)
    }

    /// Keeps the objects out of archive tiers.
    ///
    /// # Errors
    /// As [`KeyStore::read`].
    pub fn refresh(&self) -> Result<(), Error> {
        let before = self.read()?;
        let buckets = before.buckets.iter().map(|(bucket, (version, _))| name(*bucket, *version));
        let refreshed = buckets.chain([MARKER, RULES].map(String::from)).try_for_each(|name| self.store.refresh(&name));
        // A store that ignores the precondition may have got a version back that an erasure has just deleted.
        self.delete_versions_before(&self.read()?)?;
        Ok(refreshed?)
    }

    /// Reads every object that a restore needs.
    ///
    /// # Errors
    /// As [`KeyStore::read`].
    pub fn check(&self) -> Result<(), Error> {
        self.read().and_then(|_| self.rules()).map(drop)
    }

    pub(crate) fn put_rules(&self, rules: &UsedRules) -> Result<(), Error> {
        Ok(self.store.put(RULES, serde_json::to_vec(rules).expect("patterns have a JSON form").into())?)
    }

    pub(crate) fn rules(&self) -> Result<UsedRules, Error> {
        match self.store.get(RULES) {
            Err(StoreError::NotFound(_)) => Ok(UsedRules::default()),
            read => serde_json::from_slice(&read?).map_err(|why| Error::damaged(RULES, why)),
        }
    }
}
