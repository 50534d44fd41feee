//! The disk of the operating system.

use crate::disk::{Disk, DiskFile};
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The file whose lock says that a process has the directory open.
const LOCK_NAME: &str = "LOCK";
/// Zeros per write when a file is allocated. Linux caches each write as one folio, and walks the whole folio for each later write and
/// sync: on ext4, a round of 9 KB took 75 µs of CPU time with chunks of 1 MiB, and 53 µs with this size.
const ZERO_CHUNK_BYTES: usize = 16 << 10;
/// A read that takes longer has waited for the device. Copying from the page cache may take a further nanosecond for each byte.
const SLOW_READ: Duration = Duration::from_micros(100);
/// Where the file system cannot report residency, every read counts as a miss for this long after a slow read.
const SLOW_PERIOD: Duration = Duration::from_secs(1);

/// A directory, locked for this process as long as the value lives.
#[derive(Debug)]
pub struct RealDisk {
    directory: PathBuf,
    /// An open handle of the directory, for syncing it.
    handle: File,
    /// Holds the lock, which the operating system releases when the process ends.
    _lock: File,
    read_speed: Arc<ReadSpeed>,
}

/// Whether a directory's reads have been slow lately.
#[derive(Debug, Default)]
struct ReadSpeed {
    /// Nanoseconds since boot.
    slow_until: AtomicU64,
}

impl ReadSpeed {
    fn is_slow(&self) -> bool {
        platform::since_boot().as_nanos() < u128::from(self.slow_until.load(Relaxed))
    }

    fn time<T>(&self, bytes: usize, read: impl FnOnce() -> T) -> T {
        let began = platform::since_boot();
        let result = read();
        let ended = platform::since_boot();
        if ended.saturating_sub(began) > SLOW_READ + Duration::from_nanos(bytes as u64) {
            self.slow_until.store((ended + SLOW_PERIOD).as_nanos() as u64, Relaxed);
        }
        result
    }
}

impl RealDisk {
    /// Opens a directory, creating it and its parents when absent.
    ///
    /// # Errors
    /// `ResourceBusy` when another process (or another value in this one) has it open; otherwise as the operating system.
    pub fn open(directory: &Path) -> io::Result<RealDisk> {
        std::fs::create_dir_all(directory)?;
        let path = directory.join(LOCK_NAME);
        let lock = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        lock.try_lock().map_err(|e| match e {
            TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("{} is in use by another process", directory.display()),
            ),
            TryLockError::Error(e) => e,
        })?;
        let handle = File::open(directory)?;
        // The directory's own entry must survive a power failure, like its contents.
        if let Some(parent) = directory.parent().filter(|p| !p.as_os_str().is_empty()) {
            File::open(parent)?.sync_all()?;
        }
        Ok(RealDisk { directory: directory.to_path_buf(), handle, _lock: lock, read_speed: Arc::default() })
    }
}

impl Disk for RealDisk {
    type File = RealFile;

    fn open(&self, name: &str, create: bool) -> io::Result<RealFile> {
        let path = self.directory.join(name);
        let file = OpenOptions::new().read(true).write(true).create(create).truncate(false).open(path)?;
        Ok(RealFile { file, read_speed: self.read_speed.clone() })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
                && name != LOCK_NAME
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.directory.join(from), self.directory.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.directory.join(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::fstatvfs(&self.handle)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }
}

/// A file of the operating system.
#[derive(Debug)]
pub struct RealFile {
    file: File,
    read_speed: Arc<ReadSpeed>,
}

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.read_speed.time(buf.len(), || self.file.read_exact_at(buf, offset))
    }

    fn read_resident(&self, offset: u64, buf: &mut [u8]) -> bool {
        platform::read_resident(&self.file, offset, buf)
            .unwrap_or_else(|| !self.read_speed.is_slow() && self.read_at(offset, buf).is_ok())
    }

    fn write_at(&self, offset: u64, buf: &[u8]) -> io::Result<()> {
        self.file.write_all_at(buf, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let old = self.file.metadata()?.len();
        if len <= old {
            return Ok(());
        }
        platform::preallocate(&self.file, len)?;
        // Reserved extents are still marked as unwritten; writing zeros once spares every later fdatasync the metadata update.
        let zeros = vec![0; ZERO_CHUNK_BYTES];
        let mut at = old;
        while at < len {
            let n = (len - at).min(ZERO_CHUNK_BYTES as u64);
            self.file.write_all_at(&zeros[..n as usize], at)?;
            at += n;
        }
        Ok(())
    }

    fn trim(&self) -> io::Result<()> {
        self.file.set_len(self.len()?)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use super::RealDisk;
    use crate::disk::{Disk, DiskFile};
    use std::io;

    fn scratch(name: &str) -> std::path::PathBuf {
        let path = std::env::temp_dir().join(format!("polder-disk-{}-{name}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        path
    }

    #[test]
    fn files_are_written_listed_renamed_and_removed() {
        let path = scratch("files");
        let disk = RealDisk::open(&path).unwrap();
        let file = disk.open("a", true).unwrap();
        file.allocate(3 << 20).unwrap();
        file.write_at(1 << 20, b"hello").unwrap();
        file.sync().unwrap();
        disk.rename("a", "b").unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(disk.list().unwrap(), ["b"]);
        let again = disk.open("b", false).unwrap();
        assert_eq!(again.len().unwrap(), 3 << 20);
        let mut bytes = [1; 7];
        again.read_at((1 << 20) - 1, &mut bytes).unwrap();
        assert_eq!(&bytes, b"\0hello\0");
        assert_eq!(again.read_at((3 << 20) - 1, &mut bytes).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(disk.free_bytes().unwrap() > 0);
        disk.remove("b").unwrap();
        assert_eq!(disk.open("b", false).unwrap_err().kind(), io::ErrorKind::NotFound);
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn a_slow_read_marks_the_directory() {
        let speed = super::ReadSpeed::default();
        assert!(!speed.is_slow());
        let before = platform::since_boot() + super::SLOW_PERIOD;
        speed.time(4096, || std::thread::sleep(2 * super::SLOW_READ));
        assert!(u128::from(speed.slow_until.into_inner()) > before.as_nanos());
    }

    #[test]
    fn a_directory_is_opened_once() {
        let path = scratch("lock");
        let first = RealDisk::open(&path).unwrap();
        assert_eq!(RealDisk::open(&path).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        drop(first);
        RealDisk::open(&path).unwrap();
        std::fs::remove_dir_all(&path).unwrap();
    }
}
