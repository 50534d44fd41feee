//! The node's use of its machine, and its limits. The autoscaler reads these.

use crate::logging;
use crate::node::Node;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use telemetry::Registry;

/// The unit of `st_blocks`, whatever the file system's block size.
const BLOCK_BYTES: u64 = 512;

/// A value that cannot be read is 0.
#[derive(Clone, Copy, Debug, Default)]
struct Machine {
    cpu_us: u64,
    cores: f64,
    memory: u64,
    disk_used: u64,
    disk_free: u64,
}

pub(super) async fn collect(node: &Node, metrics: &mut Registry) {
    let data = node.config.data_dir.clone();
    let machine = tokio::task::spawn_blocking(move || measure(&data)).await.unwrap_or_default();
    metrics.gauge("polder_resident_bytes", "Resident memory.", node.gateway.usage().resident);
    metrics.gauge("polder_memory_bytes", "Memory of the machine, or the cgroup limit if lower.", machine.memory);
    metrics.counter("polder_cpu_microseconds_total", "CPU time used.", machine.cpu_us);
    metrics.gauge("polder_cores", "Cores that the node may use; a cgroup quota can be a fraction.", machine.cores);
    metrics.gauge("polder_disk_used_bytes", "Size of the data directory.", machine.disk_used);
    metrics.gauge("polder_disk_free_bytes", "Free space on the data directory's disk.", machine.disk_free);
}

/// Blocks on file I/O.
fn measure(data: &Path) -> Machine {
    let usage = logging::usage();
    Machine {
        cpu_us: usage.cpu_user_us + usage.cpu_system_us,
        cores: platform::cpu_limit(),
        memory: platform::memory_limit().unwrap_or(0),
        disk_used: size(data),
        disk_free: rustix::fs::statvfs(data).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    }
}

/// Allocated bytes of a directory tree.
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
        let empty = measure(dir.path());
        assert!(empty.cores > 0.0 && empty.memory > 0 && empty.disk_free > 0, "{empty:?}");
        fs::create_dir(dir.path().join("engine")).unwrap();
        let table = dir.path().join("engine/table");
        fs::write(&table, vec![7_u8; 100_000]).unwrap();
        // Blocks are counted when they are on the disk.
        fs::File::open(&table).unwrap().sync_all().unwrap();
        assert!(
            measure(dir.path()).disk_used >= empty.disk_used + 50_000,
            "file systems may compress, but not to nothing"
        );
        assert_eq!(measure(Path::new("/nonexistent")).disk_used, 0);
    }
}
