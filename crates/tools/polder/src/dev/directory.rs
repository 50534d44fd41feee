//! The directory of a development cluster: its content, its ownership and its lock.
//!
//! ```text
//!   polder-data/
//!     .polder-dev     marker: this directory is ours, and how the cluster in it was created
//!     dev.lock        held while a `polder dev` runs here
//!     dev.json        endpoints and process numbers, while it runs; for tests and tools
//!     links.json      with `--regions`: the cuts and delays between them
//!     certs/          with `--secure`: the CA, the certificates and root's profile
//!     master.key      with `--secure`: the key that encrypts the nodes' data
//!     n1/polder.toml  written at every start
//!     n1/log.txt      standard error of the node; n1/log.1.txt holds what came before
//!     n1/data/        the node's own; a gateway has none
//! ```

use super::certs;
use super::marker::{MARKER, read_marker};
use crate::admin::Failure;
use crate::shell::program;
use serde::Serialize;
use std::fs::{self, File, TryLockError};
use std::path::Path;

const LOCK: &str = "dev.lock";
pub const ENDPOINTS: &str = "dev.json";
pub const LINKS: &str = "links.json";
pub const MASTER_KEY: &str = "master.key";

/// The remedy for a directory that cannot be used.
pub fn other_directory() -> String {
    format!("choose another directory: {} dev --data-dir DIR", program())
}

/// Accepts only a directory that is missing, is empty, or has the marker.
pub fn refuse_foreign_dir(dir: &Path, shown: &str) -> Result<(), Failure> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => {
            return Err(Failure::usage(format!("{shown}: {error}\n    {}", other_directory())));
        }
    };
    let foreign = entries.flatten().any(|entry| entry.file_name() != LOCK);
    if foreign && !dir.join(MARKER).is_file() {
        let what = format!("{shown} is not empty and was not made by polder dev, so nothing in it is touched");
        return Err(Failure::usage(format!("{what}\n    {}", other_directory())));
    }
    Ok(())
}

/// Whether a development cluster is running in this directory.
pub fn is_running(dir: &Path) -> bool {
    File::open(dir.join(LOCK)).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Locks the directory until the returned file is closed.
pub fn lock(dir: &Path, shown: &str) -> Result<File, Failure> {
    let path = dir.join(LOCK);
    let open = File::options().create(true).truncate(false).read(true).write(true).open(&path);
    let file = open.map_err(|e| Failure::failed(format!("{}: {e}", path.display())))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let what = format!("a polder dev runs in {shown} already");
            let other = format!("{} dev --data-dir DIR --base-port PORT", program());
            Err(Failure::usage(format!("{what}\n    stop it, or start another one: {other}")))
        }
        Err(TryLockError::Error(e)) => Err(Failure::failed(format!("{}: cannot be locked: {e}", path.display()))),
    }
}

/// Deletes what a development cluster made and nothing else; the marker last, so that an interrupted deletion can be repeated.
pub fn empty(dir: &Path) -> std::io::Result<()> {
    let was_secure = matches!(read_marker(dir, ""), Ok(Some(marker)) if marker.is_secure());
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let digits = name.to_str().and_then(|n| n.strip_prefix('n')).unwrap_or_default();
        let is_node = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
        if (is_node || (was_secure && name == certs::DIRECTORY)) && entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if name == ENDPOINTS || name == LINKS || (was_secure && name == MASTER_KEY) {
            fs::remove_file(entry.path())?;
        }
    }
    match fs::remove_file(dir.join(MARKER)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Replaces a file atomically.
pub fn write_json(path: &Path, value: &impl Serialize) -> std::io::Result<()> {
    let aside = path.with_extension("tmp");
    let mut text = serde_json::to_string_pretty(value)?;
    text.push('\n');
    fs::write(&aside, text)?;
    fs::rename(aside, path)
}
