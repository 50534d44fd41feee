//! Checking an engine's files before fjall opens them. Left to itself, fjall takes a tree without its `current` file for an unfinished
//! one and deletes it, deletes every tree when that happens to its catalog, deletes the tables that a damaged manifest does not name, and
//! reports a missing or short table without its name.

use super::files::{CURRENT, KEYSPACES, TABLES, if_there, trees};
use std::io::{Error, ErrorKind, Read, Result};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_128;

/// Name of the tree in which fjall keeps the names and settings of the others.
const CATALOG: &str = "0";
/// Name of the first tree after it.
const FIRST_TREE: &str = "1";
/// Bytes of a table's entry in a manifest: number (8), kind of checksum (1), checksum (16), sequence number (8).
const TABLE_ENTRY_BYTES: usize = 33;

/// Checks that every tree that holds data has its manifest as it was written, and every table that the manifest names.
///
/// # Errors
/// `InvalidData` names the file that is missing or damaged; file system errors.
pub(super) fn check_trees(engine: &Path) -> Result<()> {
    let catalog = engine.join(KEYSPACES).join(CATALOG);
    for tree in trees(engine)? {
        // A tree without tables may be left from an interrupted first open, and fjall recreates it.
        if has_tables(&tree)? {
            [&catalog, &tree].into_iter().try_for_each(|tree| require(&tree.join(CURRENT)))?;
        }
        let Some(current) = if_there(std::fs::read(tree.join(CURRENT)))? else { continue };
        for table in tables_of_manifest(&tree, &current)? {
            open_archive(&tree.join(TABLES).join(table.to_string()))?;
        }
    }
    Ok(())
}

/// Checks that there is a tree for data, where fjall would create an empty one.
///
/// # Errors
/// `InvalidData` names the missing file; file system errors.
pub(super) fn check_exists(engine: &Path) -> Result<()> {
    let exists = trees(engine)?.iter().any(|tree| !tree.ends_with(CATALOG) && tree.join(CURRENT).exists());
    if exists { Ok(()) } else { require(&engine.join(KEYSPACES).join(FIRST_TREE).join(CURRENT)) }
}

fn has_tables(tree: &Path) -> Result<bool> {
    Ok(if_there(std::fs::read_dir(tree.join(TABLES)))?.is_some_and(|mut tables| tables.next().is_some()))
}

/// The numbers of the tables of a tree whose `current` file has these bytes.
fn tables_of_manifest(tree: &Path, current: &[u8]) -> Result<Vec<u64>> {
    let pointer = tree.join(CURRENT);
    let fields = current.split_first_chunk().and_then(|(number, rest)| Some((number, rest.first_chunk()?)));
    let (number, checksum) = fields.ok_or_else(|| damaged(&pointer, "is cut short"))?;
    let manifest = tree.join(format!("v{}", u64::from_le_bytes(*number)));
    require(&manifest)?;
    if xxh3_128(&std::fs::read(&manifest)?) != u128::from_le_bytes(*checksum) {
        return Err(damaged(&manifest, &format!("does not have the checksum that {} records", pointer.display())));
    }
    let archive = open_archive(&manifest)?;
    let section = archive.toc().section(b"tables").ok_or_else(|| damaged(&manifest, "lists no tables"))?;
    let mut list = section.buf_reader(&manifest)?;
    let mut tables = Vec::new();
    // Levels, each of runs, each of tables; every list begins with its length.
    for _level in 0..u8::from_le_bytes(take(&mut list)?) {
        for _run in 0..u8::from_le_bytes(take(&mut list)?) {
            for _table in 0..u32::from_le_bytes(take(&mut list)?) {
                tables.push(u64::from_le_bytes(take(&mut list)?));
                take::<{ TABLE_ENTRY_BYTES - size_of::<u64>() }>(&mut list)?;
            }
        }
    }
    Ok(tables)
}

fn take<const N: usize>(reader: &mut impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads the table of contents at the end of a table or manifest. A truncated file lacks it.
fn open_archive(path: &Path) -> Result<sfa::Reader> {
    require(path)?;
    sfa::Reader::new(path).map_err(|error| match error {
        // Those two come of seeking and reading beyond the ends of the file.
        sfa::Error::Io(error) if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::UnexpectedEof) => {
            Error::new(error.kind(), format!("{}: {error}", path.display()))
        }
        _ => damaged(path, "is cut short or damaged"),
    })
}

/// Fails with the outermost part of `path` that does not exist.
fn require(path: &Path) -> Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let missing = path.ancestors().take_while(|part| !part.as_os_str().is_empty() && !part.exists()).last();
    Err(damaged(missing.unwrap_or(path), "is missing"))
}

fn damaged(path: &Path, how: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("{} {how}", path.display()))
}
