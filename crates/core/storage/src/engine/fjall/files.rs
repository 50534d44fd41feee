//! Cleanup that fjall does not do: interrupted first opens, lost files that hold no data, and orphaned tables.
//!
//! ```text
//!   lock, keyspaces/, 0.jnl, version       made first, in this order
//!   keyspaces/N/current                    number u64 | its checksum u128 (XXH3) | kind of checksum u8
//!   keyspaces/N/v…                         the manifest of that number: which tables there are, in which order
//!   keyspaces/N/tables/…                   tables, by number
//! ```

use std::fs::File;
use std::io::{ErrorKind, Result, Write as _};
use std::path::{Path, PathBuf};

/// Name of the directory in which there is a directory for each tree.
pub(super) const KEYSPACES: &str = "keyspaces";
/// Name of the file that names a tree's manifest.
pub(super) const CURRENT: &str = "current";
/// Name of the directory with a tree's tables.
pub(super) const TABLES: &str = "tables";
/// Name of the file that fjall locks.
const LOCK: &str = "lock";
/// Name of the first journal. Journals stay empty.
const JOURNAL: &str = "0.jnl";
/// Name and contents of the file with the format version. Each manifest has the version too, and fjall checks that one.
const VERSION: &str = "version";
const VERSION_BYTES: &[u8] = b"FJL\x03";
/// The files that a first open creates before anything can be stored. With only one of them, fjall neither opens nor creates an engine.
const BEGINNINGS: [&str; 2] = [JOURNAL, VERSION];

/// Whether an entry of this name shows that a directory is fjall's.
pub(in crate::engine) fn is_fjall_entry(name: &str) -> bool {
    name == KEYSPACES || BEGINNINGS.contains(&name)
}

/// Removes the leftovers of an interrupted first open.
///
/// # Errors
/// File system errors.
pub(super) fn clear_unfinished(engine: &Path) -> Result<()> {
    if !trees(engine)?.is_empty() {
        return Ok(());
    }
    for name in BEGINNINGS {
        if_there(std::fs::remove_file(engine.join(name)))?;
    }
    Ok(())
}

/// Recreates an existing engine's lost files that hold no data. The journal matters most: without one fjall starts its sequence numbers
/// at 0, so that old values win over new ones at the next compaction and snapshots are empty.
///
/// # Errors
/// File system errors.
pub(super) fn restore_dataless(engine: &Path) -> Result<()> {
    if trees(engine)?.is_empty() {
        return Ok(());
    }
    let create = |name: &str, bytes: &[u8]| {
        let mut file = File::create(engine.join(name))?;
        file.write_all(bytes).and_then(|()| file.sync_all())
    };
    if !engine.join(LOCK).try_exists()? {
        create(LOCK, &[])?;
    }
    let names = std::fs::read_dir(engine)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    if !names.iter().any(|name| name.extension() == Path::new(JOURNAL).extension()) {
        create(JOURNAL, &[])?;
    }
    let version = if_there(std::fs::read(engine.join(VERSION)))?.unwrap_or_default();
    if version != VERSION_BYTES && VERSION_BYTES.starts_with(&version) {
        create(VERSION, VERSION_BYTES)?;
    }
    Ok(())
}

/// Deletes a tree's orphaned tables, provided that `manifest` is the number of its manifest on disk: after an error that manifest may
/// be newer than the one in memory, and name them.
///
/// # Errors
/// File system errors.
pub(super) fn remove_tables(tree: &Path, manifest: u64, is_orphan: impl Fn(u64) -> bool) -> Result<()> {
    if std::fs::read(tree.join(CURRENT))?.first_chunk() != Some(&manifest.to_le_bytes()) {
        return Ok(());
    }
    for table in std::fs::read_dir(tree.join(TABLES))? {
        let table = table?;
        let number = table.file_name().to_str().and_then(|name| name.parse().ok());
        if number.is_some_and(&is_orphan) {
            std::fs::remove_file(table.path())?;
        }
    }
    Ok(())
}

/// The directories of all trees.
pub(super) fn trees(engine: &Path) -> Result<Vec<PathBuf>> {
    let Some(entries) = if_there(std::fs::read_dir(engine.join(KEYSPACES)))? else { return Ok(Vec::new()) };
    let paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    Ok(paths.into_iter().filter(|path| path.is_dir()).collect())
}

/// Maps `NotFound` to `None`.
pub(super) fn if_there<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_useless_tables_of_the_manifest_in_memory_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let tables = dir.path().join(TABLES);
        std::fs::create_dir(&tables).unwrap();
        for name in ["3", "7", "8", ".tmp"] {
            std::fs::write(tables.join(name), "").unwrap();
        }
        std::fs::write(dir.path().join(CURRENT), [&5u64.to_le_bytes()[..], &[0; 17]].concat()).unwrap();
        let left = || std::fs::read_dir(&tables).unwrap().count();
        remove_tables(dir.path(), 4, |number| number >= 7).unwrap();
        assert_eq!(left(), 4);
        remove_tables(dir.path(), 5, |number| number >= 7).unwrap();
        assert_eq!(left(), 2);
        assert!(tables.join("3").exists() && tables.join(".tmp").exists());
    }
}
