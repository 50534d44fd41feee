//! Measurements that the node's threads record, and that metrics, history and alerts read.

use super::probe_meters::ProbeMeters;
use crate::clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::{NodeId, WallMs};
use telemetry::{Collector, Counter, Durations, Histogram};

/// The unit of `st_blocks`, whatever the file system's block size.
const BLOCK_BYTES: u64 = 512;

/// The node's counters outside the gateway.
#[derive(Debug, Default)]
pub struct Meters {
    /// When the node started.
    pub started: Started,
    /// Syncs of the logs.
    pub fsyncs: Durations,
    /// The time from a leader's proposal to its commit.
    pub commits: Durations,
    /// The time to apply one batch of committed entries.
    pub applies: Durations,
    /// Misses that were handed to the disk pool.
    pub fetches: AtomicU64,
    /// Table reads that a state thread waited for.
    pub worker_disk_waits: AtomicU64,
    /// Terms in which a local replica was a candidate.
    pub elections_started: AtomicU64,
    /// Terms in which it became the leader.
    pub elections_won: AtomicU64,
    /// Terms whose leader a local replica came to know.
    pub leader_changes: AtomicU64,
    /// The followers that are behind the groups that each worker leads.
    pub lag_by_worker: Mutex<BTreeMap<usize, BTreeMap<NodeId, ReplicationLag>>>,
    /// The last counted number and size of tombstones, for each shard of a site that is led here.
    pub tombstones: Mutex<BTreeMap<u32, (u64, u64)>>,
    /// Open connections of the etcd ports.
    pub etcd_clients: AtomicU64,
    /// Bytes written to them.
    pub etcd_sent_bytes: Counter,
    /// Bytes read from them.
    pub etcd_received_bytes: Counter,
    /// Connections that were refused at a port's limit.
    pub refused_connections: AtomicU64,
    /// Redis connections that were closed because the cluster was unavailable.
    pub unavailable_closes: UnavailableCloses,
    /// Syncs of the logs, in the buckets of etcd's dashboards.
    pub sync_times: Histogram,
    /// Flushes of applied state to the engine.
    pub flush_times: Histogram,
    /// The namespaces whose own port cannot be listened on here, with the reason.
    pub port_errors: Mutex<Vec<String>>,
    /// The metrics of ports and features.
    pub collectors: Mutex<Vec<Weak<dyn Collector>>>,
    /// Health-check probes.
    pub probes: ProbeMeters,
}

impl Meters {
    /// Counts and logs a client that found a port at its connection limit.
    pub fn note_refused_connection(&self, port: &'static str, client: SocketAddr) {
        self.refused_connections.fetch_add(1, Relaxed);
        tracing::warn!(event = "connection-limit", port, %client, "refused a client: the port has its maximum of connections");
    }
}

/// Redis connections that were closed because the cluster was unavailable.
#[derive(Debug, Default)]
pub struct UnavailableCloses {
    /// How many.
    pub count: AtomicU64,
    /// When the next one may be logged.
    pub log_at: AtomicU64,
}

/// The time of its creation.
#[derive(Debug)]
pub struct Started(pub WallMs);

impl Default for Started {
    fn default() -> Started {
        Started(clock::wall())
    }
}

/// How far one node's replicas are behind their leaders.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicationLag {
    /// Committed entries that they have not confirmed, over all shards.
    pub entries: u64,
    /// The longest time for which one of them has lacked a committed entry.
    pub time: Duration,
}

impl ReplicationLag {
    /// Includes the lag of further shards.
    pub fn add(&mut self, other: ReplicationLag) {
        *self = ReplicationLag { entries: self.entries + other.entries, time: self.time.max(other.time) };
    }
}

/// The space of a data directory and its file system. A value that cannot be read is 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUse {
    /// Allocated bytes of the directory.
    pub used: u64,
    /// Bytes that the node can still write.
    pub free: u64,
    /// Bytes of the file system.
    pub size: u64,
}

impl DiskUse {
    /// Blocks on file I/O.
    #[must_use]
    pub fn of(data: &Path) -> DiskUse {
        let bytes = |disk: rustix::fs::StatVfs| [disk.f_bavail, disk.f_blocks].map(|n| n.saturating_mul(disk.f_frsize));
        let [free, size] = rustix::fs::statvfs(data).map_or([0, 0], bytes);
        DiskUse { used: tree_bytes(data), free, size }
    }
}

/// Allocated bytes of a directory tree.
fn tree_bytes(directory: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(directory) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => tree_bytes(&entry.path()),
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
        let empty = DiskUse::of(dir.path());
        assert!(empty.free > 0 && empty.size >= empty.free, "{empty:?}");
        fs::create_dir(dir.path().join("engine")).unwrap();
        let table = dir.path().join("engine/table");
        fs::write(&table, vec![7_u8; 100_000]).unwrap();
        // Blocks are counted when they are on the disk.
        fs::File::open(&table).unwrap().sync_all().unwrap();
        assert!(DiskUse::of(dir.path()).used >= empty.used + 50_000, "file systems may compress, but not to nothing");
        assert_eq!(DiskUse::of(Path::new("/nonexistent")).used, 0);
    }
}
