//! Converts a directory of fjall into one of the table engine.
//!
//! | step | `engine` | `engine.next` | `engine.fjall` | after a crash |
//! |---|---|---|---|---|
//! | copy, verify | fjall | unfinished | | the copy is deleted |
//! | rename | | complete | fjall | the copy is renamed |
//! | rename | tables | | fjall | fjall's files are deleted once the tables open |
//! | delete | tables | | | |

#[cfg(test)]
mod tests;

use super::directory::{EngineFormat, Space, exists, file_error};
use super::{Change, Engine, FjallEngine, FjallOptions, MAX_ENGINE_KEY_BYTES, Purpose, TableEngine, TableOptions};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use encryption::Keys;
use std::fs;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3Default;

/// The extensions of the directories beside the engine's that exist during a migration: the copy, and fjall's files after the switch.
pub const MIGRATION_EXTENSIONS: [&str; 2] = ["next", "fjall"];
/// Tables' worth of records that are held in memory and ingested at once.
const BATCH_TABLES: u64 = 2;
/// Memory overhead of a record beside its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 96;

/// How far a migration has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationStep {
    /// Records are being copied.
    Copying {
        /// Bytes of the copy on disk.
        written_bytes: u64,
        /// Bytes of fjall's tables. The copy is smaller if they hold overwritten values.
        source_bytes: u64,
    },
    /// The copy is being read back and compared.
    Verifying {
        /// Records that were read.
        records: u64,
        /// Records that were copied.
        total: u64,
    },
    /// The copy is complete, and equals the source.
    Verified,
    /// fjall's directory has been renamed.
    SetAside,
    /// The copy has taken its place.
    Switched,
}

/// Called at each step. `Break` stops the migration there, and leaves the files as a crash would.
type Observer<'a> = &'a mut dyn FnMut(MigrationStep) -> ControlFlow<()>;

/// The migration of one engine directory. Nothing else may use the directory meanwhile.
#[derive(Debug)]
pub struct Migration {
    engine: PathBuf,
    copy: PathBuf,
    old: PathBuf,
}

impl Migration {
    /// The migration of the engine in `path`.
    #[must_use]
    pub fn new(path: &Path) -> Migration {
        let [copy, old] = MIGRATION_EXTENSIONS.map(|extension| path.with_extension(extension));
        Migration { engine: path.to_owned(), copy, old }
    }

    /// Completes or undoes a migration that was interrupted. Call it before anything else looks at the engine's directory.
    ///
    /// # Errors
    /// File system errors.
    pub fn recover(&self) -> Result<(), EngineError> {
        if !exists(&self.copy)? {
            return Ok(());
        }
        if exists(&self.old)? && !exists(&self.engine)? {
            return rename(&self.copy, &self.engine);
        }
        remove(&self.copy)
    }

    /// Deletes fjall's files after a migration. Call it once the table engine has opened.
    ///
    /// # Errors
    /// File system errors.
    pub fn remove_source(&self) -> Result<(), EngineError> {
        remove(&self.old)
    }

    /// Checks that a copy as large as fjall's tables would fit, with the reserve for copies left free.
    ///
    /// # Errors
    /// `Full` says how much is needed; `Io`.
    pub fn check_space(&self, options: &TableOptions) -> Result<(), EngineError> {
        let tables = FjallEngine::table_file_bytes(&self.engine).map_err(|error| file_error(&self.engine, &error))?;
        let space = Space::of(&self.engine)?;
        let needed = tables.saturating_add(Purpose::Copy.reserve(space.reserve_bytes(options)));
        if space.free_bytes < needed {
            let (needed, free) = (needed.div_ceil(1 << 20), space.free_bytes >> 20);
            return Err(EngineError::Full(format!(
                "a copy of {} needs {needed} MiB, and {free} MiB are free",
                self.engine.display()
            )));
        }
        Ok(())
    }

    /// Copies all records, compares the copy with them, and puts it in the engine's place. Returns `Break` if `observe` did.
    ///
    /// # Errors
    /// `Full` when the copy does not fit, `Damaged` when fjall's files are; `Io`. After [`Migration::recover`] the engine's directory is complete
    /// in one of the formats.
    pub fn run(
        &self,
        options: &TableOptions,
        keys: &Arc<dyn Keys>,
        observe: Observer<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        self.recover()?;
        EngineFormat::Fjall.check_exists(&self.engine)?;
        // With fjall's files from an earlier migration in place, `recover` could take an unfinished copy for a complete one.
        self.remove_source()?;
        match self.make_copy(options, keys, observe) {
            Ok(ControlFlow::Continue(())) => {}
            Ok(stopped) => return Ok(stopped),
            Err(error) => return remove(&self.copy).and(Err(error)),
        }
        if observe(MigrationStep::Verified).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        rename(&self.engine, &self.old)?;
        if observe(MigrationStep::SetAside).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        rename(&self.copy, &self.engine)?;
        Ok(observe(MigrationStep::Switched))
    }

    fn make_copy(
        &self,
        options: &TableOptions,
        keys: &Arc<dyn Keys>,
        observe: Observer<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let source = FjallEngine::open(&self.engine, &FjallOptions { low_space_bytes: 0, ..FjallOptions::default() })?;
        // A compaction that has failed does not matter here: damage shows when the records are read.
        let _ = source.close();
        self.check_space(options)?;
        fs::DirBuilder::new().mode(0o700).create(&self.copy).map_err(|error| file_error(&self.copy, &error))?;
        let source_bytes = source.disk_bytes();
        // fjall always compresses, and the space was checked by the size of its files.
        let compressing = TableOptions { compression: true, ..options.clone() };
        let open = || TableEngine::open(&self.copy, &compressing, keys.clone()).map_err(of_copy);
        let target = open()?;
        let batch_bytes = BATCH_TABLES * options.table_bytes;
        let mut copying = || observe(MigrationStep::Copying { written_bytes: target.disk_bytes(), source_bytes });
        let Some(copied) = copy(&source, &target, batch_bytes, &mut copying)? else {
            return Ok(ControlFlow::Break(()));
        };
        drop(target);

        let target = open()?;
        let (mut found, mut flow) = (Digest::default(), ControlFlow::Continue(()));
        scan_all(&target, &mut |key, value| {
            if found.add(key, value, batch_bytes) {
                flow = observe(MigrationStep::Verifying { records: found.records, total: copied.records });
            }
            flow
        })
        .map_err(of_copy)?;
        if flow.is_continue() && (found.records, found.hash.digest128()) != (copied.records, copied.hash.digest128()) {
            return Err(EngineError::Io(format!("{} differs from the records that were copied", self.copy.display())));
        }
        Ok(flow)
    }
}

/// A hash over a sequence of records, which also counts them off into batches.
#[derive(Default)]
struct Digest {
    hash: Xxh3Default,
    records: u64,
    batch_bytes: u64,
}

impl Digest {
    /// Returns whether the record completes a batch of `batch_bytes`.
    fn add(&mut self, key: &[u8], value: &[u8], batch_bytes: u64) -> bool {
        for part in [key, value] {
            self.hash.update(&(part.len() as u64).to_le_bytes());
            self.hash.update(part);
        }
        self.records += 1;
        self.batch_bytes += (key.len() + value.len()) as u64 + RECORD_OVERHEAD_BYTES;
        let is_complete = self.batch_bytes >= batch_bytes;
        if is_complete {
            self.batch_bytes = 0;
        }
        is_complete
    }
}

/// Copies all records, calling `go_on` first and after each batch. `None` if that stopped it.
fn copy(
    source: &dyn View,
    target: &dyn Engine,
    batch_bytes: u64,
    go_on: &mut dyn FnMut() -> ControlFlow<()>,
) -> Result<Option<Digest>, EngineError> {
    let ingest = |batch: Vec<(Vec<u8>, Bytes)>| {
        target.ingest(Purpose::Copy, &mut batch.iter().map(|(key, value)| Change::put(key, value))).map_err(of_copy)
    };
    let (mut digest, mut batch, mut state) = (Digest::default(), Vec::new(), Ok(go_on()));
    scan_all(source, &mut |key, value| {
        batch.push((key.to_vec(), value.clone()));
        if digest.add(key, value, batch_bytes) && state == Ok(ControlFlow::Continue(())) {
            state = ingest(std::mem::take(&mut batch)).map(|()| go_on());
        }
        state.clone().unwrap_or(ControlFlow::Break(()))
    })?;
    if state?.is_break() {
        return Ok(None);
    }
    ingest(batch).map(|()| Some(digest))
}

/// Damage in the copy must not be taken for damage in the engine.
fn of_copy(error: EngineError) -> EngineError {
    if let EngineError::Damaged(why) = error { EngineError::Io(why) } else { error }
}

/// Visits every record, those of long keys and of the node included.
fn scan_all(view: &dyn View, visit: Visit<'_>) -> Result<(), EngineError> {
    view.scan(&[], &vec![0xff; MAX_ENGINE_KEY_BYTES + 1], visit)
}

fn rename(from: &Path, to: &Path) -> Result<(), EngineError> {
    fs::rename(from, to).map_err(|error| file_error(from, &error))?;
    sync_parent(to)
}

fn remove(directory: &Path) -> Result<(), EngineError> {
    match fs::remove_dir_all(directory) {
        Ok(()) => sync_parent(directory),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(file_error(directory, &error)),
    }
}

fn sync_parent(path: &Path) -> Result<(), EngineError> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(parent).and_then(|parent| parent.sync_all()).map_err(|error| file_error(parent, &error))
}
