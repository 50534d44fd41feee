//! Encrypted entries.
//!
//! ```text
//!   payload = key id (4) ‖ salt (16) ‖ counter (8) ‖ ciphertext ‖ tag (16)
//! ```
//!
//! A writer draws a salt whenever it opens the log, starts a segment or changes its key, and counts its entries in memory. No nonce
//! depends on stored data, so none repeats when a file is recycled, truncated or copied. Each entry carries its own key id, salt and
//! counter, so damage elsewhere does not spread to it.

use bytes::Bytes;
use encryption::{Cipher, DataKey, KeyError, KeyId, Keys, Salt, TAG_BYTES};
use stdx::ShardId;

const PURPOSE: &str = "log";
const PREFIX_BYTES: usize = 28;
/// Bytes that encryption adds to an entry.
pub(crate) const SEAL_BYTES: usize = PREFIX_BYTES + TAG_BYTES;

/// The associated data of an entry.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    pub shard: ShardId,
    pub term: u64,
    pub index: u64,
    pub kind: u8,
}

impl Context {
    fn encode(self, key: KeyId) -> [u8; 25] {
        let mut bytes = [0; 25];
        bytes[..4].copy_from_slice(&self.shard.0.to_le_bytes());
        bytes[4..12].copy_from_slice(&self.term.to_le_bytes());
        bytes[12..20].copy_from_slice(&self.index.to_le_bytes());
        bytes[20..24].copy_from_slice(&key.0.to_le_bytes());
        bytes[24] = self.kind;
        bytes
    }
}

/// Encrypts entries under one salt.
pub(crate) struct Sealer {
    pub key: DataKey,
    salt: Salt,
    cipher: Cipher,
    counter: u64,
}

impl Sealer {
    pub(crate) fn new(key: DataKey, keys: &dyn Keys) -> Sealer {
        let salt = keys.salt();
        Sealer { cipher: key.cipher(PURPOSE, &salt), key, salt, counter: 0 }
    }

    /// Appends the payload of an entry to `out`.
    pub(crate) fn seal(&mut self, context: Context, data: &[u8], out: &mut Vec<u8>) {
        self.counter += 1;
        out.reserve(SEAL_BYTES + data.len());
        out.extend_from_slice(&self.key.id.0.to_le_bytes());
        out.extend_from_slice(&self.salt.0);
        out.extend_from_slice(&self.counter.to_le_bytes());
        let start = out.len();
        out.extend_from_slice(data);
        let tag = self.cipher.seal(self.counter, &context.encode(self.key.id), &mut out[start..]);
        out.extend_from_slice(&tag);
    }
}

/// Decrypts entries. It keeps the last cipher, because neighbours share their salt.
pub(crate) struct Opener<'a> {
    keys: &'a dyn Keys,
    last: Option<((KeyId, Salt), Cipher)>,
}

impl<'a> Opener<'a> {
    pub(crate) fn new(keys: &'a dyn Keys) -> Opener<'a> {
        Opener { keys, last: None }
    }

    /// Decrypts a payload whose checksum has been verified, so a failure means a wrong or missing key.
    pub(crate) fn open(&mut self, context: Context, payload: &[u8]) -> Result<Bytes, KeyError> {
        let wrong = || {
            let Context { shard, index, .. } = context;
            KeyError::Wrong(format!("entry {index} of {shard} was encrypted with another key, or was tampered with"))
        };
        let (key, rest) = payload.split_first_chunk().ok_or_else(wrong)?;
        let (salt, rest) = rest.split_first_chunk().ok_or_else(wrong)?;
        let (counter, sealed) = rest.split_first_chunk().ok_or_else(wrong)?;
        let (key, salt) = (KeyId(u32::from_le_bytes(*key)), Salt(*salt));
        let cipher = match &mut self.last {
            Some((known, cipher)) if *known == (key, salt) => cipher,
            last => &mut last.insert(((key, salt), self.keys.get(key)?.cipher(PURPOSE, &salt))).1,
        };
        let mut data = sealed.to_vec();
        cipher.open(u64::from_le_bytes(*counter), &context.encode(key), &mut data).map_err(|_| wrong())?;
        data.truncate(sealed.len() - TAG_BYTES);
        Ok(data.into())
    }
}
