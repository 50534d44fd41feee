//! Reads objects whether or not they have been merged into a pack.
//!
//! ```text
//!   "POLDRPAK" │ (length, name, length, object)…
//! ```
//! A pack holds objects of its own folder, byte for byte. Each keeps its checksum and its encryption, so the pack needs neither.
//!
//! Invariant: a pack is durable before its objects are deleted. So a reader that misses an object, and lists the folder afterwards,
//! finds the pack.

use crate::{Archive, Error, Store, StoreError, Timeline, layout};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::codec::Reader;

pub const MAGIC: &[u8; 8] = b"POLDRPAK";
/// Larger data objects are never merged.
pub const MEMBER_BYTES_MAX: u64 = 1 << 20;
/// One pack of rounds, and two of data whose rounds overlap.
const CACHED_PACKS: usize = 3;

type Fetched = Result<Bytes, StoreError>;

/// See the module.
#[derive(Debug)]
pub struct Packs {
    store: Arc<dyn Store>,
    /// The names and the objects of the packs that were used last, most recent first.
    cache: Mutex<VecDeque<(String, BTreeMap<Bytes, Bytes>)>>,
    read_bytes: AtomicU64,
}

impl Packs {
    pub fn new(store: Arc<dyn Store>) -> Packs {
        Packs { store, cache: Mutex::default(), read_bytes: AtomicU64::new(0) }
    }

    /// The size of all that was fetched from the store.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Relaxed)
    }

    pub fn clear_cache(&self) {
        self.cache.lock().clear();
    }

    /// Reads one object.
    pub fn get(&self, name: &str) -> Fetched {
        self.loose_or_packed(&[name.to_owned()]).remove(0)
    }

    /// Reads objects, and looks into packs only for those that are missing.
    pub fn loose_or_packed(&self, names: &[String]) -> Vec<Fetched> {
        self.fetch(names, false)
    }

    /// Lets a packed object override a loose one. Rounds need that: a deposed leader can create one whose name a merge has freed.
    pub fn packed_or_loose(&self, names: &[String]) -> Vec<Fetched> {
        self.fetch(names, true)
    }

    fn fetch(&self, names: &[String], prefers_packs: bool) -> Vec<Fetched> {
        let cached: Vec<_> = names.iter().map(|name| self.cached(name)).collect();
        let uncached = names.iter().zip(&cached).filter(|(_, bytes)| bytes.is_none());
        let mut loose = self.get_all(&Vec::from_iter(uncached.map(|(name, _)| name.clone()))).into_iter();
        let mut listings = Listings::new(&*self.store);
        let mut resolve = |name: &str| {
            let loose = loose.next().expect("a store answers for every name");
            match loose {
                Ok(_) if !prefers_packs => loose,
                Ok(_) | Err(StoreError::NotFound(_)) => self.unpack(name, &mut listings)?.map_or(loose, Ok),
                Err(_) => loose,
            }
        };
        names.iter().zip(cached).map(|(name, cached)| cached.map_or_else(|| resolve(name), Ok)).collect()
    }

    fn get_all(&self, names: &[String]) -> Vec<Fetched> {
        let fetched = self.store.get_all(names);
        self.read_bytes.fetch_add(fetched.iter().flatten().map(|bytes| bytes.len() as u64).sum(), Relaxed);
        fetched
    }

    fn cached(&self, name: &str) -> Option<Bytes> {
        let mut cache = self.cache.lock();
        let at = cache.iter().position(|(_, objects)| objects.contains_key(name.as_bytes()))?;
        cache.make_contiguous()[..=at].rotate_right(1);
        cache[0].1.get(name.as_bytes()).cloned()
    }

    fn unpack(&self, name: &str, listings: &mut Listings<'_>) -> Result<Option<Bytes>, StoreError> {
        if let Some(bytes) = self.cached(name) {
            return Ok(Some(bytes));
        }
        for pack in listings.packs_around(name)? {
            if self
                .cache
                .lock()
                .iter()
                .any(|(cached, objects)| *cached == pack && !objects.contains_key(name.as_bytes()))
            {
                continue;
            }
            let objects = decode(self.get_all(std::slice::from_ref(&pack)).remove(0)?);
            let (found, mut cache) = (objects.get(name.as_bytes()).cloned(), self.cache.lock());
            cache.truncate(CACHED_PACKS - 1);
            cache.push_front((pack, objects));
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

impl Archive {
    /// Visits the name and the stored bytes of every round and data object up to a timeline's head, packed or not. During a merge,
    /// an object may be visited twice, but none is skipped.
    ///
    /// # Errors
    /// Those of the store, and those of `visit`.
    pub fn each_object(
        &self,
        timeline: &Timeline,
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for kind in [layout::ROUNDS, layout::DATA] {
            for group in self.numbers(&format!("{}/{kind}", timeline.name))? {
                let (folder, mut seen) = (layout::group(&timeline.name, kind, group), BTreeSet::new());
                // What vanishes before it is read has expired, or is in a pack of the next listing.
                loop {
                    let is_due =
                        |file: &String| layout::number(file) <= Some(timeline.head) && seen.insert(file.clone());
                    let files: Vec<_> = self.store.list(&folder)?.into_iter().filter(is_due).collect();
                    if files.is_empty() {
                        break;
                    }
                    for file in files {
                        let name = format!("{folder}/{file}");
                        match self.store.get(&name) {
                            Err(StoreError::NotFound(_)) => {}
                            Ok(pack) if layout::pack_rounds(&file).is_some() => decode(pack)
                                .into_iter()
                                .try_for_each(|(name, bytes)| visit(&String::from_utf8_lossy(&name), bytes))?,
                            read => visit(&name, read?)?,
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

/// The objects of a pack. Those behind a damaged length are missing.
fn decode(pack: Bytes) -> BTreeMap<Bytes, Bytes> {
    let mut reader = Reader::new(pack.slice(MAGIC.len().min(pack.len())..));
    std::iter::from_fn(|| Some((reader.bytes().ok()?, reader.bytes().ok()?))).collect()
}

/// The contents of folders, each listed once.
pub struct Listings<'a> {
    store: &'a dyn Store,
    folders: BTreeMap<String, Result<BTreeSet<String>, StoreError>>,
}

impl<'a> Listings<'a> {
    pub fn new(store: &'a dyn Store) -> Listings<'a> {
        Listings { store, folders: BTreeMap::new() }
    }

    /// Fails with `NotFound` unless the object is listed, or may be packed and a pack spans its round.
    pub fn require(&mut self, name: &str, may_be_packed: bool) -> Result<(), StoreError> {
        let (folder, file) = layout::split(name);
        let exists = self.list(folder)?.contains(file) || (may_be_packed && !self.packs_around(name)?.is_empty());
        if exists { Ok(()) } else { Err(StoreError::NotFound(name.to_owned())) }
    }

    fn packs_around(&mut self, name: &str) -> Result<Vec<String>, StoreError> {
        let (folder, file) = layout::split(name);
        let Some(round) = layout::number(file) else { return Ok(Vec::new()) };
        let spans_round = |pack: &&String| layout::pack_rounds(pack).is_some_and(|rounds| rounds.contains(&round));
        Ok(self.list(folder)?.iter().filter(spans_round).map(|pack| format!("{folder}/{pack}")).collect())
    }

    fn list(&mut self, folder: &str) -> Result<&BTreeSet<String>, StoreError> {
        let store = self.store;
        self.folders.entry(folder.to_owned()).or_insert_with(|| store.list(folder)).as_ref().map_err(Clone::clone)
    }
}
