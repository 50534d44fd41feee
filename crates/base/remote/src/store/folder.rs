//! What a folder needs beyond the library: noticing that it was replaced, and creating files without hard links.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Its device and inode when it was opened.
    identity: (u64, u64),
}

impl Folder {
    pub fn open(path: &Path) -> io::Result<Folder> {
        let metadata = fs::metadata(path)?;
        let folder = Folder { path: path.to_owned(), identity: (metadata.dev(), metadata.ino()) };
        if metadata.is_dir() { Ok(folder) } else { Err(ErrorKind::NotADirectory.into()) }
    }

    pub fn is_replaced(&self) -> bool {
        !Folder::open(&self.path).is_ok_and(|now| now.identity == self.identity)
    }

    /// Writes a file atomically and durably, unless it exists.
    pub fn create_by_rename(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let target = self.path.join(name);
        // The library does not list names of this form.
        let staged = self.path.join(format!("{name}#{}", super::ballots::random().map_err(io::Error::other)?));
        let parent = target.parent().unwrap_or(&self.path);
        fs::create_dir_all(parent)?;
        let renamed = File::create_new(&staged)
            .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()))
            .and_then(|()| Ok(renameat_with(CWD, &staged, CWD, &target, RenameFlags::NOREPLACE)?));
        if renamed.is_err() {
            // The first error is the one to report.
            let _ = fs::remove_file(&staged);
        }
        renamed.and_then(|()| File::open(parent)?.sync_all())
    }
}

/// Whether a file system answers so when it lacks hard links, or a rename that replaces nothing.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    let signs = [Errno::PERM, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL];
    Errno::from_io_error(error).is_some_and(|errno| signs.contains(&errno))
}
