//! Unlocking the key ring when a node starts, before any log or table is opened.

use super::{NodeKeys, open_masters, random};
use crate::clock;
use crate::datadir::{DataDir, KEY_RING, Stage};
use crate::error::StartError;
use cluster::Feature;
use config::Config;
use encryption::{KeyError, KeyRing, MasterKey, StoredRing};
use std::io;
use std::sync::Arc;
use stdx::escape;

/// Keys that are in memory only.
pub struct Unlocked {
    keys: NodeKeys,
    /// Whether the ring is new or rewrapped, and so differs from its file.
    is_changed: bool,
}

impl Unlocked {
    /// Unlocks the ring, rewraps it if a previous key was needed, or makes the first one. Writes nothing.
    ///
    /// # Errors
    /// `Encryption`.
    pub fn open(config: &Config, data: &DataDir) -> Result<Unlocked, StartError> {
        let masters = open_masters(&config.encryption).map_err(unavailable)?;
        let (ring, is_changed) = match (read_ring(config, data)?, masters.first()) {
            (None, None) => (None, false),
            (Some(stored), None) => {
                let (path, name) = (config.data_dir.display(), escape(&stored.master_key));
                return Err(refusal(
                    format!("{path} is encrypted under the master key {name}, and encryption.key is not set"),
                    "set encryption.key to that key; to run without encryption, replace the node with a new one",
                ));
            }
            (None, Some(current)) => {
                if data.stage() != Stage::Empty {
                    check_cluster_version(data)?;
                }
                let id = format!("{:032x}", u128::from_le_bytes(random()?));
                (Some(KeyRing::create(id, &**current, random()?, clock::wall()).map_err(unavailable)?), true)
            }
            (Some(stored), Some(current)) => {
                let (ring, used) = unlock(&stored, &masters)?;
                let is_rewrapped = used != 0 || stored.master_key != current.name();
                (Some(if is_rewrapped { ring.rewrapped(&**current).map_err(unavailable)? } else { ring }), is_rewrapped)
            }
        };
        Ok(Unlocked { keys: NodeKeys::new(&config.data_dir, &config.encryption, masters, ring), is_changed })
    }

    /// Makes the ring durable, and marks the directory as encrypted. The cluster version must be known by now.
    ///
    /// # Errors
    /// The cluster version is too low, or the directory cannot be written.
    pub fn activate(self, data: &mut DataDir) -> Result<Arc<NodeKeys>, StartError> {
        let Unlocked { keys, is_changed } = self;
        let ring = keys.state.read().ring.clone();
        if let Some(ring) = ring {
            if is_changed {
                check_cluster_version(data)?;
                keys.store(&ring).map_err(|error| StartError::Directory { path: keys.file.clone(), error })?;
            }
            let StoredRing { id, master_key, rewriting, .. } = ring.stored();
            data.note_key_ring(id)?;
            tracing::info!(master_key, newly_wrapped = is_changed, rewriting, "encryption at rest is on");
        }
        Ok(Arc::new(keys))
    }
}

/// The directory's key ring; `None` if it never had one.
fn read_ring(config: &Config, data: &DataDir) -> Result<Option<StoredRing>, StartError> {
    let path = config.data_dir.join(KEY_RING);
    let lost = |what: &str| {
        let remedy =
            "put the file back; or run `polder data set-aside`, and the node is rebuilt from its peers if it has any";
        refusal(format!("the key ring {} {what}, and the data cannot be decrypted without it", path.display()), remedy)
    };
    let stored = match std::fs::read(&path) {
        Ok(bytes) => StoredRing::decode(&bytes).map_err(|why| lost(&format!("is damaged ({why})")))?,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(StartError::Directory { path, error }),
        Err(_) => return data.key_ring().map_or(Ok(None), |_| Err(lost("is missing"))),
    };
    match data.key_ring() {
        Some(id) if id != stored.id => Err(lost("was replaced by that of another data directory")),
        _ => Ok(Some(stored)),
    }
}

/// The ring, and the position of the master key that unlocked it.
fn unlock(stored: &StoredRing, masters: &[Arc<dyn MasterKey>]) -> Result<(KeyRing, usize), StartError> {
    // One key can have several names, such as an alias and an ARN, so the others are tried as well.
    let (named, others): (Vec<_>, Vec<_>) =
        masters.iter().enumerate().partition(|(_, master)| master.name() == stored.master_key);
    let mut errors = Vec::new();
    for (position, master) in named.iter().chain(&others) {
        match stored.unlock(&***master) {
            Ok(ring) => return Ok((ring, *position)),
            Err(error) => errors.push(error),
        }
    }
    let is_unavailable = |error: &&KeyError| matches!(error, KeyError::Unavailable(_));
    if let Some(error) = errors[..named.len()].iter().find(is_unavailable) {
        return Err(unavailable(error.clone()));
    }
    let causes: Vec<_> = errors.iter().map(KeyError::to_string).collect();
    Err(refusal(
        format!("wrong master key: the data needs {}, and {}", escape(&stored.master_key), causes.join("; ")),
        "set encryption.key to that key; to change the master key, list the old one in encryption.previous_keys",
    ))
}

fn check_cluster_version(data: &DataDir) -> Result<(), StartError> {
    if data.cluster_version().allows(Feature::Encryption) {
        return Ok(());
    }
    let (needed, found) = (Feature::Encryption as u32, data.cluster_version().0);
    Err(refusal(
        format!("encryption at rest needs cluster version {needed}, and this cluster has version {found}"),
        "start the node without encryption.key, run `polder cluster upgrade --finish`, and then set it",
    ))
}

fn unavailable(error: KeyError) -> StartError {
    refusal(format!("cannot use the master key: {error}"), "make the key available, and start the node again")
}

fn refusal(what: String, remedy: &'static str) -> StartError {
    StartError::Encryption { what, remedy }
}
