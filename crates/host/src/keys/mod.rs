//! The node's keys for encryption at rest: its key ring in `keyring.json`, and the master keys that wrap it.
//!
//! ```text
//!   start:   unlock (writes nothing) ─▶ activate: keyring.json, then the ring's ID in identity.json ─▶ first use
//!   change:  new ring in memory ─▶ keyring.json replaced ─▶ the new ring is used
//! ```
//!
//! Invariants: a data key is durable before it is active. The file is only ever wrapped by a key that the node's configuration named as
//! `encryption.key`. A key leaves the file only when no other file needs it.

mod start;
mod trial;

pub use start::Unlocked;
pub use trial::Trial;

use crate::clock;
use crate::datadir::{KEY_RING, write_atomically};
use config::EncryptionSettings;
use encryption::{DataKey, KeyError, KeyId, KeyRing, Keys, MasterKey, Salt, StoredRing};
use parking_lot::{Mutex, RwLock};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// Data keys in a ring. Each costs a request to the key service at every start.
const DATA_KEYS_MAX: usize = 16;

/// Why a key was not rotated.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// The node has no key ring.
    #[error("this node is not encrypted: set encryption.key and restart it")]
    NotEncrypted,
    /// Another rotation waits for the key service.
    #[error("another change of this node's keys is in progress")]
    Busy,
    /// Rotations have outrun rewriting.
    #[error("{DATA_KEYS_MAX} data keys are in use: wait until the node has rewritten its files")]
    TooManyKeys,
    /// The node could not start with its configuration.
    #[error("{0}")]
    Configuration(String),
    /// The master key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The file was not replaced, or is not known to be durable.
    #[error("cannot write {KEY_RING}: {0}")]
    Io(#[from] io::Error),
}

/// The keys of a running node.
#[derive(Debug)]
pub struct NodeKeys {
    file: PathBuf,
    state: RwLock<State>,
    /// Held during a change, which waits for the key service and the disk.
    changing: Mutex<()>,
    is_closed: AtomicBool,
    generation: AtomicU64,
    last_trial: Mutex<Trial>,
    /// Notified after each rotation.
    pub rotated: tokio::sync::Notify,
}

#[derive(Debug)]
struct State {
    settings: EncryptionSettings,
    /// The first one wraps the ring.
    masters: Vec<Arc<dyn MasterKey>>,
    /// `None` without encryption, and on a gateway.
    ring: Option<KeyRing>,
    /// Keys that left the ring. A long read may still hold a deleted file open.
    dropped: Vec<DataKey>,
}

impl NodeKeys {
    /// The keys of a node without a data directory.
    ///
    /// # Errors
    /// The master key cannot be opened.
    pub fn without_ring(settings: &EncryptionSettings) -> Result<NodeKeys, KeyError> {
        Ok(NodeKeys::new(Path::new(""), settings, open_masters(settings)?, None))
    }

    fn new(
        data_dir: &Path,
        settings: &EncryptionSettings,
        masters: Vec<Arc<dyn MasterKey>>,
        ring: Option<KeyRing>,
    ) -> NodeKeys {
        let state = RwLock::new(State { settings: settings.clone(), masters, ring, dropped: Vec::new() });
        NodeKeys {
            file: data_dir.join(KEY_RING),
            state,
            changing: Mutex::new(()),
            is_closed: AtomicBool::new(false),
            generation: AtomicU64::new(0),
            last_trial: Mutex::default(),
            rotated: tokio::sync::Notify::new(),
        }
    }

    /// The current master key, then the previous ones. Empty without encryption.
    pub fn master_keys(&self) -> Vec<Arc<dyn MasterKey>> {
        self.state.read().masters.clone()
    }

    /// Rises whenever a master key or its version may have changed. A holder of a wrapped key for new data must then
    /// wrap another.
    pub fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    /// The settings as of the last rotation of the master key.
    pub fn settings(&self) -> EncryptionSettings {
        self.state.read().settings.clone()
    }

    /// The key ring without its secrets; `None` if the node is not encrypted.
    pub fn ring(&self) -> Option<StoredRing> {
        self.state.read().ring.as_ref().map(|ring| ring.stored().clone())
    }

    /// Rewraps the data keys with the master key that the configuration names now, adds a data key, or does both, all in one step.
    /// Blocks on the key service and the disk.
    ///
    /// # Errors
    /// The keys in use stay as they were.
    pub fn rotate(&self, master: bool, data: bool) -> Result<(), RotationError> {
        // Dropping old keys holds the lock for one write.
        let _changing = self.changing.try_lock_for(std::time::Duration::from_secs(2)).ok_or(RotationError::Busy)?;
        let mut ring = self.state.read().ring.clone().ok_or(RotationError::NotEncrypted)?;
        let (mut settings, mut masters) = (self.settings(), self.master_keys());
        if data && ring.keys().len() >= DATA_KEYS_MAX {
            return Err(RotationError::TooManyKeys);
        }
        if master {
            settings = settings.reload().map_err(RotationError::Configuration)?;
            let known = std::mem::replace(&mut masters, open_masters(&settings)?);
            // Backups that are under way may still need them.
            let names: Vec<_> = masters.iter().map(|key| key.name()).collect();
            masters.extend(known.into_iter().filter(|key| !names.contains(&key.name())));
        }
        // Also for a new data key: a KMS alias may name another key by now, and one master key must unwrap the whole ring.
        ring = ring.rewrapped(&*masters[0])?;
        if data {
            ring = ring.with_new_key(&*masters[0], random()?, clock::wall())?;
        }
        self.store(&ring)?;
        let mut state = self.state.write();
        (state.settings, state.masters, state.ring) = (settings, masters, Some(ring));
        self.generation.fetch_add(1, SeqCst);
        self.rotated.notify_one();
        Ok(())
    }

    /// Drops the older keys, given that all files are under `active`. Does nothing if that is not the active key any more. Returns
    /// whether they were dropped.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn drop_keys_before(&self, active: KeyId) -> io::Result<bool> {
        let Some(_changing) = self.changing.try_lock() else { return Ok(false) };
        let ring = self.state.read().ring.clone();
        let Some(ring) = ring.filter(|ring| ring.keys().last().is_some_and(|key| key.id == active)) else {
            return Ok(false);
        };
        let dropped: Vec<_> = ring.keys().iter().filter(|key| key.id != active).cloned().collect();
        let ring = ring.without_old_keys();
        self.store(&ring)?;
        let mut state = self.state.write();
        state.dropped.extend(dropped);
        state.ring = Some(ring);
        Ok(true)
    }

    /// Why the next start would not unlock the key ring, as far as that shows without asking a key service. Blocks on the disk.
    pub fn restart_problem(&self) -> Option<String> {
        let _changing = self.changing.try_lock()?;
        let ring = self.ring()?;
        let stored = std::fs::read(&self.file).ok().and_then(|bytes| StoredRing::decode(&bytes).ok());
        if stored.is_none_or(|stored| stored != ring) {
            return Some(format!("{} is missing, damaged or replaced", self.file.display()));
        }
        let masters = self.settings().reload().and_then(|settings| open_masters(&settings).map_err(|e| e.to_string()));
        match masters {
            Ok(masters) if masters.iter().any(|key| key.name() == ring.master_key) => None,
            Ok(_) => Some(format!("the configuration does not name the master key {}", ring.master_key)),
            Err(why) => Some(why),
        }
    }

    /// Refuses further changes, so that a rotation that still waits for its key service cannot overwrite a later node's file.
    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    fn store(&self, ring: &KeyRing) -> io::Result<()> {
        if self.is_closed.load(SeqCst) {
            return Err(io::Error::other("the node is stopping"));
        }
        write_atomically(&self.file, &ring.stored().encode())
    }
}

impl Keys for NodeKeys {
    fn active(&self) -> Option<DataKey> {
        self.state.read().ring.as_ref()?.keys().last().cloned()
    }

    fn get(&self, id: KeyId) -> Result<DataKey, KeyError> {
        let state = self.state.read();
        let mut keys = state.ring.iter().flat_map(KeyRing::keys).chain(&state.dropped);
        keys.find(|key| key.id == id).cloned().ok_or(KeyError::Missing(id))
    }

    fn salt(&self) -> Salt {
        Salt(random().expect("the system's generator does not fail once it has worked, as it did at the start"))
    }
}

/// The current key first. A previous key that cannot be opened is left out: the configuration's warnings name it.
fn open_masters(settings: &EncryptionSettings) -> Result<Vec<Arc<dyn MasterKey>>, KeyError> {
    let current = settings.key.as_deref().map(remote::master_key::open).transpose()?;
    let previous = settings.previous_keys.iter().filter_map(|url| remote::master_key::open(url).ok());
    Ok(current.into_iter().chain(previous).collect())
}

/// Secret random bytes.
///
/// # Errors
/// The system has none.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    if platform::fill_secret(&mut bytes) {
        Ok(bytes)
    } else {
        Err(io::Error::other("the system's random number generator failed"))
    }
}
