//! An engine's directory on the file system: which format it has, and opening it.

use super::fjall::is_fjall_entry;
use super::table::{MANIFEST, table_number};
use super::{FjallEngine, TableEngine, TableOptions};
use crate::{EngineError, RealDisk};
use encryption::Keys;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// The reserve shrinks to this part (1/n) of the file system where that is less, so that small disks are usable.
const RESERVE_PART: u64 = 8;

/// The format of an engine's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineFormat {
    /// The format of [`FjallEngine`], which earlier releases read.
    Fjall,
    /// The format of [`TableEngine`].
    Tables,
}

impl EngineFormat {
    /// The format of the files in `path`; `None` if it is missing or has no engine's files.
    ///
    /// # Errors
    /// `Io`, also for a directory with files of both formats: it cannot be known which are current.
    pub fn of(path: &Path) -> Result<Option<EngineFormat>, EngineError> {
        let names = match std::fs::read_dir(path).and_then(|entries| entries.collect::<io::Result<Vec<_>>>()) {
            Ok(entries) => Vec::from_iter(entries.iter().filter_map(|entry| entry.file_name().into_string().ok())),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error(path, &error)),
        };
        let has_tables = names.iter().any(|name| name == MANIFEST || table_number(name).is_some());
        match (names.iter().any(|name| is_fjall_entry(name)), has_tables) {
            (true, true) => Err(EngineError::Io(format!(
                "{} has files of two formats: restore the data directory into a new folder",
                path.display()
            ))),
            (true, false) => Ok(Some(EngineFormat::Fjall)),
            (false, true) => Ok(Some(EngineFormat::Tables)),
            (false, false) => Ok(None),
        }
    }

    /// Checks that `path` holds an engine of this format. Opening would silently replace a lost engine with an empty one.
    ///
    /// # Errors
    /// `Damaged` names the missing file; `Io`.
    pub fn check_exists(self, path: &Path) -> Result<(), EngineError> {
        if self == EngineFormat::Fjall {
            return FjallEngine::check_exists(path);
        }
        for part in [path, &path.join(MANIFEST)] {
            if !exists(part)? {
                return Err(EngineError::Damaged(format!("{} is missing", part.display())));
            }
        }
        Ok(())
    }
}

impl TableEngine {
    /// Opens or creates the engine in the directory `path`.
    ///
    /// # Errors
    /// As [`TableEngine::open_on`]; `Io` when another process has the directory open.
    pub fn open(path: &Path, options: &TableOptions, keys: Arc<dyn Keys>) -> Result<TableEngine, EngineError> {
        let disk = RealDisk::open(path).map_err(|error| file_error(path, &error))?;
        let reserve_bytes = Space::of(path)?.reserve_bytes(options);
        TableEngine::open_on(disk, path, TableOptions { reserve_bytes, ..options.clone() }, keys)
    }
}

/// The size of a file system.
pub(super) struct Space {
    pub(super) free_bytes: u64,
    total_bytes: u64,
}

impl Space {
    pub(super) fn of(path: &Path) -> Result<Space, EngineError> {
        let stat = rustix::fs::statvfs(path).map_err(|error| file_error(path, &error.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { free_bytes: bytes(stat.f_bavail), total_bytes: bytes(stat.f_blocks) })
    }

    /// The reserve of applied state on this file system.
    pub(super) fn reserve_bytes(&self, options: &TableOptions) -> u64 {
        options.reserve_bytes.min(self.total_bytes / RESERVE_PART)
    }
}

pub(super) fn exists(path: &Path) -> Result<bool, EngineError> {
    path.try_exists().map_err(|error| file_error(path, &error))
}

pub(super) fn file_error(path: &Path, error: &io::Error) -> EngineError {
    let why = format!("{}: {error}", path.display());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => EngineError::Full(why),
        _ => EngineError::Io(why),
    }
}
