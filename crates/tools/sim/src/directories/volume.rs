//! A data directory that can be copied, and moved between machines.

use crate::engine::EngineDisk;
use crate::node::Disks;
use cluster::ClusterMap;
use cluster::directories::Ledger;
use protocol::peer::DirectoryStatus;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::NodeId;
use storage::{Change, Disk as _, Engine as _, MemEngine, Purpose};

/// Each written key has this and then `KEY_DIGITS` digits, so that a search of the disks finds it.
const KEY_MARK: &str = "write-";
const KEY_DIGITS: usize = 12;

/// The key of a write.
pub fn key(number: u64) -> String {
    format!("{KEY_MARK}{:0KEY_DIGITS$}", number % 10_u64.pow(KEY_DIGITS as u32))
}

/// A data directory.
pub struct Volume {
    pub disks: Disks,
    /// What its handshakes say of it.
    pub status: DirectoryStatus,
    /// Its node and its saved ledger; `None` while it is empty.
    pub saved: Option<(NodeId, Ledger)>,
    /// The copy of its last cluster map.
    pub map: Option<Arc<ClusterMap>>,
}

impl Volume {
    pub fn empty(directory: u64, workers: usize) -> Volume {
        let status = DirectoryStatus { directory, ..DirectoryStatus::default() };
        Volume { disks: Disks::new(workers, None), status, saved: None, map: None }
    }

    /// A snapshot. Between two steps of the cluster, everything is synced.
    pub fn copy(&self) -> Volume {
        let mut disks = Disks::new(self.disks.logs.len(), None);
        for (worker, name, bytes) in self.log_files() {
            disks.logs[worker].set_contents(&name, bytes);
        }
        let (engine, pairs) = (MemEngine::new(), self.pairs());
        let mut changes = pairs.iter().map(|(key, value)| Change::put(key, value));
        engine.ingest(Purpose::State, &mut changes).expect("a new engine has no fault");
        (disks.engine, disks.identity) = (EngineDisk::Memory(engine), self.disks.identity.clone());
        Volume { disks, status: self.status.clone(), saved: self.saved.clone(), map: self.map.clone() }
    }

    /// The keys of the writes that its logs or its engine have.
    pub fn writes(&self) -> BTreeSet<String> {
        let logs = self.log_files().into_iter().map(|(_, _, bytes)| bytes);
        let mut found = BTreeSet::new();
        for bytes in logs.chain(self.pairs().into_iter().map(|(key, _)| key)) {
            let keys = bytes.windows(KEY_MARK.len() + KEY_DIGITS).filter(|key| key.starts_with(KEY_MARK.as_bytes()));
            found.extend(keys.map(|key| String::from_utf8_lossy(key).into_owned()));
        }
        found
    }

    fn log_files(&self) -> Vec<(usize, String, Vec<u8>)> {
        let mut files = Vec::new();
        for (worker, disk) in self.disks.logs.iter().enumerate() {
            let names = disk.list().expect("these disks have no faults");
            files.extend(names.into_iter().filter_map(|name| Some((worker, name.clone(), disk.contents(&name)?))));
        }
        files
    }

    fn pairs(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let (engine, mut pairs) = (self.disks.engine.readable().expect("an engine in memory is readable"), Vec::new());
        let scanned = engine.scan(&[0], &[u8::MAX; 32], &mut |key, value| {
            pairs.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        scanned.expect("this engine has no faults");
        pairs
    }
}
