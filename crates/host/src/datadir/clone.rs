//! The files of a copied data directory while it becomes a clone, and the check that keeps a clone from starting as the original.
//!
//! | step | `identity.json` afterwards | if the command is repeated |
//! |---|---|---|
//! | `begin` | The clone's, with `cloning`. No node starts here. | The logs are read with their former identities, and applied. |
//! | `save_plan` | `cloning` has the clone's cluster map. | The engine has all data, so the logs are not read. |
//! | `finish` | Without `cloning` | |

use super::{
    DataDir, Directories, Fields, IDENTITY, JOINED, LEDGER, MAP_RECORD, OUTDATED_MARK, SET_ASIDE, SideFile, Stage,
};
use super::{save_map, save_map_copy, write_atomically};
use crate::error::StartError;
use cluster::ClusterMap;
use config::{CLONE_FILE, Config};
use encryption::Keys;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use stdx::NodeId;
use storage::{EngineError, Store};

/// The identity's field that holds the `Progress`.
const CLONING: &str = "cloning";
/// The identity's fields that describe the files, and so stay.
const KEPT_FIELDS: [&str; 4] = ["format", "node", "workers", "key_ring"];
/// The original's files that a clone lacks, besides the side files.
const DROPPED_FILES: [&str; 3] = [JOINED, LEDGER, OUTDATED_MARK];

/// Whose data directory it is, as far as that can be read without its lock.
#[derive(Debug, Deserialize)]
pub struct Owner {
    /// The cluster's name.
    pub cluster: String,
    /// The node's ID.
    pub node: u64,
    cloned_from: Option<String>,
    #[serde(rename = "lives", default)]
    incarnations: u64,
    cloning: Option<Progress>,
}

/// What an interrupted `polder data clone` needs to go on.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Progress {
    /// The directory IDs of the original's initial members.
    initial_members: Directories,
    /// The identities of the original's logs, by worker.
    logs: Vec<u64>,
    /// The clone's cluster map as JSON, once the engine has all data.
    map: Option<String>,
}

impl Owner {
    /// `None` if no node has used the directory.
    ///
    /// # Errors
    /// The identity cannot be read.
    pub fn of(data_dir: &Path) -> Result<Option<Owner>, StartError> {
        let path = data_dir.join(IDENTITY);
        match fs::read(&path) {
            Ok(json) => serde_json::from_slice(&json).map_err(|e| StartError::Identity { path, why: e.to_string() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StartError::Directory { path, error }),
        }
    }

    /// The owner of the directory, or else of the data that was last set aside in it.
    #[must_use]
    pub fn latest(data_dir: &Path) -> Option<Owner> {
        let set_aside = fs::read_dir(data_dir).ok()?.flatten().filter_map(|entry| {
            let number: u64 = entry.file_name().to_str()?.strip_prefix(SET_ASIDE)?.parse().ok()?;
            Some((number, entry.path()))
        });
        let dirs = [data_dir.to_owned()].into_iter().chain(set_aside.max().map(|(_, path)| path));
        dirs.filter_map(|dir| Owner::of(&dir).ok()?).next()
    }

    /// Whether it is a clone that has not run yet. To clone it is to repeat the command that made it.
    #[must_use]
    pub fn is_new_clone(&self) -> bool {
        self.cloned_from.is_some() && self.incarnations == 0
    }

    /// The cluster that a clone of this directory is a clone of.
    #[must_use]
    pub fn original(&self) -> &str {
        self.cloned_from.as_deref().filter(|_| self.is_new_clone()).unwrap_or(&self.cluster)
    }
}

/// Refuses to start an unfinished clone, or a clone with settings that may be the original's.
///
/// # Errors
/// With the command that finishes or starts the clone.
pub fn check_clone(config: &Config) -> Result<(), StartError> {
    // `DataDir::open` reports an identity that cannot be read.
    let Ok(Some(Owner { cloned_from: Some(original), cluster, cloning, .. })) = Owner::of(&config.data_dir) else {
        return Ok(());
    };
    let (dir, file) = (config.data_dir.display(), config.data_dir.join(CLONE_FILE));
    let refuse = |what: &str, remedy: &str| {
        Err(StartError::Failed(format!("{dir} is a clone of cluster {original:?}, {what}\n    {remedy}")))
    };
    if cloning.is_some() {
        return refuse("and is not finished", "repeat the interrupted `polder data clone`");
    }
    let (Ok(own_file), Some(sources)) = (file.canonicalize(), &config.encryption.sources) else {
        let remedy = format!(
            "it is cluster {cluster:?}: give it a configuration of its own, without the original's peers and alert receivers"
        );
        return if config.cluster == cluster { Ok(()) } else { refuse("and cannot be one of its nodes", &remedy) };
    };
    if sources.file.as_ref().and_then(|given| given.canonicalize().ok()) != Some(own_file) {
        let remedy = format!("start it with: polder start --config {}", file.display());
        return refuse("and starts only with its own configuration file", &remedy);
    }
    match sources.outward_variable().or((config.cluster == original).then_some("`cluster`")) {
        Some(name) => refuse(
            &format!("and the value of {name} may be the original's"),
            &format!("unset it; the clone's own settings belong in {}", file.display()),
        ),
        None => Ok(()),
    }
}

/// A copy of a data directory, locked and with its keys.
pub struct CopiedDir {
    /// The directory.
    pub data: DataDir,
    /// Its identity when it was opened.
    pub owner: Owner,
    /// The settings with which it was opened.
    pub config: Config,
    /// Its data keys.
    pub keys: Arc<dyn Keys>,
    progress: Progress,
}

impl CopiedDir {
    /// Opens the directory of `owner` with the limits of `config`. `unlock` gets its data keys.
    ///
    /// # Errors
    /// It is in use, or cannot be read or decrypted.
    pub fn open(
        path: &Path,
        owner: Owner,
        config: &Config,
        unlock: impl FnOnce(&Config, &mut DataDir) -> Result<Arc<dyn Keys>, StartError>,
    ) -> Result<CopiedDir, StartError> {
        let (cluster, node) = (owner.cluster.clone(), NodeId(owner.node));
        let mut config = Config { data_dir: path.to_owned(), cluster, node, ..config.clone() };
        let mut data = DataDir::open(&config, 0, 0)?;
        // Encryption is turned on by the clone's first start, not by a preview.
        config.encryption.key = config.encryption.key.filter(|_| data.key_ring().is_some());
        let keys = unlock(&config, &mut data)?;
        let progress = owner.cloning.clone().unwrap_or_else(|| Progress {
            initial_members: data.initial_members().clone(),
            logs: (0..data.workers).map(|worker| data.log_identity(worker)).collect(),
            map: None,
        });
        Ok(CopiedDir { data, owner, config, keys, progress })
    }

    /// Whether both were copied from one cluster.
    #[must_use]
    pub fn has_original_of(&self, other: &CopiedDir) -> bool {
        self.owner.original() == other.owner.cluster && self.progress.initial_members == *other.data.initial_members()
    }

    /// Whether all data is in this directory already, because an earlier run got that far.
    #[must_use]
    pub fn is_merged(&self) -> bool {
        self.progress.map.is_some() || (self.owner.is_new_clone() && self.owner.cloning.is_none())
    }

    /// The identities of the logs that were copied, by worker.
    #[must_use]
    pub fn copied_logs(&self) -> &[u64] {
        &self.progress.logs
    }

    /// The map from `save_plan`.
    ///
    /// # Errors
    /// It does not decode.
    pub fn planned_map(&self) -> Result<Option<ClusterMap>, StartError> {
        let map = self.progress.map.as_ref().map(|json| ClusterMap::from_json(json.as_bytes())).transpose();
        map.map_err(|why| StartError::Identity { path: self.data.path.join(IDENTITY), why })
    }

    /// The last map that the node adopted.
    ///
    /// # Errors
    /// Of the engine.
    pub fn adopted_map(store: &Store) -> Result<Option<ClusterMap>, EngineError> {
        store.get_local(MAP_RECORD)?.map(|json| ClusterMap::from_json(&json).map_err(EngineError::Damaged)).transpose()
    }

    /// Gives the directory a new identity, as the only initial member of `cluster`, with a random ID and secret.
    ///
    /// # Errors
    /// Of the file system.
    pub fn begin(&mut self, cluster: &str, directory: u64, secret: u64) -> Result<(), StartError> {
        let own = [
            ("cluster", json!(cluster)),
            ("cloned_from", json!(self.owner.original())),
            ("stage", json!(Stage::Member)),
            ("directory", json!(directory)),
            ("secret", json!(secret)),
            ("founders", json!(Directories::from([(self.owner.node, directory)]))),
            (CLONING, json!(self.progress)),
        ];
        self.edit_identity(|fields| {
            fields.retain(|name, _| KEPT_FIELDS.contains(&name.as_str()));
            fields.extend(own.map(|(name, value)| (name.to_owned(), value)));
        })
    }

    /// Records the clone's map. The engine must have all data by now.
    ///
    /// # Errors
    /// Of the file system.
    pub fn save_plan(&mut self, map: &ClusterMap) -> Result<(), StartError> {
        self.progress.map = Some(String::from_utf8_lossy(&map.to_json()).into_owned());
        let progress = json!(self.progress);
        self.edit_identity(|fields| drop(fields.insert(CLONING.to_owned(), progress)))
    }

    /// Removes the logs, which must be closed, and the original's other records. Writes the clone's map, and `files` by name.
    ///
    /// # Errors
    /// Of the file system or the engine.
    pub fn replace_files(&self, store: &Store, map: &ClusterMap, files: &[(&str, String)]) -> Result<(), StartError> {
        assert!(self.progress.map.is_some(), "the logs stay until the engine has all their entries");
        save_map(store, map)?;
        let dir = &self.data.path;
        let replace = || {
            // A log's directory may be a mount point.
            for worker in 0..self.data.workers {
                let log = self.data.log(worker);
                for entry in fs::read_dir(&log)? {
                    let path = entry?.path();
                    if !path.is_dir() {
                        fs::remove_file(path)?;
                    }
                }
                fs::File::open(log)?.sync_all()?;
            }
            let dropped = DROPPED_FILES.into_iter().chain(SideFile::ALL.map(|file| file.name));
            dropped.map(|name| dir.join(name)).filter(|path| path.exists()).try_for_each(fs::remove_file)?;
            files.iter().try_for_each(|(name, text)| write_atomically(&dir.join(name), text.as_bytes()))?;
            save_map_copy(dir, map)
        };
        replace().map_err(|error| StartError::Directory { path: dir.clone(), error })
    }

    /// Lets the clone start.
    ///
    /// # Errors
    /// Of the file system.
    pub fn finish(mut self) -> Result<(), StartError> {
        self.edit_identity(|fields| drop(fields.remove(CLONING)))
    }

    fn edit_identity(&mut self, change: impl FnOnce(&mut Fields)) -> Result<(), StartError> {
        let path = self.data.path.join(IDENTITY);
        let edit = || {
            let mut fields: Fields = serde_json::from_slice(&fs::read(&path)?)?;
            change(&mut fields);
            write_atomically(&path, &serde_json::to_vec_pretty(&fields)?)?;
            io::Result::Ok(serde_json::from_value(Value::Object(fields))?)
        };
        self.data.identity = edit().map_err(|error| StartError::Directory { path, error })?;
        Ok(())
    }
}
