//! Where writers and readers get their keys.

use crate::{DataKey, KeyId, SECRET_BYTES, Salt};
use parking_lot::Mutex;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Rng;

/// Why a key cannot be used. It never means that data is damaged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    /// Data is sealed with a key that the key ring lacks.
    #[error("data key {0} is missing")]
    Missing(KeyId),
    /// The master key is not the one that wrapped the data key.
    #[error("{0}")]
    Wrong(String),
    /// The master key cannot be read or reached.
    #[error("{0}")]
    Unavailable(String),
}

/// The data keys of one node.
pub trait Keys: Debug + Send + Sync {
    /// The key for new data; `None` when new data is not encrypted. It is durable, and may change at any time.
    fn active(&self) -> Option<DataKey>;

    /// The key that sealed existing data.
    ///
    /// # Errors
    /// `Missing`.
    fn get(&self, id: KeyId) -> Result<DataKey, KeyError>;

    /// A salt that was never returned before, in any process.
    fn salt(&self) -> Salt;
}

/// A key outside the data directory that wraps data keys.
pub trait MasterKey: Debug + Send + Sync {
    /// Identifies the key to people. It holds no secret, and may be stored.
    fn name(&self) -> String;

    /// Encrypts a data key.
    ///
    /// # Errors
    /// `Unavailable`.
    fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError>;

    /// Decrypts what `wrap` returned.
    ///
    /// # Errors
    /// `Wrong` or `Unavailable`.
    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError>;
}

/// The keys of a node without encryption.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoKeys;

impl Keys for NoKeys {
    fn active(&self) -> Option<DataKey> {
        None
    }

    fn get(&self, id: KeyId) -> Result<DataKey, KeyError> {
        Err(KeyError::Missing(id))
    }

    fn salt(&self) -> Salt {
        unreachable!("nothing is sealed without an active key")
    }
}

/// A key for temporary files. It exists only in memory, so nothing that it seals can be read once it is gone.
#[derive(Debug)]
pub struct ThrowawayKey {
    key: DataKey,
    salts: AtomicU64,
}

impl ThrowawayKey {
    /// A key of fresh random bytes.
    #[must_use]
    pub fn new(secret: [u8; SECRET_BYTES]) -> ThrowawayKey {
        ThrowawayKey { key: DataKey::new(KeyId(1), secret), salts: AtomicU64::new(0) }
    }

    pub(crate) fn key(&self) -> &DataKey {
        &self.key
    }
}

impl Keys for ThrowawayKey {
    fn active(&self) -> Option<DataKey> {
        Some(self.key.clone())
    }

    fn get(&self, id: KeyId) -> Result<DataKey, KeyError> {
        self.active().filter(|key| key.id == id).ok_or(KeyError::Missing(id))
    }

    /// Counting is enough, because no other process has the key.
    fn salt(&self) -> Salt {
        Salt(u128::from(self.salts.fetch_add(1, Relaxed)).to_le_bytes())
    }
}

/// Keys drawn from a seed, for tests and the simulator. It starts without a key.
#[derive(Debug)]
pub struct MemKeys(Mutex<(Rng, Vec<DataKey>)>);

impl MemKeys {
    /// No key yet.
    #[must_use]
    pub fn new(seed: u64) -> MemKeys {
        MemKeys(Mutex::new((Rng::new(seed), Vec::new())))
    }

    /// Adds a key and makes it the active one.
    pub fn rotate(&self) -> KeyId {
        let (rng, keys) = &mut *self.0.lock();
        let id = KeyId(keys.last().map_or(1, |key| key.id.0 + 1));
        keys.push(DataKey::new(id, draw(rng)));
        id
    }
}

fn draw<const N: usize>(rng: &mut Rng) -> [u8; N] {
    std::array::from_fn(|_| rng.next_u64().to_le_bytes()[0])
}

impl Keys for MemKeys {
    fn active(&self) -> Option<DataKey> {
        self.0.lock().1.last().cloned()
    }

    fn get(&self, id: KeyId) -> Result<DataKey, KeyError> {
        self.0.lock().1.iter().find(|key| key.id == id).cloned().ok_or(KeyError::Missing(id))
    }

    fn salt(&self) -> Salt {
        Salt(draw(&mut self.0.lock().0))
    }
}
