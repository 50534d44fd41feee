//! The data directory: its owner, its format and its layout.
//!
//! ```text
//!   data_dir/         mode 0700
//!     LOCK            locked while a process uses the directory
//!     identity.json   format, cluster, node, number of workers, and the `Stage`. The format is the
//!                     cluster version: only releases that support it start here
//!     lineage.json    this directory's lineage, and what it has seen of its peers' (`cluster::directories`)
//!     outdated        present after a refusal has shown that the cluster has every write of this directory
//!     joined.json     the cluster map with which the node joined, if it did: for when the engine holds none
//!     nodes.json      the nodes of the cluster as they were last known, without gateways: also for when the engine is damaged
//!     map.json        a copy of the last cluster map, which takes precedence over joined.json
//!     keyring.json    with encryption: the data keys, wrapped by the master key
//!     inherited.toml  the shared settings that the node inherited when it joined
//!     clone.toml      the configuration of a clone
//!     clients.bin     with TLS: when users' certificates expire; it may be lost
//!     history.bin     a day of the node's metrics; it may be deleted
//!     events.bin, alerts.bin, differences.bin  recent events, the alert ledger, failed consistency checks; they may be lost
//!     log-0/ …        a worker's log
//!     engine/         applied state
//!     engine.next/, engine.fjall/  the engine's two formats while it is migrated
//!     engine.rebuild  why the engine is to be set aside at the next start, if it is
//!     engine.damaged-1  the last engine that was set aside
//!     set-aside-1/ …  earlier contents of the directory; set-aside.new/ while they are moved
//! ```

mod clone;
mod disk;
mod encryption;
mod inherited;
mod ledger;
mod losses;
mod permissions;
mod set_aside;
mod side_file;
#[cfg(test)]
mod tests;

pub use self::encryption::{KEY_RING, allows_encryption, damaged_engines};
pub use clone::{CopiedDir, Owner, check_clone};
pub use disk::SharedDisk;
pub use ledger::FoundLedger;
pub(crate) use ledger::save_ledger;
pub use permissions::{create_private_dir, make_private};
pub use set_aside::{SetAside, list_set_aside, set_aside};
pub use side_file::SideFile;

use crate::error::StartError;
use config::Config;

use access::Users;
use cluster::{ClusterMap, ClusterVersion, NodeRecord, bootstrap};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::{EngineError, RealDisk, Store};

/// Name of the identity file.
const IDENTITY: &str = "identity.json";
/// Name of the file that is locked while a process uses the directory.
const LOCK: &str = "LOCK";
/// Name of the ledger.
const LEDGER: &str = "lineage.json";
/// Name of the marker that the cluster has every write of this directory.
const OUTDATED_MARK: &str = "outdated";
/// Beginning of the names of folders with data that was set aside, and the name of one that is being filled.
const SET_ASIDE: &str = "set-aside-";
const SET_ASIDE_UNFINISHED: &str = "set-aside.new";
/// Name of the map with which the node joined.
const JOINED: &str = "joined.json";
/// Name of the list of nodes.
const NODES: &str = "nodes.json";
/// Name of the copy of the last cluster map.
const MAP: &str = "map.json";
/// Beginning of the names of the logs' directories.
const LOG: &str = "log-";
/// Name of the engine's directory, and the beginning of those of damaged ones.
const ENGINE: &str = config::ENGINE_DIRECTORY;
const ENGINE_DAMAGED: &str = "engine.damaged-";
/// Name of the marker that the engine is to be set aside.
const ENGINE_MARK: &str = "engine.rebuild";
/// Extension of a file while it is written.
const UNFINISHED: &str = "new";
/// The engine's record of the cluster map.
const MAP_RECORD: &str = "cluster-map";
/// The engine's record of the users.
const USERS_RECORD: &str = "users";
/// The engine's record of its own number.
const ENGINE_RECORD: &str = "engine";

/// The version of the map that every initial member makes by itself.
pub(crate) const FIRST_MAP: u64 = 1;

/// Data directories by node.
pub type Directories = BTreeMap<u64, u64>;

/// What a node with an empty data directory does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// It bootstraps the cluster, with these directories.
    Bootstrap(Directories),
    /// It joins a cluster that was bootstrapped with these directories.
    Join(Directories),
}

/// The initial state of a joining node; the default for an initial member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Joined {
    /// The directory's `joined`: the version of the cluster map at that time, or more.
    pub version: u64,
    /// That map, with this node in it. Older releases do not send it.
    pub map: Option<ClusterMap>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Identity {
    format: u64,
    cluster: String,
    node: u64,
    workers: usize,
    #[serde(default)]
    stage: Stage,
    /// Drawn when the directory was created; 0 in those that are older than this number.
    #[serde(default)]
    directory: u64,
    /// Part of the logs' identity; 0 in directories that predate it. It must not leave this node.
    #[serde(default)]
    secret: u64,
    /// The directory IDs of the initial members, by node.
    #[serde(rename = "founders", default)]
    initial_members: Directories,
    /// The version of the cluster map with which the directory joined; 0 for an initial member's.
    #[serde(default)]
    joined: u64,
    /// The number of incarnations that have taken part in the cluster with this directory.
    #[serde(rename = "lives", default)]
    incarnations: u64,
    /// Whether the directory has had a ledger, so that a missing one was lost.
    #[serde(rename = "lineage", default)]
    has_ledger: bool,
    /// The ID of the key ring, if the directory is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_ring: Option<String>,
}

/// The identity file's fields, including those that this release does not know.
type Fields = serde_json::Map<String, serde_json::Value>;

/// The stage of a data directory. It decides whether a missing replica is new or lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The node has neither bootstrapped nor joined a cluster.
    Empty,
    /// The cluster is bootstrapped, but this node has not voted or acknowledged an entry yet.
    #[serde(rename = "founding")]
    Bootstrapping,
    /// The node has taken part in the cluster: what is missing was lost.
    #[default]
    Member,
}

/// A data directory that belongs to this node and to this process.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// How many workers, and so logs, there are. Fixed when the directory is created.
    pub workers: usize,
    identity: Identity,
    _lock: RealDisk,
}

impl DataDir {
    /// Opens the configured directory. A new one gets the ID `directory` and the unguessable `secret`.
    ///
    /// # Errors
    /// When it is in use, of another cluster, node or newer format, damaged, or not usable at all.
    pub fn open(config: &Config, directory: u64, secret: u64) -> Result<DataDir, StartError> {
        let path = config.data_dir.clone();
        let lock =
            create_private_dir(&path).and_then(|()| RealDisk::open(&path)).map_err(|error| match error.kind() {
                io::ErrorKind::ResourceBusy => StartError::InUse(path.clone()),
                _ => StartError::Directory { path: path.clone(), error },
            })?;
        permissions::tighten(&path, is_own_entry);
        if path.join(SET_ASIDE_UNFINISHED).exists() {
            return Err(StartError::SetAsideUnfinished(path));
        }
        let file = path.join(IDENTITY);
        let identity = match std::fs::read(&file) {
            Ok(bytes) => check(&path, &file, &bytes, config)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The identity is written before anything else, and the logs cannot be read without its secret.
                if let Some(data) = [ENGINE, &format!("{LOG}0")].into_iter().find(|name| has_entries(&path.join(name)))
                {
                    let why = format!("it is missing, although {data} exists");
                    return Err(StartError::Identity { path: file, why });
                }
                let identity = Identity {
                    format: ClusterVersion::FIRST.0.into(),
                    cluster: config.cluster.clone(),
                    node: config.node.0,
                    workers: config.workers,
                    stage: Stage::Empty,
                    directory,
                    secret,
                    initial_members: Directories::new(),
                    joined: 0,
                    incarnations: 0,
                    has_ledger: false,
                    key_ring: None,
                };
                write(&path, &identity).map_err(|error| StartError::Directory { path: path.clone(), error })?;
                identity
            }
            Err(error) => return Err(StartError::Directory { path, error }),
        };
        let workers = identity.workers;
        if workers != config.workers {
            tracing::warn!(
                workers,
                configured = config.workers,
                "the number of workers was fixed when the data directory was created"
            );
        }
        Ok(DataDir { path, workers, identity, _lock: lock })
    }

    /// The directory's stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.identity.stage
    }

    /// The directory's ID.
    #[must_use]
    pub fn directory(&self) -> u64 {
        self.identity.directory
    }

    /// The cluster version that a release must support to run on this directory.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(u32::try_from(self.identity.format).unwrap_or(u32::MAX))
    }

    /// The directory IDs of the initial members, by node.
    #[must_use]
    pub fn initial_members(&self) -> &Directories {
        &self.identity.initial_members
    }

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

    /// The version of the cluster map with which the directory joined; 0 for an initial member's.
    #[must_use]
    pub fn joined(&self) -> u64 {
        self.identity.joined
    }

    /// This process's incarnation number, which `begin_incarnation` persists.
    #[must_use]
    pub fn incarnation_number(&self) -> u64 {
        self.identity.incarnations + 1
    }

    /// Persists and returns the incarnation number, which rules out earlier copies of the directory. Returns 0 if the
    /// write fails: a node with a full disk still starts, but cannot be distinguished from its copies.
    pub fn begin_incarnation(&mut self) -> u64 {
        self.identity.incarnations += 1;
        match self.write_identity() {
            Ok(()) => self.identity.incarnations,
            Err(error) => {
                tracing::warn!(%error, "the node's incarnation number could not be saved");
                0
            }
        }
    }

    /// Persists the decision about an empty directory, and the cluster version. Later handshakes report both.
    ///
    /// # Errors
    /// When the identity cannot be written.
    pub fn decided(&mut self, decision: Decision, joined: &Joined, version: ClusterVersion) -> Result<(), StartError> {
        if let Some(map) = &joined.map {
            let written = write_atomically(&self.path.join(JOINED), &map.to_json());
            written.map_err(|error| StartError::Directory { path: self.path.clone(), error })?;
        }
        self.create_ledger(joined.version).map_err(|error| StartError::Directory { path: self.path.clone(), error })?;
        (self.identity.joined, self.identity.format) = (joined.version, version.0.into());
        (self.identity.stage, self.identity.initial_members) = match decision {
            Decision::Bootstrap(initial_members) => (Stage::Bootstrapping, initial_members),
            Decision::Join(initial_members) => (Stage::Member, initial_members),
        };
        self.write_identity()
    }

    fn write_identity(&self) -> Result<(), StartError> {
        write(&self.path, &self.identity).map_err(|error| StartError::Directory { path: self.path.clone(), error })
    }

    /// Records that every replica's first records are durable. From here on the node votes and acknowledges entries.
    ///
    /// # Errors
    /// When the identity cannot be written.
    pub fn begin_membership(&mut self) -> Result<(), StartError> {
        if self.identity.stage != Stage::Member {
            self.identity.stage = Stage::Member;
            self.write_identity()?;
        }
        Ok(())
    }

    /// The copy of the last map, unless it is missing or damaged.
    fn map_copy(&self) -> Option<ClusterMap> {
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

    /// Where a worker's log is.
    #[must_use]
    pub fn log(&self, worker: usize) -> PathBuf {
        self.path.join(format!("{LOG}{worker}"))
    }

    /// The identity of a worker's log (FNV-1a), so that a log copied from elsewhere is refused. It seeds the records'
    /// checksums. Recycled files hold clients' values, so with a guessable seed a client could forge records.
    #[must_use]
    pub fn log_identity(&self, worker: usize) -> u64 {
        const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
        const PRIME: u64 = 0x0000_0100_0000_01b3;
        let Identity { cluster, node, secret, .. } = &self.identity;
        let name = format!("{cluster}/{node}/{worker}");
        name.bytes().fold(OFFSET ^ secret, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
    }

    /// Where the engine is.
    #[must_use]
    pub fn engine(&self) -> PathBuf {
        self.path.join(ENGINE)
    }

    /// The path of the marker that the engine is to be set aside.
    #[must_use]
    pub fn engine_mark(&self) -> PathBuf {
        self.path.join(ENGINE_MARK)
    }

    /// Why the engine is to be set aside, if that was noted.
    #[must_use]
    pub fn marked_engine(&self) -> Option<String> {
        // An unreadable marker still counts.
        let mark = self.engine_mark();
        mark.exists().then(|| std::fs::read_to_string(mark).unwrap_or_default())
    }

    /// Renames a damaged engine, so that an empty one takes its place. The latest one is kept for inspection.
    ///
    /// # Errors
    /// When the file system refuses.
    pub fn set_aside_engine(&self, why: &str) -> Result<(), StartError> {
        self.try_set_aside(why).map_err(|error| StartError::Directory { path: self.path.clone(), error })
    }

    fn try_set_aside(&self, why: &str) -> io::Result<()> {
        let mut kept: Vec<u64> = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|n| n.strip_prefix(ENGINE_DAMAGED)).and_then(|n| n.parse::<u64>().ok());
            kept.extend(number);
        }
        let last = kept.iter().max().copied().unwrap_or(0);
        let to = self.path.join(format!("{ENGINE_DAMAGED}{}", last + 1));
        if self.engine().exists() {
            tracing::error!(
                why,
                kept = %to.display(),
                "the engine is damaged and set aside; this node's replicas are rebuilt from its peers"
            );
            std::fs::rename(self.engine(), &to)?;
        } else {
            // An earlier attempt was interrupted after its rename, so the latest directory is this engine.
            kept.retain(|number| *number != last);
        }
        for number in kept {
            std::fs::remove_dir_all(self.path.join(format!("{ENGINE_DAMAGED}{number}")))?;
        }
        match std::fs::remove_file(self.engine_mark()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::File::open(&self.path)?.sync_all()
    }
}

/// Whether Polder creates an entry of this name in a data directory.
fn is_own_entry(name: &str) -> bool {
    let numbered = |prefix: &str| name.strip_prefix(prefix).is_some_and(|number| number.parse::<u64>().is_ok());
    let named = |own: &str| name == own || Path::new(own).with_extension(UNFINISHED) == Path::new(name);
    numbered(LOG)
        || numbered(ENGINE_DAMAGED)
        || numbered(SET_ASIDE)
        || [LEDGER, OUTDATED_MARK, SET_ASIDE_UNFINISHED].into_iter().any(named)
        || [LOCK, IDENTITY, JOINED, NODES, MAP, KEY_RING, ENGINE, ENGINE_MARK].into_iter().any(named)
        || storage::MIGRATION_EXTENSIONS.iter().any(|extension| name == format!("{ENGINE}.{extension}"))
        || SideFile::ALL.iter().any(|file| named(file.name))
        || named(config::INHERITED_FILE)
        || name == config::CERTIFICATES_DIRECTORY
}

fn has_entries(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(|entry| entry.file_name() != "lost+found"))
}

fn check(path: &Path, file: &Path, bytes: &[u8], config: &Config) -> Result<Identity, StartError> {
    /// Read first, because the other fields of a later format are unknown.
    #[derive(Deserialize)]
    struct Format {
        format: u64,
    }
    let damaged = |why: String| StartError::Identity { path: file.to_path_buf(), why };
    let Format { format } = serde_json::from_slice(bytes).map_err(|e| damaged(e.to_string()))?;
    let known = u64::from(config.cluster_version_max.0);
    if format > known {
        return Err(StartError::NewerFormat { path: path.to_path_buf(), found: format, known });
    }
    let found: Identity = serde_json::from_slice(bytes).map_err(|e| damaged(e.to_string()))?;
    if found.cluster != config.cluster {
        let expected = config.cluster.clone();
        return Err(StartError::OtherCluster { path: path.to_path_buf(), found: found.cluster, expected });
    }
    if found.node != config.node.0 {
        return Err(StartError::OtherNode { path: path.to_path_buf(), found: found.node, expected: config.node.0 });
    }
    if found.workers == 0 {
        return Err(damaged("it names no workers".into()));
    }
    Ok(found)
}

/// Writes the identity. Unknown fields are kept: a later release may have run here, and may run here again.
fn write(path: &Path, identity: &Identity) -> io::Result<()> {
    let file = path.join(IDENTITY);
    let mut fields = match std::fs::read(&file) {
        Ok(json) => serde_json::from_slice::<Fields>(&json)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Fields::new(),
        Err(error) => return Err(error),
    };
    fields.extend(serde_json::from_value::<Fields>(serde_json::to_value(identity)?)?);
    write_atomically(&file, &serde_json::to_vec_pretty(&fields)?)
}

/// Raises the cluster version that a release must support to run on a directory. The identity's other fields are kept.
///
/// # Errors
/// Of the file system, or when the identity is damaged.
pub(crate) fn save_cluster_version(data_dir: &Path, cluster_version: ClusterVersion) -> io::Result<()> {
    let file = data_dir.join(IDENTITY);
    let mut identity: Fields = serde_json::from_slice(&std::fs::read(&file)?)?;
    let saved = identity.get("format").and_then(serde_json::Value::as_u64);
    if saved.is_some_and(|saved| saved >= u64::from(cluster_version.0)) {
        return Ok(());
    }
    identity.insert("format".to_owned(), cluster_version.0.into());
    write_atomically(&file, &serde_json::to_vec_pretty(&identity)?)
}

/// Writes a file atomically and durably, with mode 0600.
///
/// # Errors
/// Of the file system.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension(UNFINISHED);
    let mut file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&unfinished, path)?;
    let directory = path.parent().unwrap_or(Path::new("."));
    std::fs::File::open(directory)?.sync_all()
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

/// The engine's number. A new engine gets `drawn`, which is not 0, so a replacement differs from the engine that was
/// lost.
///
/// # Errors
/// Of the engine.
pub fn engine_number(store: &Store, drawn: u64) -> Result<u64, EngineError> {
    if let Some(number) = stored_engine_number(store)? {
        return Ok(number);
    }
    store.put_local(ENGINE_RECORD, drawn.to_string().into())?;
    Ok(drawn)
}

/// The engine's number, unless it is new.
///
/// # Errors
/// Of the engine.
pub fn stored_engine_number(store: &Store) -> Result<Option<u64>, EngineError> {
    Ok(store.get_local(ENGINE_RECORD)?.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok()))
}

/// The users that were in force last. `None` when this node has never known the cluster's, or lost them with its engine.
///
/// # Errors
/// When they cannot be read: starting without them would lift their restrictions.
pub fn load_users(store: &Store) -> Result<Option<Users>, StartError> {
    let Some(encoded) = store.get_local(USERS_RECORD)? else { return Ok(None) };
    let users = Users::decode(&encoded).map_err(|e| EngineError::Damaged(format!("the users do not decode: {e}")))?;
    Ok(Some(users))
}

/// Keeps users for the next start.
///
/// # Errors
/// Of the engine.
pub(crate) fn save_users(store: &Store, users: &Users) -> Result<(), EngineError> {
    store.put_local(USERS_RECORD, users.encode())
}
