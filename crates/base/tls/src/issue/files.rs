//! Writes certificates and keys so that a reader never sees half a file, and a key is never readable by others.

use super::{Issued, hex, random};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// What to do with a file that is already there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Fail with [`io::ErrorKind::AlreadyExists`].
    Keep,
    /// Replace it, and keep its owner and group.
    Replace,
}

impl Issued {
    /// Writes the key with mode 0600, then the certificate. With [`Existing::Keep`], neither is written if one exists.
    ///
    /// # Errors
    /// As for [`write_file`].
    pub fn save(&self, certificate: &Path, key: &Path, existing: Existing) -> io::Result<()> {
        refuse_existing(certificate, existing).map_err(|error| at(certificate, &error))?;
        write_file(key, &self.key, 0o600, existing)?;
        write_file(certificate, &self.certificate, 0o644, existing)
    }
}

/// Writes a file durably under a temporary name, and renames it.
///
/// # Errors
/// The message begins with the path.
pub fn write_file(path: &Path, text: &str, mode: u32, existing: Existing) -> io::Result<()> {
    let temporary = path.with_extension(format!("{}.tmp", hex(&random::<4>().map_err(io::Error::other)?)));
    let write = || {
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        if let Ok(replaced) = path.metadata() {
            keep_access(&file, &replaced, mode)?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        refuse_existing(path, existing)?;
        fs::rename(&temporary, path)?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| {
        // The first error is the one to report.
        let _ = fs::remove_file(&temporary);
        at(path, &error)
    })
}

/// Lets the owner and the group of a replaced file read its successor, so that root can replace a service's key.
fn keep_access(file: &File, replaced: &fs::Metadata, mode: u32) -> io::Result<()> {
    const GROUP_READ: u32 = 0o040;
    const OTHERS_READ: u32 = 0o004;
    // Only root can give a file away. Anybody else becomes its owner.
    if fchown(file, Some(replaced.uid()), Some(replaced.gid())).is_err() {
        return Ok(());
    }
    // A key that everybody could read was not meant for its group.
    let group = if replaced.mode() & OTHERS_READ == 0 { replaced.mode() & GROUP_READ } else { 0 };
    file.set_permissions(fs::Permissions::from_mode(mode | group))
}

fn refuse_existing(path: &Path, existing: Existing) -> io::Result<()> {
    if existing == Existing::Keep && path.symlink_metadata().is_ok() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "exists already"));
    }
    Ok(())
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
