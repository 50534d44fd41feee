//! An in-memory engine for tests and the simulator. Clones share the contents, so a retained clone acts as the disk that survives a restart.

use super::value::copied;
use super::{Change, DamagedTable, Engine, MAX_ENGINE_KEY_BYTES, Purpose};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use encryption::KeyId;
use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// An injected fault, active until `heal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Every read fails with this error.
    Reads(EngineError),
    /// Every ingestion fails with this error and changes nothing.
    Ingests(EngineError),
    /// Reads that touch a key in `start..end` fail with `Damaged`.
    Damage(Bytes, Bytes),
}

const CORRUPT: &str = "injected corruption";

#[derive(Clone, Default)]
struct Contents {
    map: Arc<BTreeMap<Bytes, Bytes>>,
    faults: Vec<Fault>,
    /// Keys that cannot be read until they are salvaged.
    corrupt: Vec<Vec<u8>>,
    /// Whether snapshots are refused while there are corrupt keys.
    is_crowded: bool,
}

/// See the module. Cheap to clone; all clones are the same engine.
#[derive(Clone, Default)]
pub struct MemEngine {
    contents: Arc<RwLock<Contents>>,
}

impl MemEngine {
    /// An empty engine.
    #[must_use]
    pub fn new() -> MemEngine {
        MemEngine::default()
    }

    /// Adds a fault.
    pub fn inject(&self, fault: Fault) {
        self.contents.write().faults.push(fault);
    }

    /// Corrupts a key for good. Unlike `Fault::Damage`, it is reported as a damaged table, and only salvaging ends it.
    pub fn corrupt(&self, key: &[u8]) {
        self.contents.write().corrupt.push(key.to_vec());
    }

    /// Leaves no space for a snapshot beside corrupt data.
    pub fn crowd(&self) {
        self.contents.write().is_crowded = true;
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.contents.write().faults.clear();
    }

    /// The number of keys of all replicas and of the node.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.contents.read().map.len()
    }

    fn view(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read()
    }
}

impl Contents {
    fn check_reads(&self) -> Result<(), EngineError> {
        for fault in &self.faults {
            if let Fault::Reads(error) = fault {
                return Err(error.clone());
            }
        }
        Ok(())
    }

    fn check_key(&self, key: &[u8]) -> Result<(), EngineError> {
        if self.corrupt.iter().any(|corrupt| corrupt == key) {
            return Err(EngineError::Damaged(CORRUPT.into()));
        }
        for fault in &self.faults {
            if let Fault::Damage(start, end) = fault
                && key >= start.as_ref()
                && key < end.as_ref()
            {
                return Err(EngineError::Damaged("injected damage".into()));
            }
        }
        Ok(())
    }

    fn visit<'a>(
        &self,
        pairs: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        for (key, value) in pairs {
            self.check_key(key)?;
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// `None` for an inverted range, which a map refuses.
fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> Option<Bounds<'a>> {
    (start < end).then_some((Bound::Included(start), Bound::Excluded(end)))
}

impl View for Contents {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check_reads()?;
        self.check_key(key)?;
        Ok(self.map.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.check_reads()?;
        let Some(range) = bounds(start, end) else {
            return Ok(());
        };
        self.visit(self.map.range::<[u8], _>(range), visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.check_reads()?;
        let Some(range) = bounds(start, end) else {
            return Ok(());
        };
        self.visit(self.map.range::<[u8], _>(range).rev(), visit)
    }
}

impl View for MemEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.view().get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        // A copy of the handle, so that a visitor may call the engine again.
        let contents = self.view().clone();
        contents.scan(start, end, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let contents = self.view().clone();
        contents.scan_reverse(start, end, visit)
    }
}

impl Engine for MemEngine {
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        if purpose == Purpose::Copy && self.view().is_crowded && self.damage().is_some() {
            return Err(EngineError::Full("no space for a copy (injected)".into()));
        }
        let full = |fault: &Fault| match fault {
            Fault::Ingests(error @ EngineError::Full(_)) => Some(error.clone()),
            _ => None,
        };
        self.view().faults.iter().find_map(full).map_or(Ok(()), Err)
    }

    fn ingest(&self, _: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError> {
        let kept = |change: Change<'_>| (Bytes::from([change.prefix, change.key].concat()), change.value.map(copied));
        let changes: Vec<_> = changes.map(kept).collect();
        if changes.array_windows().any(|[earlier, later]| earlier.0 >= later.0) {
            return Err(EngineError::Damaged("ingestion is not sorted".into()));
        }
        if changes.iter().any(|(key, _)| key.len() > MAX_ENGINE_KEY_BYTES) {
            return Err(EngineError::Damaged("a key is too long".into()));
        }
        let mut contents = self.contents.write();
        for fault in &contents.faults {
            if let Fault::Ingests(error) = fault {
                return Err(error.clone());
            }
        }
        let map = Arc::make_mut(&mut contents.map);
        for (key, value) in changes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError> {
        let contents = self.view().clone();
        contents.check_reads()?;
        Ok(Box::new(contents))
    }

    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let map = Arc::clone(&self.view().map);
        let Some(range) = bounds(start, end) else {
            return 0;
        };
        map.range::<[u8], _>(range).map(|(k, v)| (k.len() + v.len()) as u64).sum()
    }

    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        BTreeMap::new()
    }

    fn damage(&self) -> Option<String> {
        (!self.view().corrupt.is_empty()).then(|| CORRUPT.into())
    }

    fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        let table = |key: &Vec<u8>| {
            let lost = key.clone()..[key, &[0][..]].concat();
            DamagedTable { number: 0, why: CORRUPT.into(), lost: vec![lost] }
        };
        Ok(self.view().corrupt.iter().map(table).collect())
    }

    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        self.ingest(Purpose::Removal, &mut table.lost.iter().map(|lost| Change::removal(&lost.start)))?;
        self.contents.write().corrupt.retain(|key| !table.lost.iter().any(|lost| lost.contains(key)));
        Ok(())
    }

    fn next_readable_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let contents = self.view();
        contents.check_reads()?;
        Ok(contents.map.range(Bytes::copy_from_slice(start)..).next().map(|(key, _)| key.to_vec()))
    }

    fn compact(&self) {}

    fn purge(&self, _: u64) -> Result<bool, EngineError> {
        Ok(true)
    }

    fn close(&self) -> Result<(), EngineError> {
        Ok(())
    }
}
