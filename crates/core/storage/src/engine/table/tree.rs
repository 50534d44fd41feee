//! The current version and its changes. Nothing here starts a thread or reads a clock.

use super::TableOptions;
use super::files::{Files, table_name, table_number};
use super::filter_scan::FilterScan;
use super::manifest::{MANIFEST, Manifest, UNFINISHED};
use super::purge::Purge;
use super::records::{RecordChange, is_record};
use super::salvage::Salvage;
use super::version::{Run, Table, Version};
use super::writer::{Layout, RunWriter};
use crate::{Change, EngineError, MAX_ENGINE_KEY_BYTES, Purpose};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A log-structured merge tree without memtable, journal or sequence numbers.
pub(super) struct Tree {
    pub(super) files: Arc<Files>,
    pub(super) options: TableOptions,
    current: RwLock<Arc<Version>>,
    /// Held while a version is made and stored.
    manifest: Mutex<Manifest>,
    /// Held during an ingestion.
    pub(super) ingesting: Mutex<()>,
    ingestions: AtomicU64,
    /// Cached for the current version.
    compaction_reserve_bytes: AtomicU64,
    pub(super) purge: Mutex<Option<Purge>>,
    pub(super) salvage: Salvage,
}

impl Tree {
    /// Opens the tree, or creates it in a directory that has neither manifest nor tables. A failure deletes nothing.
    pub(super) fn open(files: Files, options: TableOptions) -> Result<Tree, EngineError> {
        let files = Arc::new(files);
        let failed = |error| files.write_error("", &error);
        let names = files.directory.list().map_err(failed)?;
        let numbers = Vec::from_iter(names.iter().filter_map(|name| table_number(name)));
        let (manifest, version) = if numbers.is_empty() && !names.iter().any(|name| name == MANIFEST) {
            let (mut manifest, empty) = (Manifest::default(), Version::default());
            manifest.store(&files, &empty, &empty)?;
            (manifest, empty)
        } else {
            Manifest::load(&files, &options)?
        };
        // A process that was killed may have renamed the manifest without a sync. The previous one may name the tables deleted next.
        files.directory.sync().map_err(failed)?;
        let live: BTreeSet<u64> = version.tables().map(Table::number).collect();
        numbers.iter().for_each(|number| files.skip_number(*number));
        let orphans = numbers.into_iter().filter(|number| !live.contains(number)).map(table_name);
        let leftovers = Vec::from_iter(orphans.chain(names.into_iter().filter(|name| name == UNFINISHED)));
        if !leftovers.is_empty() {
            leftovers.iter().try_for_each(|name| files.directory.remove(name)).map_err(failed)?;
            files.directory.sync().map_err(failed)?;
        }
        let compaction_reserve_bytes = AtomicU64::new(compaction_reserve(&version, &options));
        let (current, manifest) = (RwLock::new(Arc::new(version)), Mutex::new(manifest));
        let (ingesting, ingestions, purge) = (Mutex::new(()), AtomicU64::new(0), Mutex::new(None));
        let salvage = Salvage::default();
        Ok(Tree { files, options, current, manifest, ingesting, ingestions, compaction_reserve_bytes, purge, salvage })
    }

    /// See [`crate::Engine::compaction_reserve_bytes`].
    pub(super) fn compaction_reserve_bytes(&self) -> u64 {
        self.compaction_reserve_bytes.load(Relaxed)
    }

    pub(super) fn current(&self) -> Arc<Version> {
        self.current.read().clone()
    }

    /// Counts the ingestions since it was opened.
    pub(super) fn ingestions(&self) -> u64 {
        self.ingestions.load(Relaxed)
    }

    /// Whether the manifest on disk is the current version's, under the active key.
    pub(super) fn is_manifest_settled(&self) -> bool {
        self.manifest.lock().is_settled(self.files.active_key())
    }

    /// The file number of the manifest on disk, if it is the current version's.
    pub(super) fn settled_manifest(&self) -> Option<u64> {
        self.manifest.lock().number()
    }

    /// Stores an edited version durably, and then makes it the current one.
    pub(super) fn commit(&self, edit: impl FnOnce(&mut Version)) -> Result<(), EngineError> {
        let mut manifest = self.manifest.lock();
        let old = self.current();
        let mut new = Version::clone(&old);
        edit(&mut new);
        manifest.store(&self.files, &old, &new)?;
        self.compaction_reserve_bytes.store(compaction_reserve(&new, &self.options), Relaxed);
        *self.current.write() = Arc::new(new);
        Ok(())
    }

    /// See [`crate::Engine::check_invariants`].
    pub(super) fn check_invariants(&self) {
        // The lock excludes commits, during which the current version lags behind the manifest.
        let manifest = self.manifest.lock();
        manifest.check_invariants();
        let version = self.current();
        version.check_invariants();
        for table in version.tables() {
            let number = table.number();
            assert!(table.file.owner.is_in_manifest(), "table {number} is current, so it is protected from deletion");
            assert_eq!(self.files.usage_bytes(number), Some(table.bytes()), "table {number} counts with its size");
        }
    }

    /// See [`crate::Engine::check_free_space`].
    pub(super) fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        let (free, reserve) = (self.files.free_bytes()?, purpose.reserve(self.options.reserve_bytes));
        if free < reserve {
            return Err(EngineError::Full(format!("{free} bytes free, {reserve} are kept in reserve")));
        }
        Ok(())
    }

    /// See [`crate::Engine::ingest`].
    pub(super) fn ingest(
        &self,
        purpose: Purpose,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<(), EngineError> {
        let _one_at_a_time = self.ingesting.lock();
        self.check_free_space(purpose)?;
        let result = self.write_run(purpose, changes).and_then(|(tables, records)| {
            if tables.is_empty() && records.is_empty() && self.is_manifest_settled() {
                return Ok(());
            }
            self.commit(|version| {
                version.add_ingested(tables);
                version.change_records(records);
            })
        });
        if result.is_ok() {
            self.ingestions.fetch_add(1, Relaxed);
        } else {
            self.files.delete_obsolete();
        }
        result
    }

    /// Returns the new tables, and the changes of protected records.
    fn write_run(
        &self,
        purpose: Purpose,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<(Run, Vec<RecordChange>), EngineError> {
        // A flush is soon rewritten. The tables of a copy move down as they are, so they get their final form here.
        let layout = match purpose {
            Purpose::Copy | Purpose::Repair => self.options.layout(),
            Purpose::State | Purpose::Removal => Layout { compress: false, group_bytes: 0, ..self.options.layout() },
        };
        let (version, mut writer) = (self.current(), RunWriter::new(&self.files, layout));
        let mut older = FilterScan::new(version.runs());
        let (mut last, mut key, mut records) = (Vec::new(), Vec::new(), Vec::new());
        for (index, change) in changes.enumerate() {
            key.clear();
            key.extend_from_slice(change.prefix);
            key.extend_from_slice(change.key);
            if index > 0 && last >= key {
                return Err(EngineError::Damaged("ingestion is not sorted".into()));
            }
            if key.len() > MAX_ENGINE_KEY_BYTES {
                return Err(EngineError::Damaged("a key is too long".into()));
            }
            if is_record(&key) && version.records.is_some() {
                records.push((Bytes::copy_from_slice(&key), change.value.map(Bytes::copy_from_slice)));
            }
            // A key that was created and deleted between two flushes, as is typical of queues, needs no tombstone.
            if change.value.is_some() || older.may_contain(&key) {
                writer.cut_before(&key)?;
                writer.add(&key, change.value)?;
            }
            std::mem::swap(&mut last, &mut key);
        }
        Ok((writer.finish()?, records))
    }
}

/// An input table keeps its space until all of it is merged, so each level needs space for its tables' excess over the basic size.
fn compaction_reserve(version: &Version, options: &TableOptions) -> u64 {
    version.levels.iter().map(|level| 2 * (options.level_table_bytes(level) - options.table_bytes)).sum()
}
