//! Temporary files that exist only while they are open, and leave a reserve of free space on the disk. Each is encrypted with a
//! key of its own that is never stored.

use super::super::status::internal;
use config::Config;
use encryption::{SealedFile, ThrowawayKey};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use tonic::Status;

/// How much more than the log's reserve a snapshot leaves free: the log and the engine grow while it is made.
const KEPT_RESERVES: u64 = 4;
/// Bytes written between two checks of the free space.
const CHECK_BYTES: u64 = 16 << 20;

/// The data directory, as the place of temporary files.
#[derive(Clone, Debug)]
pub struct SpoolDir {
    directory: PathBuf,
    /// Bytes that stay free.
    reserve_bytes: u64,
}

/// A file without a name.
#[derive(Debug)]
pub struct Spool {
    file: SealedFile<File>,
    dir: SpoolDir,
    /// Bytes that may be written before the next check.
    allowed: u64,
}

impl SpoolDir {
    /// As configured.
    pub fn of(config: &Config) -> SpoolDir {
        let reserve_bytes = config.limits.log.reserve_bytes.saturating_mul(KEPT_RESERVES);
        SpoolDir { directory: config.data_dir.clone(), reserve_bytes }
    }

    /// Bytes that a snapshot may take from here on.
    fn left(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(self.reserve_bytes))
    }

    /// Checks that this many bytes are free at this moment.
    ///
    /// # Errors
    /// `StorageFull` if they are not.
    pub fn check(&self, bytes: u64) -> io::Result<()> {
        let left = self.left()?;
        if bytes <= left {
            return Ok(());
        }
        let why = format!("it takes {bytes} bytes or more on the disk of this node, and {left} may be taken");
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// A new file.
    ///
    /// # Errors
    /// Of the file system.
    pub fn spool(&self) -> io::Result<Spool> {
        let key = ThrowawayKey::new(host::keys::random()?);
        let file = SealedFile::create(tempfile::tempfile_in(&self.directory)?, &key)?;
        Ok(Spool { file, dir: self.clone(), allowed: 0 })
    }
}

impl Spool {
    /// The file, at its beginning.
    ///
    /// # Errors
    /// Of the file system.
    pub fn into_file(mut self) -> io::Result<SealedFile<File>> {
        self.file.flush()?;
        self.file.seek(SeekFrom::Start(0))?;
        Ok(self.file)
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.allowed < bytes.len() as u64 {
            self.allowed = CHECK_BYTES.max(bytes.len() as u64);
            self.dir.check(self.allowed)?;
        }
        let written = self.file.write(bytes)?;
        self.allowed -= written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Seek for Spool {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

/// The status for a file that cannot be written.
pub fn refusal(error: &io::Error) -> Status {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Status::resource_exhausted(format!("Polder: no room for a snapshot: {error}"))
        }
        _ => internal(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_would_leave_too_little_room_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let dir = |reserve_bytes| SpoolDir { directory: directory.path().to_owned(), reserve_bytes };
        let mut spool = dir(0).spool().unwrap();
        spool.write_all(b"snapshot").unwrap();
        let mut read = String::new();
        spool.into_file().unwrap().read_to_string(&mut read).unwrap();
        assert_eq!(read, "snapshot");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "it has no name");
        let full = dir(u64::MAX);
        for error in [full.check(1).unwrap_err(), full.spool().unwrap().write_all(b"s").unwrap_err()] {
            let refusal = refusal(&error);
            assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
            assert!(refusal.message().starts_with("Polder: no room for a snapshot: it takes "), "{refusal}");
        }
    }
}
