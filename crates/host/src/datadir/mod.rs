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
//!     addresses.bin   where the peers' names last led; it may be deleted
//!     clients.bin     with TLS: when users' certificates expire; it may be lost
//!     clock.bin       what the node last knew of the time; it may be deleted
//!     history.bin     a day of the node's metrics; it may be deleted
//!     events.bin, alerts.bin, differences.bin  recent events, the alert ledger, failed consistency checks; they may be lost
//!     log-0/ …        a worker's log
//!     engine/         applied state
//!     engine.next/, engine.fjall/  the engine's two formats while it is migrated
//!     engine.rebuild  why the engine is to be set aside at the next start, if it is
//!     engine.damaged-1  the last engine that was set aside
//!     set-aside-1/ …  earlier contents of the directory; set-aside.new/ while they are moved
//! ```

mod clock;
mod clone;
mod disk;
mod encryption;
mod engine;
mod identity;
mod inherited;
mod ledger;
mod losses;
mod maps;
mod permissions;
mod set_aside;
mod side_file;
#[cfg(test)]
mod tests;
mod users;

pub use self::encryption::{KEY_RING, allows_encryption, damaged_engines};
pub(crate) use clock::{load_time, save_time};
pub use clone::{CopiedDir, Owner, check_clone};
pub use disk::SharedDisk;
pub use engine::{engine_number, stored_engine_number};
pub(crate) use identity::save_cluster_version;
pub use identity::{Decision, Directories, Joined, Stage, stored_workers};
pub use ledger::FoundLedger;
pub(crate) use ledger::save_ledger;
pub(crate) use maps::{FIRST_MAP, save_map};
pub use maps::{load_map, save_map_copy};
pub use permissions::{create_private_dir, make_private};
pub use set_aside::{SetAside, list_set_aside, set_aside};
pub use side_file::SideFile;
pub use users::load_users;
pub(crate) use users::save_users;

use crate::error::StartError;
use config::Config;
use identity::{Fields, Identity};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use storage::RealDisk;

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
        let identity = Identity::load_or_create(&path, config, directory, secret)?;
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
