//! What this node takes of its machine, among the metrics: whoever decides how many nodes there should be reads it.

use crate::logging;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Bytes of a block as the kernel counts them, whatever the file system's own are.
const BLOCK_BYTES: u64 = 512;

/// A node's part of its machine; what cannot be read is 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    /// Processor time that this process has used, in microseconds.
    pub cpu_us: u64,
    /// Processors that it may use.
    pub cores: u64,
    /// Bytes of main memory.
    pub memory: u64,
    /// Bytes that the data directory takes on its disk.
    pub disk_used: u64,
    /// Bytes that are free there.
    pub disk_free: u64,
}

/// Looks at all of it. This reads the disk: it is for a thread that may wait.
pub fn look(data: &Path) -> Machine {
    let usage = logging::usage();
    Machine {
        cpu_us: usage.cpu_user_us + usage.cpu_system_us,
        cores: std::thread::available_parallelism().map_or(0, |cores| cores.get() as u64),
        memory: logging::memory_total(),
        disk_used: size(data),
        disk_free: rustix::fs::statvfs(data).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    }
}

/// What a directory takes, with all that is in it.
fn size(directory: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(directory) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        // It was removed meanwhile.
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_what_is_below_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let empty = look(dir.path());
        assert!(empty.cores > 0 && empty.memory > 0 && empty.disk_free > 0, "{empty:?}");
        fs::create_dir(dir.path().join("engine")).unwrap();
        let table = dir.path().join("engine/table");
        fs::write(&table, vec![7_u8; 100_000]).unwrap();
        // Blocks are counted when they are on the disk.
        fs::File::open(&table).unwrap().sync_all().unwrap();
        assert!(
            look(dir.path()).disk_used >= empty.disk_used + 50_000,
            "file systems may compress, but not to nothing"
        );
        assert_eq!(look(Path::new("/nonexistent")).disk_used, 0);
    }
}
