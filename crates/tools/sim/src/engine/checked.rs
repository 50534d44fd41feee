//! Compares the table engine with a map that gets the same ingestions and never loses power.
//!
//! The engine must hold exactly the ingestions that it has acknowledged. After a restart it may also hold one that failed with `Io`, whole.
//! Without this rule a lost flush would pass for damage, and the cluster would repair it unnoticed.

use crate::fault::{Counts, Kind};
use crate::invariants::Broken;
use bytes::Bytes;
use encryption::KeyId;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use storage::{Change, DamagedTable, Engine, EngineError, EngineStats, Purpose, TableEngine, View, Visit};

/// Sorts after every key of an engine, the records of long keys included.
const END: [u8; 9] = [u8::MAX; 9];

type Contents = BTreeMap<Vec<u8>, Bytes>;
type Changes = Vec<(Vec<u8>, Option<Bytes>)>;

/// What an engine should hold. It outlives the processes, and clones share it.
#[derive(Clone)]
pub(super) struct Model(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` from a salvage, which removes keys, until the next comparison.
    contents: Option<Contents>,
    /// The ingestions that failed with `Io` since the last one that succeeded.
    in_doubt: Vec<Changes>,
    /// Whether a salvage has failed since then.
    is_salvage_in_doubt: bool,
    counts: Counts,
}

impl Model {
    pub(super) fn new() -> Model {
        Model(Arc::new(Mutex::new(State { contents: Some(Contents::new()), ..State::default() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, kind: Kind, n: u64) {
        self.state().counts.add(kind, n);
    }

    /// What was counted since the previous call.
    pub(super) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.state().counts)
    }

    /// Compares an engine that was just opened, and continues from what it holds.
    pub(super) fn compare_reopened(&self, engine: &TableEngine) -> Result<(), Broken> {
        let (found, state) = (read_all(engine), &mut *self.state());
        let (expected, in_doubt) = (state.contents.take(), std::mem::take(&mut state.in_doubt));
        (state.contents, state.is_salvage_in_doubt) = (found, false);
        let (Some(expected), Some(found)) = (expected, &state.contents) else { return Ok(()) };
        let is_result = |changes: Changes| {
            let mut possible = expected.clone();
            apply(&mut possible, changes);
            possible == *found
        };
        match difference(&expected, found) {
            None => Ok(()),
            Some(_) if in_doubt.into_iter().any(is_result) => {
                state.counts.hit(Kind::FailedIngestionFound);
                Ok(())
            }
            Some(how) => Err(format!("after a restart {how}")),
        }
    }

    /// Compares an engine that is in use.
    pub(super) fn compare(&self, engine: &TableEngine) -> Result<(), Broken> {
        let (Some(found), state) = (read_all(engine), &mut *self.state()) else { return Ok(()) };
        let how = state.contents.as_ref().and_then(|expected| difference(expected, &found));
        state.contents = (!state.is_salvage_in_doubt).then_some(found);
        how.map_or(Ok(()), Err)
    }
}

/// `None` if a table is damaged, or the power has failed.
fn read_all(engine: &TableEngine) -> Option<Contents> {
    let mut pairs = Vec::new();
    let scanned = engine.scan(&[], &END, &mut |key, value| {
        pairs.push((key.to_vec(), value.clone()));
        ControlFlow::Continue(())
    });
    scanned.ok()?;
    let mut contents = Contents::from_iter(pairs);
    // A salvage may have removed a record from the tables, and lookups use the manifest's copy.
    for key in engine.protected_records().unwrap_or_default() {
        contents.insert(key.to_vec(), engine.get(&key).ok()??);
    }
    Some(contents)
}

fn apply(contents: &mut Contents, changes: Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => contents.insert(key, value),
            None => contents.remove(&key),
        };
    }
}

fn difference(expected: &Contents, found: &Contents) -> Option<String> {
    if expected == found {
        return None;
    }
    let wrong = expected.iter().filter(|(key, value)| found.get(*key) != Some(value)).count();
    let surplus = found.keys().filter(|key| !expected.contains_key(*key)).count();
    Some(format!("the engine lacks {wrong} of {} acknowledged pairs, and has {surplus} keys too many", expected.len()))
}

/// The table engine, which repeats every ingestion in its model.
pub(super) struct CheckedEngine {
    pub(super) inner: TableEngine,
    pub(super) model: Model,
}

impl View for CheckedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.inner.get(key)?;
        let is_right = self.model.state().contents.as_ref().is_none_or(|all| all.get(key) == found.as_ref());
        assert!(is_right, "a lookup in the engine returns the last value that was ingested");
        Ok(found)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.inner.scan(start, end, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.inner.scan_reverse(start, end, visit)
    }
}

impl Engine for CheckedEngine {
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        self.inner.check_free_space(purpose)
    }

    fn ingest(&self, purpose: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError> {
        let mut given = Changes::new();
        let keep = |change: &Change<'_>| {
            given.push(([change.prefix, change.key].concat(), change.value.map(Bytes::copy_from_slice)));
        };
        let result = self.inner.ingest(purpose, &mut changes.inspect(keep));
        let state = &mut *self.model.state();
        match result {
            Ok(()) => {
                let has_long_key = given.last().is_some_and(|(key, _)| key.starts_with(&END[1..]));
                state.counts.add(Kind::LongKey, u64::from(has_long_key));
                state.in_doubt.clear();
                state.is_salvage_in_doubt = false;
                if let Some(contents) = &mut state.contents {
                    apply(contents, given);
                }
            }
            Err(EngineError::Io(_)) => state.in_doubt.push(given),
            Err(EngineError::Full(_)) => state.counts.hit(Kind::IngestionRefused),
            Err(_) => {}
        }
        result
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError> {
        self.inner.snapshot()
    }

    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        self.inner.approximate_bytes(start, end)
    }

    fn measured_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        self.inner.measured_bytes(start, end)
    }

    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        self.inner.bytes_by_key()
    }

    fn damage(&self) -> Option<String> {
        self.inner.damage()
    }

    fn protect_records(&self) -> Result<(), EngineError> {
        self.inner.protect_records()
    }

    fn protected_records(&self) -> Option<Vec<Bytes>> {
        self.inner.protected_records()
    }

    fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        self.inner.damaged_tables()
    }

    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        let result = self.inner.salvage(table);
        let state = &mut *self.model.state();
        state.contents = None;
        state.is_salvage_in_doubt |= result.is_err();
        state.counts.add(Kind::Salvage, u64::from(result.is_ok()));
        result
    }

    fn next_readable_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.inner.next_readable_key(start)
    }

    fn stats(&self) -> Option<EngineStats> {
        self.inner.stats()
    }

    fn check_invariants(&self) {
        self.inner.check_invariants();
    }

    fn compact(&self) {
        self.inner.compact();
    }

    fn purge(&self, id: u64) -> Result<bool, EngineError> {
        self.inner.purge(id)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.inner.close()
    }
}
