//! AES-256-GCM under keys that are derived from a data key and a salt.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, Tag, UnboundKey};
use ring::hkdf;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Bytes of a data key.
pub const SECRET_BYTES: usize = 32;
/// Bytes that sealing adds.
pub const TAG_BYTES: usize = 16;

/// Names a data key within one data directory. Higher numbers are newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyId(pub u32);

impl KeyId {
    /// Stands for data that is not encrypted.
    pub const PLAINTEXT: KeyId = KeyId(0);
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Random bytes that make a cipher unique. They are stored in the clear beside the data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Salt(pub [u8; 16]);

/// A key from which ciphers are derived. Debug output has no secret.
#[derive(Clone)]
pub struct DataKey {
    /// Its number.
    pub id: KeyId,
    secret: [u8; SECRET_BYTES],
}

impl DataKey {
    /// A key of random bytes.
    #[must_use]
    pub fn new(id: KeyId, secret: [u8; SECRET_BYTES]) -> DataKey {
        DataKey { id, secret }
    }

    /// The bytes for a master key to wrap.
    #[must_use]
    pub fn secret(&self) -> &[u8; SECRET_BYTES] {
        &self.secret
    }

    /// The cipher for one writer. `purpose` separates the kinds of files.
    #[must_use]
    pub fn cipher(&self, purpose: &str, salt: &Salt) -> Cipher {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, &salt.0).extract(&self.secret);
        let info = [b"polder ", purpose.as_bytes()];
        let key = extracted.expand(&info, &AES_256_GCM).expect("an AES key is within HKDF's output limit");
        Cipher(LessSafeKey::new(UnboundKey::from(key)))
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id)
    }
}

/// The bytes, their context or the key are not those that were sealed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("authentication failed")]
pub struct Unauthentic;

/// Seals and opens messages. Each `counter` may seal only one message.
#[derive(Clone, Debug)]
pub struct Cipher(LessSafeKey);

impl Cipher {
    /// Encrypts `data` in place, and returns the tag that authenticates it together with `context`.
    #[must_use]
    pub fn seal(&self, counter: u64, context: &[u8], data: &mut [u8]) -> [u8; TAG_BYTES] {
        let tag = self.0.seal_in_place_separate_tag(nonce(counter), Aad::from(context), data);
        let tag = tag.expect("a message is shorter than GCM's limit of 64 GiB");
        tag.as_ref().try_into().expect("GCM's tag has 16 bytes")
    }

    /// Decrypts in place `sealed`, which is the data followed by its tag. Returns the data.
    ///
    /// # Errors
    /// Authentication failed. `sealed` then holds nothing of use.
    pub fn open<'a>(&self, counter: u64, context: &[u8], sealed: &'a mut [u8]) -> Result<&'a mut [u8], Unauthentic> {
        let (data, tag) = sealed.split_last_chunk_mut::<TAG_BYTES>().ok_or(Unauthentic)?;
        let opened = self.0.open_in_place_separate_tag(nonce(counter), Aad::from(context), Tag::from(*tag), data, 0..);
        opened.map_err(|_| Unauthentic)
    }
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_with_all_that_sealed_it() {
        let (key, salt) = (DataKey::new(KeyId(1), [7; 32]), Salt([1; 16]));
        let mut sealed = b"secret".to_vec();
        let tag = key.cipher("log", &salt).seal(5, b"here", &mut sealed);
        assert_ne!(sealed, b"secret");
        sealed.extend(tag);
        let open = |cipher: Cipher, counter, context: &[u8]| {
            cipher.open(counter, context, &mut sealed.clone()).map(|data| data.to_vec())
        };
        assert_eq!(open(key.cipher("log", &salt), 5, b"here"), Ok(b"secret".to_vec()));
        assert_eq!(open(key.cipher("log", &salt), 6, b"here"), Err(Unauthentic));
        assert_eq!(open(key.cipher("log", &salt), 5, b"there"), Err(Unauthentic));
        assert_eq!(open(key.cipher("table", &salt), 5, b"here"), Err(Unauthentic));
        assert_eq!(open(key.cipher("log", &Salt([2; 16])), 5, b"here"), Err(Unauthentic));
        assert_eq!(open(DataKey::new(KeyId(1), [8; 32]).cipher("log", &salt), 5, b"here"), Err(Unauthentic));
        assert_eq!(key.cipher("log", &salt).open(5, b"here", &mut [0; 15]), Err(Unauthentic));
    }
}
