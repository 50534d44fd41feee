//! The manifest of an `appendonlydir` (Redis 7.0 and later): one line for each file, of keys and values.
//!
//! ```text
//! file appendonly.aof.2.base.rdb seq 2 type b      the base: an RDB file or commands; at most one, loaded first
//! file appendonly.aof.1.incr.aof seq 1 type h      history: contained in the base, not loaded
//! file appendonly.aof.2.incr.aof seq 2 type i      commands since; loaded in the order of their lines
//! ```

use crate::file::FileError;
use crate::source::{head, name};
use crate::temporary::Input;
use bytes::Bytes;
use protocol::resp::split_words;
use std::ffi::OsStr;
use std::fs;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The largest manifest in bytes: enough for more than ten thousand files.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// The manifest that a path stands for: itself, the one in a folder, or one beside a file that lists it.
///
/// # Errors
/// A folder does not have exactly one.
pub fn of(path: &Path) -> Result<Option<PathBuf>, FileError> {
    if path.is_dir() {
        return match &manifests_in(path)?[..] {
            [only] => Ok(Some(only.clone())),
            all => Err(FileError::Folder(all.len())),
        };
    }
    if is_manifest(path) || head(path)?.starts_with(b"file ") {
        return Ok(Some(path.to_owned()));
    }
    // A folder that cannot be listed, or a manifest that cannot be read, may have nothing to do with this file. If they
    // do, the file is reported as a part of an AOF.
    let beside = manifests_in(&path.with_file_name(".")).unwrap_or_default();
    let lists =
        |manifest: &PathBuf| files(manifest).is_ok_and(|all| all.iter().any(|f| f.file_name() == path.file_name()));
    Ok(beside.into_iter().find(lists))
}

/// Whether a file is named as Redis names the parts of an `appendonlydir`.
pub fn is_part(path: &Path) -> bool {
    [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|suffix| name(path).ends_with(suffix))
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

fn manifests_in(folder: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, FileError>>()?;
    // Redis writes a new manifest as `temp-…` first; macOS adds `._…` to copies.
    paths.retain(|path| is_manifest(path) && !["temp-", "._"].iter().any(|prefix| name(path).starts_with(prefix)));
    paths.sort();
    Ok(paths)
}

/// The files that a manifest lists, in the order in which they are loaded.
///
/// # Errors
/// It cannot be read, is malformed, or lists no file.
pub fn files(manifest: &Path) -> Result<Vec<PathBuf>, FileError> {
    let malformed = |line: usize, why| FileError::Manifest { name: name(manifest), line, why };
    let (mut input, mut text) = (Input::open(manifest)?, Vec::new());
    if input.length()? > MANIFEST_BYTES_MAX {
        return Err(malformed(1, "the file is too large for a manifest"));
    }
    input.read_to_end(&mut text)?;
    let line_end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let (mut base, mut increments) = (None, Vec::new());
    for (number, line) in (1..).zip(text.split(|byte| *byte == line_end).map(<[u8]>::trim_ascii)) {
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let words = split_words(line).unwrap_or_default();
        let value = |key: &str| -> Option<&Bytes> {
            words
                .as_chunks()
                .0
                .iter()
                .find(|[name, _]| name.eq_ignore_ascii_case(key.as_bytes()))
                .map(|[_, value]| value)
        };
        let (Some(file), Some(kind)) = (value("file"), value("type")) else {
            return Err(malformed(number, "expected `file NAME seq N type b|h|i`"));
        };
        if words.iter().step_by(2).filter(|key| key.eq_ignore_ascii_case(b"file")).count() > 1 {
            return Err(malformed(number, "it names more than one file"));
        }
        let file = OsStr::from_bytes(file);
        if Path::new(file).file_name() != Some(file) {
            return Err(malformed(number, "a file name must not be a path"));
        }
        let path = manifest.with_file_name(file);
        match &kind[..] {
            b"b" if base.is_some() => return Err(malformed(number, "there is a second base file")),
            b"b" => base = Some(path),
            b"i" => increments.push(path),
            b"h" => {}
            _ => return Err(malformed(number, "the type is not b, h or i")),
        }
    }
    let files: Vec<_> = base.into_iter().chain(increments).collect();
    if files.is_empty() { Err(malformed(1, "no file is listed")) } else { Ok(files) }
}
