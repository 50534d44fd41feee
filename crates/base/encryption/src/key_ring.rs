//! The data keys of one node, and the file that holds them wrapped by a master key.
//!
//! A change returns a new ring. The caller makes its file durable before using it.

use crate::{DataKey, KeyError, KeyId, MasterKey, SECRET_BYTES};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use stdx::WallMs;
use stdx::crc::crc32c;

const FORMAT: u32 = 1;

/// A key ring as it is stored. It holds no secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredRing {
    /// Random. It ties the ring to its data directory.
    pub id: String,
    /// The name of the master key that wraps the keys.
    pub master_key: String,
    /// Whether files may still be in plaintext, or under an older key.
    pub rewriting: bool,
    /// Oldest first, never empty. The last one is active.
    keys: Vec<WrappedKey>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct WrappedKey {
    id: KeyId,
    created_ms: u64,
    /// In base64.
    wrapped: String,
}

/// The checksum covers `ring` as compact JSON. It tells a damaged file from a wrong master key.
#[derive(Serialize, Deserialize)]
struct RingFile {
    format: u32,
    ring: StoredRing,
    checksum: u32,
}

impl StoredRing {
    /// Reads the file.
    ///
    /// # Errors
    /// How it is damaged.
    pub fn decode(bytes: &[u8]) -> Result<StoredRing, String> {
        let RingFile { format, ring, checksum } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if format != FORMAT {
            return Err(format!("it has format {format}, and this release reads format {FORMAT}"));
        }
        if checksum != ring.checksum() || ring.keys.is_empty() {
            return Err("its checksum is wrong".into());
        }
        Ok(ring)
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let file = RingFile { format: FORMAT, ring: self.clone(), checksum: self.checksum() };
        serde_json::to_vec_pretty(&file).expect("numbers, strings and lists always have a JSON form")
    }

    /// Each key with the time of its creation, oldest first.
    pub fn keys(&self) -> impl Iterator<Item = (KeyId, WallMs)> {
        self.keys.iter().map(|key| (key.id, WallMs(key.created_ms)))
    }

    /// Unwraps every key.
    ///
    /// # Errors
    /// Those of `master`.
    pub fn unlock(&self, master: &dyn MasterKey) -> Result<KeyRing, KeyError> {
        let unwrap = |key: &WrappedKey| {
            let wrapped = STANDARD.decode(&key.wrapped).map_err(|_| KeyError::Missing(key.id))?;
            Ok(DataKey::new(key.id, master.unwrap(&wrapped)?))
        };
        Ok(KeyRing { stored: self.clone(), keys: self.keys.iter().map(unwrap).collect::<Result<_, KeyError>>()? })
    }

    fn checksum(&self) -> u32 {
        crc32c(&serde_json::to_vec(self).expect("numbers, strings and lists always have a JSON form"))
    }
}

/// An unlocked key ring.
#[derive(Clone, Debug)]
pub struct KeyRing {
    stored: StoredRing,
    keys: Vec<DataKey>,
}

impl KeyRing {
    /// A ring with its first key.
    ///
    /// # Errors
    /// Those of `master`.
    pub fn create(
        id: String,
        master: &dyn MasterKey,
        secret: [u8; SECRET_BYTES],
        now: WallMs,
    ) -> Result<KeyRing, KeyError> {
        let stored = StoredRing { id, master_key: master.name(), rewriting: true, keys: Vec::new() };
        KeyRing { stored, keys: Vec::new() }.with_new_key(master, secret, now)
    }

    /// What to store.
    #[must_use]
    pub fn stored(&self) -> &StoredRing {
        &self.stored
    }

    /// All keys, oldest first.
    #[must_use]
    pub fn keys(&self) -> &[DataKey] {
        &self.keys
    }

    /// Adds a key, which becomes the active one. `master` is the key that wraps the others.
    ///
    /// # Errors
    /// Those of `master`.
    pub fn with_new_key(
        mut self,
        master: &dyn MasterKey,
        secret: [u8; SECRET_BYTES],
        now: WallMs,
    ) -> Result<KeyRing, KeyError> {
        let key = DataKey::new(KeyId(self.keys.last().map_or(1, |key| key.id.0 + 1)), secret);
        self.stored.keys.push(WrappedKey { id: key.id, created_ms: now.0, wrapped: wrap(master, &key)? });
        self.stored.rewriting = true;
        self.keys.push(key);
        Ok(self)
    }

    /// Wraps every key with `master`.
    ///
    /// # Errors
    /// Those of `master`.
    pub fn rewrapped(mut self, master: &dyn MasterKey) -> Result<KeyRing, KeyError> {
        for (stored, key) in self.stored.keys.iter_mut().zip(&self.keys) {
            stored.wrapped = wrap(master, key)?;
        }
        self.stored.master_key = master.name();
        Ok(self)
    }

    /// Drops all keys but the active one, for when every file has been rewritten.
    #[must_use]
    pub fn without_old_keys(mut self) -> KeyRing {
        let old = self.keys.len() - 1;
        self.keys.drain(..old);
        self.stored.keys.drain(..old);
        self.stored.rewriting = false;
        self
    }
}

/// Also unwraps the result: a policy that allows only encryption would otherwise show at the next start, when it is too late.
fn wrap(master: &dyn MasterKey, key: &DataKey) -> Result<String, KeyError> {
    let wrapped = master.wrap(key.secret())?;
    if master.unwrap(&wrapped)? != *key.secret() {
        return Err(KeyError::Unavailable(format!("{} does not decrypt what it encrypts", master.name())));
    }
    Ok(STANDARD.encode(wrapped))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wraps by adding its number to every byte.
    #[derive(Debug)]
    struct Master {
        number: u8,
        may_decrypt: bool,
    }

    const FIRST: Master = Master { number: 1, may_decrypt: true };
    const SECOND: Master = Master { number: 2, may_decrypt: true };

    impl MasterKey for Master {
        fn name(&self) -> String {
            format!("test:{}", self.number)
        }

        fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError> {
            Ok([&[self.number][..], &secret.map(|byte| byte + self.number)].concat())
        }

        fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError> {
            match wrapped[0] == self.number {
                _ if !self.may_decrypt => Err(KeyError::Unavailable("denied".into())),
                true => Ok(std::array::from_fn(|at| wrapped[at + 1] - self.number)),
                false => Err(KeyError::Wrong("wrong".into())),
            }
        }
    }

    fn two_keys() -> KeyRing {
        let ring = KeyRing::create("ring".into(), &FIRST, [10; 32], WallMs(5)).unwrap();
        ring.with_new_key(&FIRST, [20; 32], WallMs(6)).unwrap()
    }

    fn reopened(ring: &KeyRing, master: &Master) -> Result<Vec<(u32, u8)>, KeyError> {
        let ring = StoredRing::decode(&ring.stored().encode()).unwrap().unlock(master)?;
        Ok(ring.keys().iter().map(|key| (key.id.0, key.secret()[0])).collect())
    }

    #[test]
    fn keys_survive_rewrapping_and_numbers_are_not_reused() {
        let ring = two_keys().rewrapped(&SECOND).unwrap();
        assert_eq!(reopened(&ring, &SECOND), Ok(vec![(1, 10), (2, 20)]));
        assert!(matches!(reopened(&ring, &FIRST), Err(KeyError::Wrong(_))));
        let ring = ring.without_old_keys();
        assert!(!ring.stored().rewriting);
        let ring = ring.with_new_key(&SECOND, [30; 32], WallMs(7)).unwrap();
        assert_eq!(reopened(&ring, &SECOND), Ok(vec![(2, 20), (3, 30)]));
    }

    #[test]
    fn a_master_key_that_cannot_decrypt_is_not_adopted() {
        assert!(two_keys().rewrapped(&Master { number: 3, may_decrypt: false }).is_err());
    }

    #[test]
    fn every_flipped_bit_is_damage_or_harmless() {
        let stored = two_keys().stored;
        let bytes = stored.encode();
        for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << bit;
            assert!(StoredRing::decode(&changed).ok().is_none_or(|read| read == stored), "byte {at}");
        }
    }
}
