//! Keeping a data directory from other local users: it holds every value in the clear, and the digests of passwords.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// Access for the owner only.
const PRIVATE: u32 = 0o700;
/// The permission bits of the group and of other users.
const SHARED_BITS: u32 = 0o077;

/// Creates a directory with mode 0700 whatever the umask, and its missing parents as the umask says. An existing directory is left as
/// it is.
///
/// # Errors
/// Of the file system.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(PRIVATE).create(path) {
        // The umask may have taken bits from the owner, too.
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(PRIVATE)),
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Sets a directory that other users have access to to mode 0700. Returns whether it had to.
///
/// # Errors
/// When another user owns it, or the file system refuses.
pub fn make_private(path: &Path) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    if metadata.mode() & SHARED_BITS == 0 {
        return Ok(false);
    }
    // Root could change the mode, and would lock out whoever the directory is shared with.
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other("another user owns it"));
    }
    fs::set_permissions(path, Permissions::from_mode(PRIVATE)).map(|()| true)
}

/// Makes an existing data directory private if `is_ours` knows every entry of it; otherwise only its subdirectories that `is_ours`
/// knows, since it may be a home directory or `/tmp`. Warns of a directory that stays open to other users.
pub(super) fn tighten(path: &Path, is_ours: impl Fn(&str) -> bool) {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let (ours, foreign): (Vec<_>, Vec<_>) = entries.partition(|entry| entry.file_name().to_str().is_some_and(&is_ours));
    let tightened = match foreign.iter().find(|entry| entry.file_name() != "lost+found") {
        None => make_private(path),
        Some(_) if fs::metadata(path).is_ok_and(|found| found.mode() & SHARED_BITS == 0) => Ok(false),
        Some(entry) => Err(io::Error::other(format!("it also holds {:?}, which is not Polder's", entry.file_name()))),
    };
    match tightened {
        Ok(false) => {}
        Ok(true) => {
            tracing::info!(path = %path.display(), "other users had access to the data directory; its mode was set to 0700")
        }
        Err(why) => {
            tracing::warn!(path = %path.display(), %why, "other users have access to the data directory; restrict it with `chmod 700`");
            // The warning above covers a failure here.
            ours.iter().map(fs::DirEntry::path).filter(|entry| entry.is_dir()).for_each(|dir| drop(make_private(&dir)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn only_a_directory_that_is_all_ours_is_tightened() {
        for (other, expected) in [("lost+found", [0o700, 0o755, 0o755]), ("photos", [0o755, 0o700, 0o755])] {
            let dir = tempfile::tempdir().unwrap();
            let paths = [dir.path().to_owned(), dir.path().join("engine"), dir.path().join(other)];
            for path in &paths {
                fs::create_dir_all(path)
                    .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))
                    .unwrap();
            }
            create_private_dir(dir.path()).unwrap();
            tighten(dir.path(), |name| name == "engine");
            assert_eq!(paths.map(|path| mode(&path)), expected, "beside {other}");
        }
    }
}
