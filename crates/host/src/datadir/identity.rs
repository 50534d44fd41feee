//! `identity.json`: whose directory it is, its format, and how far its node has come in joining the cluster.

use super::{DataDir, ENGINE, IDENTITY, JOINED, LOG, write_atomically};
use crate::error::StartError;
use cluster::{ClusterMap, ClusterVersion};
use config::Config;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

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
pub(super) struct Identity {
    pub format: u64,
    pub cluster: String,
    pub node: u64,
    pub workers: usize,
    #[serde(default)]
    pub stage: Stage,
    /// Drawn when the directory was created; 0 in those that are older than this number.
    #[serde(default)]
    pub directory: u64,
    /// Part of the logs' identity; 0 in directories that predate it. It must not leave this node.
    #[serde(default)]
    pub secret: u64,
    /// The directory IDs of the initial members, by node.
    #[serde(rename = "founders", default)]
    pub initial_members: Directories,
    /// The version of the cluster map with which the directory joined; 0 for an initial member's.
    #[serde(default)]
    pub joined: u64,
    /// The number of incarnations that have taken part in the cluster with this directory.
    #[serde(rename = "lives", default)]
    pub incarnations: u64,
    /// Whether the directory has had a ledger, so that a missing one was lost.
    #[serde(rename = "lineage", default)]
    pub has_ledger: bool,
    /// The ID of the key ring, if the directory is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_ring: Option<String>,
}

/// The identity file's fields, including those that this release does not know.
pub(super) type Fields = serde_json::Map<String, serde_json::Value>;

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

impl Identity {
    /// Reads and checks the identity of the locked directory at `path`. An empty directory gets one with this ID and secret.
    pub fn load_or_create(path: &Path, config: &Config, directory: u64, secret: u64) -> Result<Identity, StartError> {
        let file = path.join(IDENTITY);
        match std::fs::read(&file) {
            Ok(bytes) => check(path, &file, &bytes, config),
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
                write(path, &identity).map_err(|error| StartError::Directory { path: path.to_owned(), error })?;
                Ok(identity)
            }
            Err(error) => Err(StartError::Directory { path: path.to_owned(), error }),
        }
    }
}

impl DataDir {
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

    pub(super) fn write_identity(&self) -> Result<(), StartError> {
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
}

/// The number of workers that the directory at `path` was created with; `None` if it has no readable identity.
#[must_use]
pub fn stored_workers(path: &Path) -> Option<usize> {
    let identity: Identity = serde_json::from_slice(&std::fs::read(path.join(IDENTITY)).ok()?).ok()?;
    Some(identity.workers)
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
