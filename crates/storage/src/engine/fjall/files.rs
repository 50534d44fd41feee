//! What fjall leaves to others in its directories: openings that did not end, damaged manifests, tables without use.
//!
//! ```text
//!   lock, keyspaces/, 0.jnl, version       made first, in this order
//!   keyspaces/N/current                    number u64 | its checksum u128 (XXH3) | kind of checksum u8
//!   keyspaces/N/v…                         the manifest of that number: which tables there are, in which order
//!   keyspaces/N/tables/…                   tables, by number
//! ```

use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_128;

/// Name of the directory in which there is a directory for each tree.
pub(super) const KEYSPACES: &str = "keyspaces";
/// Name of the file that names a tree's manifest.
const CURRENT: &str = "current";
/// Name of the directory with a tree's tables.
const TABLES: &str = "tables";
/// What a first opening makes before anything can be stored. fjall takes one of these alone neither for an engine nor
/// for a place to begin one.
const BEGINNINGS: [&str; 2] = ["0.jnl", "version"];

/// Removes what a first opening left that did not come to its end.
///
/// # Errors
/// Of the file system.
pub(super) fn clear_unfinished(engine: &Path) -> Result<()> {
    if !trees(engine)?.is_empty() {
        return Ok(());
    }
    for name in BEGINNINGS {
        if_there(std::fs::remove_file(engine.join(name)))?;
    }
    Ok(())
}

/// Compares manifests with their checksums. fjall does not, and it deletes tables that a manifest does not name.
///
/// # Errors
/// `InvalidData` when one is not what was written; of the file system.
pub(super) fn check_manifests(engine: &Path) -> Result<()> {
    for tree in trees(engine)?.into_iter().filter(|tree| tree.is_dir()) {
        // A tree without one is made anew.
        let Some(current) = if_there(std::fs::read(tree.join(CURRENT)))? else { continue };
        let checked = current.split_first_chunk().and_then(|(number, rest)| Some((number, rest.first_chunk()?)));
        let whole = match checked {
            Some((number, checksum)) => {
                let manifest = std::fs::read(tree.join(format!("v{}", u64::from_le_bytes(*number))))?;
                xxh3_128(&manifest) == u128::from_le_bytes(*checksum)
            }
            None => false,
        };
        if !whole {
            return Err(Error::new(ErrorKind::InvalidData, format!("the manifest of {} has changed", tree.display())));
        }
    }
    Ok(())
}

/// Deletes those tables of a tree that are of no use, provided that this is the number of its manifest: after an error
/// the one on disk may be newer than the one in memory, and name them.
///
/// # Errors
/// Of the file system.
pub(super) fn remove_tables(tree: &Path, manifest: u64, is_useless: impl Fn(u64) -> bool) -> Result<()> {
    if std::fs::read(tree.join(CURRENT))?.first_chunk() != Some(&manifest.to_le_bytes()) {
        return Ok(());
    }
    for table in std::fs::read_dir(tree.join(TABLES))? {
        let table = table?;
        let number = table.file_name().to_str().and_then(|name| name.parse().ok());
        if number.is_some_and(&is_useless) {
            std::fs::remove_file(table.path())?;
        }
    }
    Ok(())
}

/// The directories of all trees.
fn trees(engine: &Path) -> Result<Vec<PathBuf>> {
    let Some(entries) = if_there(std::fs::read_dir(engine.join(KEYSPACES)))? else { return Ok(Vec::new()) };
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// `None` for what does not exist.
fn if_there<T>(result: Result<T>) -> Result<Option<T>> {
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
