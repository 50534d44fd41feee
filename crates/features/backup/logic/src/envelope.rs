//! The frame of every object: compression, encryption and the checksum.
//!
//! ```text
//!   "POLDRBAK" │ format u32 │ length u32 │ header, JSON │ body │ XXH3-128 of all before
//! ```
//! Integers are little-endian. The body is compressed, then sealed with everything before it as its context. The checksum covers the
//! ciphertext, so damage is never taken for a wrong key.

use crate::catalog::Summary;
use crate::{Error, Rewraps, Store, StoreError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use encryption::{DataKey, KeyError, KeyId, MasterKey, SECRET_BYTES, Salt, TAG_BYTES, key_label};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::escape;
use xxhash_rust::xxh3::xxh3_128;

/// The highest version of the format that this release reads. The rounds of cluster version 26 have it, because earlier
/// releases would misread the records that they list.
pub const FORMAT: u32 = 3;
/// The version of the other objects of a job with subject keys.
pub const SEALED_FORMAT: u32 = 2;
/// The version of all others.
pub const UNSEALED_FORMAT: u32 = 1;

const MAGIC: &[u8; 8] = b"POLDRBAK";
const FIXED_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 16;
const PURPOSE: &str = "backup";
/// LZ4 expands no input further.
const EXPANSION_MAX: u64 = 255;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Header {
    /// An object is valid only under the name that it was written with.
    name: String,
    raw_bytes: u64,
    lz4: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encryption: Option<Encryption>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    summary: Option<Summary>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Encryption {
    #[serde(flatten)]
    key: WrappedKey,
    /// In Base64.
    salt: String,
}

/// A data key as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The name of the master key.
    master_key: String,
    /// In Base64.
    pub wrapped_key: String,
}

impl WrappedKey {
    pub fn new(master: &dyn MasterKey, secret: &[u8; SECRET_BYTES]) -> Result<WrappedKey, KeyError> {
        Ok(WrappedKey { master_key: master.name(), wrapped_key: STANDARD.encode(master.wrap(secret)?) })
    }

    /// Empty if the key does not decode.
    pub fn bytes(&self) -> Vec<u8> {
        STANDARD.decode(&self.wrapped_key).unwrap_or_default()
    }

    pub fn label(&self) -> String {
        key_label(&self.master_key, &self.bytes())
    }
}

/// A data key, and its wrapped form that goes into every object.
#[derive(Debug)]
pub struct SealingKey {
    /// The label of the master key.
    pub master_key: String,
    wrapped: WrappedKey,
    key: DataKey,
}

impl SealingKey {
    pub fn new(master: &dyn MasterKey, secret: [u8; SECRET_BYTES]) -> Result<SealingKey, KeyError> {
        let wrapped = WrappedKey::new(master, &secret)?;
        Ok(SealingKey { master_key: wrapped.label(), wrapped, key: data_key(secret) })
    }
}

fn data_key(secret: [u8; SECRET_BYTES]) -> DataKey {
    DataKey::new(KeyId(1), secret)
}

/// Frames a body. The salt must be fresh.
pub fn seal(
    format: u32,
    name: &str,
    body: &[u8],
    summary: Option<Summary>,
    lz4: bool,
    key: Option<(&SealingKey, Salt)>,
) -> Bytes {
    let encryption = key.map(|(key, salt)| Encryption { key: key.wrapped.clone(), salt: STANDARD.encode(salt.0) });
    let header = Header { name: name.to_owned(), raw_bytes: body.len() as u64, lz4, encryption, summary };
    let header = serde_json::to_vec(&header).expect("numbers and strings always have a JSON form");
    let start = FIXED_BYTES + header.len();
    let room = if lz4 { lz4_flex::block::get_maximum_output_size(body.len()) } else { body.len() };
    let mut out = vec![0; start + room + TAG_BYTES + CHECKSUM_BYTES];
    let length = u32::try_from(header.len()).expect("a header is small");
    out[..start].copy_from_slice(&[MAGIC, &format.to_le_bytes()[..], &length.to_le_bytes(), &header].concat());
    let stored = if lz4 {
        lz4_flex::block::compress_into(body, &mut out[start..]).expect("the buffer has the maximum size")
    } else {
        out[start..start + room].copy_from_slice(body);
        room
    };
    out.truncate(start + stored);
    if let Some((key, salt)) = key {
        let (context, data) = out.split_at_mut(start);
        let tag = key.key.cipher(PURPOSE, &salt).seal(0, context, data);
        out.extend(tag);
    }
    out.extend(xxh3_128(&out).to_le_bytes());
    out.into()
}

/// An object whose checksum and name are verified.
pub struct Framed {
    header: Header,
    /// Without the checksum.
    bytes: Bytes,
    body_at: usize,
}

impl Framed {
    pub fn check(name: &str, mut bytes: Bytes) -> Result<Framed, Error> {
        let damaged = |why: &str| Error::damaged(name, why);
        if bytes.len() < FIXED_BYTES + CHECKSUM_BYTES {
            return Err(damaged("it is cut short"));
        }
        let checksum = bytes.split_off(bytes.len() - CHECKSUM_BYTES);
        if !bytes.starts_with(MAGIC) || checksum[..] != xxh3_128(&bytes).to_le_bytes() {
            return Err(damaged("its checksum does not match, so it was cut or altered"));
        }
        let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        if word(8) > FORMAT {
            return Err(Error::NewerFormat(word(8)));
        }
        let body_at = FIXED_BYTES + word(12) as usize;
        let header = bytes.get(FIXED_BYTES..body_at).and_then(|json| serde_json::from_slice::<Header>(json).ok());
        let header = header.ok_or_else(|| damaged("its header does not decode"))?;
        if header.name != name {
            return Err(damaged(&format!("it was written as {}", escape(&header.name))));
        }
        Ok(Framed { header, bytes, body_at })
    }

    pub fn summary(&self) -> Result<Summary, Error> {
        self.header.summary.clone().ok_or_else(|| Error::damaged(&self.header.name, "it has no summary"))
    }

    pub fn is_encrypted(&self) -> bool {
        self.header.encryption.is_some()
    }

    pub fn key(self) -> Option<WrappedKey> {
        self.header.encryption.map(|encryption| encryption.key)
    }

    /// Decrypts and decompresses the body.
    pub fn open(self, keys: &KeyRing) -> Result<Bytes, Error> {
        let Framed { header, mut bytes, body_at } = self;
        let damaged = |why: &str| Error::damaged(&header.name, why);
        if let Some(encryption) = &header.encryption {
            let salt = STANDARD.decode(&encryption.salt).ok().and_then(|salt| salt.try_into().ok());
            let salt = salt
                .filter(|_| !encryption.key.bytes().is_empty())
                .ok_or_else(|| damaged("its key does not decode"))?;
            let cipher = keys.unwrap(&encryption.key)?.cipher(PURPOSE, &Salt(salt));
            let mut owned = Vec::from(bytes);
            let (context, sealed) = owned.split_at_mut(body_at);
            let length = cipher.open(0, context, sealed).map_err(|_| damaged("it fails authentication"))?.len();
            owned.truncate(body_at + length);
            bytes = owned.into();
        }
        let mut body = bytes.slice(body_at..);
        if header.lz4 && header.raw_bytes <= body.len() as u64 * EXPANSION_MAX {
            let raw = lz4_flex::block::decompress(&body, header.raw_bytes as usize);
            body = raw.map_err(|_| damaged("it does not decompress"))?.into();
        }
        if body.len() as u64 == header.raw_bytes { Ok(body) } else { Err(damaged("its length is wrong")) }
    }
}

/// The master keys of a reader, and the data keys that they have unwrapped.
#[derive(Debug, Default)]
pub struct KeyRing {
    masters: Vec<Arc<dyn MasterKey>>,
    unwrapped: Mutex<BTreeMap<String, DataKey>>,
    /// Where the records of rewraps are.
    store: Option<Arc<dyn Store>>,
}

impl KeyRing {
    pub fn new(masters: Vec<Arc<dyn MasterKey>>) -> KeyRing {
        KeyRing { masters, unwrapped: Mutex::default(), store: None }
    }

    /// Also tries the copies of data keys that rewraps have left in `store`.
    pub fn with_rewraps(self, store: Arc<dyn Store>) -> KeyRing {
        KeyRing { store: Some(store), ..self }
    }

    pub fn is_empty(&self) -> bool {
        self.masters.is_empty()
    }

    pub fn unwrap(&self, key: &WrappedKey) -> Result<DataKey, Error> {
        if let Some(known) = self.unwrapped.lock().get(&key.wrapped_key) {
            return Ok(known.clone());
        }
        let secret = self.try_masters(key).or_else(|error| self.try_rewraps(key, error))?;
        Ok(self.unwrapped.lock().entry(key.wrapped_key.clone()).or_insert(data_key(secret)).clone())
    }

    /// The records are read anew, because a rewrap may have run since this reader began.
    fn try_rewraps(&self, key: &WrappedKey, original: KeyError) -> Result<[u8; SECRET_BYTES], Error> {
        let rewraps = self.store.as_ref().map(|store| Rewraps::read(&**store)).transpose()?.unwrap_or_default();
        let mut errors = Vec::new();
        for copy in rewraps.copies(key) {
            match self.try_masters(copy) {
                Ok(secret) => return Ok(secret),
                Err(error) => errors.push(error),
            }
        }
        if let Some(archived) = rewraps.damage.into_iter().find(Error::is_archived) {
            return Err(archived);
        }
        errors.push(original);
        let unavailable = errors.iter().position(|error| matches!(error, KeyError::Unavailable(_)));
        Err(errors.swap_remove(unavailable.unwrap_or(0)).into())
    }

    /// The stored name only orders the attempts. It is untrusted, so it is never opened as a URL.
    fn try_masters(&self, key: &WrappedKey) -> Result<[u8; SECRET_BYTES], KeyError> {
        let (named, others): (Vec<_>, Vec<_>) = self.masters.iter().partition(|master| master.name() == key.master_key);
        let (mut unavailable, mut refusal) = (None, None);
        for master in named.into_iter().chain(others) {
            match master.unwrap(&key.bytes()) {
                Ok(secret) => return Ok(secret),
                Err(error @ KeyError::Unavailable(_)) => unavailable = unavailable.or(Some(error)),
                Err(error) if master.name() == key.master_key => refusal = Some(error),
                Err(_) => {}
            }
        }
        let given: Vec<_> = self.masters.iter().map(|master| master.name()).collect();
        let remedy = match refusal {
            Some(why) => format!(", and {why}"),
            None if given.is_empty() => "; name it with --master-key".into(),
            None => format!(", not with {}", given.join(" or ")),
        };
        let wrong = format!("the backup is encrypted with the master key {}{remedy}", escape(&key.label()));
        Err(unavailable.unwrap_or(KeyError::Wrong(wrong)))
    }
}

/// The body of an object that needs no key, or why it is damaged or archived. The outer error is any other failure of the store.
pub fn read_unencrypted(store: &dyn Store, name: &str) -> Result<Result<Bytes, Error>, StoreError> {
    match store.get(name) {
        Err(archived @ StoreError::Archived(_)) => Ok(Err(archived.into())),
        read => Ok(Framed::check(name, read?).and_then(|framed| framed.open(&KeyRing::default()))),
    }
}
