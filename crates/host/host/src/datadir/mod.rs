//! The data directory: whose it is, in which format, and what lies where.
//!
//! ```text
//!   data_dir/         mode 0700
//!     LOCK            locked while a process uses the directory
//!     identity.json   format, cluster, node, number of workers, and how far this directory has come (`Stage`). The format is the
//!                     level of the cluster: only programs that know it start here
//!     joined.json     the cluster map with which the node joined, if it did: for when the engine holds none
//!     nodes.json      the nodes of the cluster as they were last known, without gateways: also for when the engine is damaged
//!     map.json        a copy of the last cluster map, which takes precedence over joined.json
//!     keyring.json    with encryption: the data keys, wrapped by the master key
//!     inherited.toml  the shared settings that the node inherited when it joined
//!     clients.bin     with TLS: when users' certificates expire; it may be lost
//!     history.bin     a day of the node's metrics; it may be deleted
//!     events.bin, alerts.bin, differences.bin  recent events, the alert ledger, failed consistency checks; they may be lost
//!     log-0/ …        a worker's log
//!     engine/         applied state
//!     engine.next/, engine.fjall/  the engine's two formats while it is migrated
//!     engine.rebuild  why the engine is to be set aside at the next start, if it is
//!     engine.damaged-1  the last engine that was set aside
//! ```

mod disk;
mod encryption;
mod inherited;
mod losses;
mod permissions;
mod side_file;
#[cfg(test)]
mod tests;

pub use self::encryption::{KEY_RING, allows_encryption, damaged_engines};
pub use disk::SharedDisk;
pub use permissions::{create_private_dir, make_private};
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
/// Name of the note that the engine is to be set aside.
const ENGINE_MARK: &str = "engine.rebuild";
/// Extension of a file while it is written.
const UNFINISHED: &str = "new";
/// Under which name the engine keeps the cluster map.
const MAP_RECORD: &str = "cluster-map";
/// Under which name the engine keeps the users.
const USERS_RECORD: &str = "users";
/// Under which name the engine keeps its number.
const ENGINE_RECORD: &str = "engine";

/// The version of the map that every initial member makes by itself.
pub const FIRST_MAP: u64 = 1;

/// Data directories by node.
pub type Directories = BTreeMap<u64, u64>;

/// What a node with an empty data directory does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// It founds the cluster, with these directories.
    Found(Directories),
    /// It joins a cluster that was founded with these directories.
    Join(Directories),
}

/// What a node that joins begins with; nothing of it where it founds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Joined {
    /// The version of the cluster map at that time.
    pub version: u64,
    /// That map, with this node in it. Older versions do not give it.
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
    /// Goes into the identity of the logs; 0 in directories that are older than it. Nobody outside this node may know it.
    #[serde(default)]
    secret: u64,
    /// The directories that the cluster was founded with, by node.
    #[serde(rename = "founders", default)]
    initial_members: Directories,
    /// The version of the cluster map with which the directory joined; 0 for an initial member's.
    #[serde(default)]
    joined: u64,
    /// How many processes have taken part in the cluster with it.
    #[serde(default)]
    lives: u64,
    /// The ID of the key ring, if the directory is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_ring: Option<String>,
}

/// The identity as it is written, with what this version does not know.
type Fields = serde_json::Map<String, serde_json::Value>;

/// How far a data directory has come. It decides what a replica is that the directory does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// Nothing is known yet, neither of this node nor of the cluster.
    Empty,
    /// The cluster is founded, but this node has promised nothing yet.
    Founding,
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
    /// Opens the configured directory, creating it under the number `directory`, with a secret that nobody can guess, when there is none.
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
        let file = path.join(IDENTITY);
        let identity = match std::fs::read(&file) {
            Ok(bytes) => check(&path, &file, &bytes, config)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The identity is written before anything else, and the logs cannot be read without its secret.
                if let Some(data) = [ENGINE, &format!("{LOG}0")].into_iter().find(|name| has_entries(&path.join(name)))
                {
                    return Err(StartError::Identity {
                        path: file,
                        why: format!("it is missing, although {data} exists"),
                    });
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
                    lives: 0,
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

    /// How far the directory has come.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.identity.stage
    }

    /// The number of this directory.
    #[must_use]
    pub fn directory(&self) -> u64 {
        self.identity.directory
    }

    /// The level of the cluster that whatever runs here has to know.
    #[must_use]
    pub fn level(&self) -> ClusterVersion {
        ClusterVersion(u32::try_from(self.identity.format).unwrap_or(u32::MAX))
    }

    /// The directories that the cluster was founded with, by node.
    #[must_use]
    pub fn initial_members(&self) -> &Directories {
        &self.identity.initial_members
    }

    /// The nodes that the cluster has, as far as the directory knows: what the configuration lists is where it began. Addresses of the
    /// configuration count, because they may be newer.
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

    /// The number of this process among all that the directory has had. It counts once it is begun.
    #[must_use]
    pub fn incarnation_number(&self) -> u64 {
        self.identity.lives + 1
    }

    /// This process takes part in the cluster from here on: no copy that was made before may do so after it. 0 where that cannot be
    /// written down: a node with a full disk starts all the same, and is not told from its copies.
    pub fn begin_incarnation(&mut self) -> u64 {
        self.identity.lives += 1;
        match self.write_identity() {
            Ok(()) => self.identity.lives,
            Err(error) => {
                tracing::warn!(%error, "the node's incarnation number could not be saved");
                0
            }
        }
    }

    /// Keeps what was decided about an empty directory, and for which level of the cluster: whoever asks from here on is told.
    ///
    /// # Errors
    /// When the identity cannot be written.
    pub fn decided(&mut self, decision: Decision, joined: &Joined, level: ClusterVersion) -> Result<(), StartError> {
        if let Some(map) = &joined.map {
            let written = write_atomically(&self.path.join(JOINED), &map.to_json());
            written.map_err(|error| StartError::Directory { path: self.path.clone(), error })?;
        }
        (self.identity.joined, self.identity.format) = (joined.version, level.0.into());
        (self.identity.stage, self.identity.initial_members) = match decision {
            Decision::Found(initial_members) => (Stage::Founding, initial_members),
            Decision::Join(initial_members) => (Stage::Member, initial_members),
        };
        self.write_identity()
    }

    fn write_identity(&self) -> Result<(), StartError> {
        write(&self.path, &self.identity).map_err(|error| StartError::Directory { path: self.path.clone(), error })
    }

    /// Every replica of this node has its beginning durably in a log: from here on the node votes and confirms.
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
                let founded = |id: &u64| initial_members.is_empty() || initial_members.contains_key(id);
                let mut nodes = config.peers.clone();
                nodes.retain(|id, _| founded(id));
                if nodes.is_empty() {
                    let why = "it is missing, and no initial member of the cluster is known".to_owned();
                    return Err(StartError::Identity { path: file, why });
                }
                let mut map = bootstrap(nodes, config.shards);
                // Where the cluster exists, it may be at a lower level than the directory notes.
                map.cluster_version =
                    if self.stage() == Stage::Founding { self.level() } else { ClusterVersion::FIRST };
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

    /// A number for the log of one worker, so that a log copied from elsewhere is refused (FNV-1a). The checksums of its records begin with
    /// it. Files are recycled, and values of clients lie in them: with a number that can be guessed, a client could write records that
    /// later count as the log's own.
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

    /// Where it is noted that the engine is to be set aside.
    #[must_use]
    pub fn engine_mark(&self) -> PathBuf {
        self.path.join(ENGINE_MARK)
    }

    /// Why the engine is to be set aside, if that was noted.
    #[must_use]
    pub fn marked_engine(&self) -> Option<String> {
        // A mark that cannot be read is one, too.
        let mark = self.engine_mark();
        mark.exists().then(|| std::fs::read_to_string(mark).unwrap_or_default())
    }

    /// Puts a damaged engine out of the way, so that an empty one takes its place. The last one is kept for whoever wants to
    /// look into it.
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
            // An earlier attempt ended behind its renaming: the last one is the engine that this is about.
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
        || ["LOCK", IDENTITY, JOINED, NODES, MAP, KEY_RING, ENGINE, ENGINE_MARK].into_iter().any(named)
        || storage::MIGRATION_EXTENSIONS.iter().any(|extension| name == format!("{ENGINE}.{extension}"))
        || SideFile::ALL.iter().any(|file| named(file.name))
        || named(config::INHERITED_FILE)
        || name == config::CERTIFICATES_DIRECTORY
}

fn has_entries(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(|entry| entry.file_name() != "lost+found"))
}

fn check(path: &Path, file: &Path, bytes: &[u8], config: &Config) -> Result<Identity, StartError> {
    /// Read first: what else a later format holds is not known here.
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

/// Writes the identity. What else the file says stays: a later version may have run here, and come back.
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

/// Notes that whatever starts on a directory has to know a level. What else its identity says stays.
///
/// # Errors
/// Of the file system, or when the identity is damaged.
pub fn note_level(data_dir: &Path, level: ClusterVersion) -> io::Result<()> {
    let file = data_dir.join(IDENTITY);
    let mut identity: Fields = serde_json::from_slice(&std::fs::read(&file)?)?;
    if identity.get("format").and_then(serde_json::Value::as_u64).is_some_and(|noted| noted >= u64::from(level.0)) {
        return Ok(());
    }
    identity.insert("format".to_owned(), level.0.into());
    write_atomically(&file, &serde_json::to_vec_pretty(&identity)?)
}

/// Writes a file that only its owner can read, durably, so that it is there whole or not at all.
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

/// The cluster map to start from: the one last adopted, that with which the node joined, or that with which the cluster was founded. What
/// changed since is learned from other nodes.
///
/// # Errors
/// When the cluster has forgotten this node, or the map cannot be read.
pub fn load_map(store: &Store, config: &Config, data: &DataDir) -> Result<Arc<ClusterMap>, StartError> {
    let Some(json) = store.get_local(MAP_RECORD)? else {
        let map = data.first_map(config)?;
        save_map(store, &map)?;
        return Ok(Arc::new(map));
    };
    let map = ClusterMap::from_json(&json).map_err(EngineError::Damaged)?;
    if map.version > FIRST_MAP && !map.lists(config.node.0, config.advertise.role) {
        return Err(StartError::Forgotten);
    }
    Ok(Arc::new(map))
}

/// Keeps a map and its list of nodes outside the engine: a node that loses its engine has to know who can rebuild it.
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
pub fn save_map(store: &Store, map: &ClusterMap) -> Result<(), EngineError> {
    store.put_local(MAP_RECORD, map.to_json())
}

/// The engine's number: `drawn`, which is not 0, if it is new. One that takes the place of another that was lost has another number.
///
/// # Errors
/// Of the engine.
pub fn engine_number(store: &Store, drawn: u64) -> Result<u64, EngineError> {
    let known = store.get_local(ENGINE_RECORD)?.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok());
    if let Some(number) = known {
        return Ok(number);
    }
    store.put_local(ENGINE_RECORD, drawn.to_string().into())?;
    Ok(drawn)
}

/// The users that were in force last. `None` when this node has never known the cluster's, or lost them with its engine.
///
/// # Errors
/// When they cannot be read: nobody may do what they may not because of that.
pub fn load_users(store: &Store) -> Result<Option<Users>, StartError> {
    let Some(encoded) = store.get_local(USERS_RECORD)? else { return Ok(None) };
    let users = Users::decode(&encoded).map_err(|e| EngineError::Damaged(format!("the users do not decode: {e}")))?;
    Ok(Some(users))
}

/// Keeps users for the next start.
///
/// # Errors
/// Of the engine.
pub fn save_users(store: &Store, users: &Users) -> Result<(), EngineError> {
    store.put_local(USERS_RECORD, users.encode())
}
