//! The cluster map with which a node starts: the engine's record, and the copies that outlast the engine.

use super::{DataDir, JOINED, MAP, MAP_RECORD, NODES, Stage, write_atomically};
use crate::error::StartError;
use cluster::{ClusterMap, ClusterVersion, NodeRecord, bootstrap};
use config::Config;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use storage::{EngineError, Store};

/// The version of the map that every initial member makes by itself.
pub(crate) const FIRST_MAP: u64 = 1;

impl DataDir {
    /// The last known members; the configuration lists only the initial ones. Configured addresses take precedence,
    /// because they may be newer.
    ///
    /// # Errors
    /// When the list cannot be read.
    pub fn members(&self, configured: &BTreeMap<u64, NodeRecord>) -> Result<BTreeMap<u64, NodeRecord>, StartError> {
        let file = self.path.join(NODES);
        let bytes = match std::fs::read(&file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(configured.clone()),
            Err(error) => return Err(StartError::Directory { path: file, error }),
        };
        let known: BTreeMap<u64, NodeRecord> = match serde_json::from_slice(&bytes) {
            Ok(known) => known,
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "the list of nodes is damaged; it is written again from the cluster map");
                return Ok(configured.clone());
            }
        };
        let own = configured.get_key_value(&self.identity.node).map(|(id, record)| (*id, record.clone()));
        let newest = |(id, record): (u64, NodeRecord)| (id, configured.get(&id).cloned().unwrap_or(record));
        Ok(known.into_iter().map(newest).chain(own).collect())
    }

    /// The copy of the last map, unless it is missing or damaged.
    #[must_use]
    pub fn map_copy(&self) -> Option<ClusterMap> {
        ClusterMap::from_json(&std::fs::read(self.path.join(MAP)).ok()?).ok()
    }

    /// The map of a node whose engine holds none.
    fn first_map(&self, config: &Config) -> Result<ClusterMap, StartError> {
        if let Some(map) = self.map_copy() {
            return Ok(map);
        }
        let file = self.path.join(JOINED);
        match std::fs::read(&file) {
            Ok(json) => ClusterMap::from_json(&json).map_err(|why| StartError::Identity { path: file, why }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let initial_members = &self.identity.initial_members;
                let is_initial = |id: &u64| initial_members.is_empty() || initial_members.contains_key(id);
                let mut nodes = config.peers.clone();
                nodes.retain(|id, _| is_initial(id));
                if nodes.is_empty() {
                    let why = "it is missing, and no initial member of the cluster is known".to_owned();
                    return Err(StartError::Identity { path: file, why });
                }
                let mut map = bootstrap(nodes, config.shards);
                // An existing cluster may be at a lower version than the directory records.
                map.cluster_version =
                    if self.stage() == Stage::Bootstrapping { self.cluster_version() } else { ClusterVersion::FIRST };
                Ok(map)
            }
            Err(error) => Err(StartError::Directory { path: file, error }),
        }
    }
}

/// The cluster map to start from: the last adopted one, the one with which the node joined, or the initial one. Later
/// changes are learned from other nodes.
///
/// # Errors
/// When this node was removed from the cluster, or the map cannot be read.
pub fn load_map(store: &Store, config: &Config, data: &DataDir) -> Result<Arc<ClusterMap>, StartError> {
    let Some(json) = store.get_local(MAP_RECORD)? else {
        let map = data.first_map(config)?;
        save_map(store, &map)?;
        return Ok(Arc::new(map));
    };
    let map = ClusterMap::from_json(&json).map_err(EngineError::Damaged)?;
    if map.version > FIRST_MAP && !map.lists(config.node.0, config.advertise.role) {
        return Err(StartError::Removed);
    }
    Ok(Arc::new(map))
}

/// Saves a map and its list of nodes outside the engine: a node that loses its engine must know which peers can rebuild
/// it.
///
/// # Errors
/// Of the file system.
pub fn save_map_copy(data_dir: &Path, map: &ClusterMap) -> io::Result<()> {
    let save = |name: &str, bytes: &[u8]| {
        let file = data_dir.join(name);
        if std::fs::read(&file).is_ok_and(|known| known == bytes) { Ok(()) } else { write_atomically(&file, bytes) }
    };
    // A start must not wait for a gateway, nor count it as a source of data.
    let nodes: BTreeMap<_, _> = map.nodes.iter().filter(|(_, record)| !record.role.is_gateway()).collect();
    save(NODES, &serde_json::to_vec_pretty(&nodes)?)?;
    save(MAP, &map.to_json())
}

/// Keeps a map for the next start.
///
/// # Errors
/// Of the engine.
pub(crate) fn save_map(store: &Store, map: &ClusterMap) -> Result<(), EngineError> {
    store.put_local(MAP_RECORD, map.to_json())
}
