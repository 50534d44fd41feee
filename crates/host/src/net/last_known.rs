//! The address at which each peer's name last led to that peer, for when the name does not resolve.
//!
//! Invariant: an entry is only a hint. Whoever dials it verifies the certificate against the name, and the node's ID in the handshake.

use crate::datadir::SideFile;
use config::Config;
use encryption::NoKeys;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use stdx::NodeId;

/// The last known addresses of a node's peers. The default is empty, and is never saved.
#[derive(Default)]
pub struct LastKnown {
    /// The data directory; a gateway has none.
    directory: Option<PathBuf>,
    entries: Mutex<Entries>,
    /// The file's content. Locked during a write.
    saved: Mutex<Entries>,
}

/// By node ID.
type Entries = BTreeMap<u64, Entry>;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The `host:port` that was resolved.
    endpoint: String,
    address: SocketAddr,
}

impl LastKnown {
    /// What the node's previous process has saved.
    pub(super) fn load(config: &Config) -> LastKnown {
        if config.is_gateway() { LastKnown::default() } else { LastKnown::read(&config.data_dir) }
    }

    /// A missing or damaged file counts as empty.
    fn read(directory: &Path) -> LastKnown {
        let found = SideFile::ADDRESSES.load(directory, &NoKeys, |json| serde_json::from_slice(&json).ok());
        let entries: Entries = found.ok().flatten().unwrap_or_default();
        LastKnown { directory: Some(directory.to_owned()), saved: Mutex::new(entries.clone()), entries: entries.into() }
    }

    /// Where `endpoint` last led to `peer`.
    pub fn get(&self, peer: NodeId, endpoint: &str) -> Option<SocketAddr> {
        self.entries.lock().get(&peer.0).filter(|entry| entry.endpoint == endpoint).map(|entry| entry.address)
    }

    /// Notes that `peer` has answered at `address`, and forgets the nodes that are no longer peers.
    pub fn note(&self, peer: NodeId, endpoint: &str, address: SocketAddr, is_peer: impl Fn(NodeId) -> bool) {
        let mut entries = self.entries.lock();
        if endpoint.parse::<SocketAddr>().is_err() {
            entries.insert(peer.0, Entry { endpoint: endpoint.to_owned(), address });
        }
        entries.retain(|node, _| is_peer(NodeId(*node)));
    }

    /// Writes the file if it is outdated. Blocks on the disk. The addresses are no secret, and are needed before the keys are.
    pub fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let entries = self.entries.lock().clone();
        if let Some(directory) = self.directory.as_ref().filter(|_| entries != *saved) {
            SideFile::ADDRESSES.save(directory, &NoKeys, serde_json::to_vec(&entries)?)?;
            *saved = entries;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_outlasts_a_restart_and_belongs_to_one_name_of_one_peer() {
        let (directory, address) = (tempfile::tempdir().unwrap(), "192.0.2.2:8379".parse().unwrap());
        let (known, file) = (LastKnown::read(directory.path()), directory.path().join(SideFile::ADDRESSES.name));
        known.note(NodeId(4), "192.0.2.2:8379", address, |_| true);
        known.save().unwrap();
        assert!(!file.exists(), "an IP address needs no entry");
        known.note(NodeId(3), "removed:8379", address, |_| true);
        known.note(NodeId(2), "db2:8379", address, |node| node != NodeId(3));
        known.save().unwrap();
        let known = LastKnown::read(directory.path());
        let asked = [(2, "db2:8379"), (2, "renamed:8379"), (5, "db2:8379"), (3, "removed:8379")];
        assert_eq!(asked.map(|(node, endpoint)| known.get(NodeId(node), endpoint)), [Some(address), None, None, None]);
        std::fs::write(file, "damaged").unwrap();
        assert_eq!(LastKnown::read(directory.path()).get(NodeId(2), "db2:8379"), None);
    }

    #[test]
    fn the_file_has_this_content() {
        let directory = tempfile::tempdir().unwrap();
        let json = br#"{"2":{"endpoint":"db2:8379","address":"192.0.2.2:8379"}}"#;
        SideFile::ADDRESSES.save(directory.path(), &NoKeys, json.to_vec()).unwrap();
        assert_eq!(LastKnown::read(directory.path()).get(NodeId(2), "db2:8379"), "192.0.2.2:8379".parse().ok());
    }
}
