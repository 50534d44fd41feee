//! A parcel: consecutive changes of one subject, sealed with its key, in the form of one put.
//!
//! ```text
//!   key    ff
//!   value  subject u64 │ generation │ salt, 16 bytes │ counter │ contents │ ciphertext │ authentication tag
//! ```
//! From cluster version 25 on, a parcel is sealed with two keys together: the subject's, and the subject's in its namespace. An erasure
//! destroys one of them. The value then begins with eight bytes `ff`, and has both IDs with their generations.
//!
//! Numbers without a type are LEB128. All that precedes the ciphertext is authenticated. The plaintext is `00` and a batch, or `01`, a
//! length and the batch as an LZ4 block.

use crate::key_store::SubjectKeys;
use crate::names::{COLLECTION_BYTES, Collection};
use crate::tree::SubjectId;
use backup::Error;
use bytes::Bytes;
use encryption::{Cipher, DataKey, KeyId, Salt};
use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, BTreeSet};
use stdx::codec::{DecodeError, Put, Reader};
use storage::{Batch, Op};

/// No record has this key.
pub const KEY: &[u8] = &[0xff];
/// Stands in place of the subject in a parcel with two keys.
const TWO_KEYS: u64 = u64::MAX;
const PURPOSE: &str = "subject";
/// Shorter batches are not worth compressing.
const COMPRESS_BYTES_MIN: usize = 256;
/// LZ4 expands no input further.
const EXPANSION_MAX: u64 = 255;
/// Derived keys that are kept. When there are more, all are dropped.
const CACHED_MAX: usize = 16_384;

/// What a parcel changes, without names. A restore that cannot open the parcel learns from it what is incomplete or outdated.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Contents {
    /// The collections whose Sub records it changes.
    pub collections: BTreeSet<Collection>,
    /// The keys of the Tag records that it writes.
    pub tags: BTreeSet<Bytes>,
    /// The tagged keys that it changes, by the keys of their Tag records.
    pub tagged_keys: BTreeSet<Bytes>,
}

impl Contents {
    fn write(&self, out: &mut Vec<u8>) {
        out.put_varint(self.collections.len() as u64);
        out.extend(self.collections.iter().flatten());
        for keys in [&self.tags, &self.tagged_keys] {
            out.put_varint(keys.len() as u64);
            keys.iter().for_each(|key| out.put_bytes(key));
        }
    }

    fn read(r: &mut Reader) -> Result<Contents, DecodeError> {
        let mut contents = Contents::default();
        for _ in 0..r.varint()? {
            let collection = r.take(COLLECTION_BYTES)?[..].try_into().expect("as many bytes as a collection has");
            contents.collections.insert(collection);
        }
        for keys in [&mut contents.tags, &mut contents.tagged_keys] {
            for _ in 0..r.varint()? {
                // Copied, because a slice would keep the whole object of the backup in memory.
                keys.insert(Bytes::copy_from_slice(&r.bytes()?));
            }
        }
        Ok(contents)
    }
}

/// The keys that a parcel is sealed with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seal {
    /// Destroyed by an erasure in all namespaces.
    pub everywhere: SubjectId,
    /// Destroyed by an erasure in the parcel's namespace.
    pub in_namespace: Option<SubjectId>,
}

impl Seal {
    fn ids(self) -> impl Iterator<Item = SubjectId> {
        std::iter::once(self.everywhere).chain(self.in_namespace)
    }
}

/// Derives subjects' keys, and caches them because each takes 59 hashes.
struct Derived {
    keys: SubjectKeys,
    cache: BTreeMap<SubjectId, DataKey>,
}

impl Derived {
    fn key(&mut self, id: SubjectId) -> &DataKey {
        if self.cache.len() >= CACHED_MAX {
            self.cache.clear();
        }
        self.cache.entry(id).or_insert_with(|| self.keys.key(id))
    }

    fn generation(&mut self, id: SubjectId) -> u64 {
        self.key(id).id.0.into()
    }

    fn cipher(&mut self, seal: Seal, salt: &Salt) -> Cipher {
        let Some(second) = seal.in_namespace else { return self.key(seal.everywhere).cipher(PURPOSE, salt) };
        let secrets = [seal.everywhere, second].map(|id| *self.key(id).secret()).concat();
        let secret = digest(&SHA256, &secrets).as_ref().try_into().expect("a secret is as long as a digest");
        DataKey::new(KeyId(0), secret).cipher(PURPOSE, salt)
    }
}

/// Makes parcels.
pub struct Packer {
    derived: Derived,
    salt: Salt,
    counter: u64,
    compress: bool,
}

impl Packer {
    /// `salt` must be random.
    pub fn new(keys: SubjectKeys, salt: Salt, compress: bool) -> Packer {
        Packer { derived: Derived { keys, cache: BTreeMap::new() }, salt, counter: 0, compress }
    }

    pub fn keys(&self) -> &SubjectKeys {
        &self.derived.keys
    }

    pub fn pack(&mut self, seal: Seal, contents: &Contents, batch: &Batch) -> Op {
        let mut out = Vec::new();
        self.counter += 1;
        if seal.in_namespace.is_some() {
            out.put_u64(TWO_KEYS);
        }
        for id in seal.ids() {
            out.put_u64(id.0);
            out.put_varint(self.derived.generation(id));
        }
        out.extend(self.salt.0);
        out.put_varint(self.counter);
        contents.write(&mut out);
        let header = out.len();
        out.put_u8(0);
        batch.encode(&mut out);
        if self.compress && out.len() - header > COMPRESS_BYTES_MIN {
            let raw = out.split_off(header + 1);
            out[header] = 1;
            out.put_varint(raw.len() as u64);
            out.extend(lz4_flex::block::compress(&raw));
        }
        let (context, data) = out.split_at_mut(header);
        let tag = self.derived.cipher(seal, &self.salt).seal(self.counter, context, data);
        out.extend(tag);
        Op::Put(Bytes::from_static(KEY), out.into())
    }
}

/// What a parcel turns out to be.
pub enum Opened {
    Changes(Batch),
    /// Its key is destroyed.
    Shredded(Contents),
}

/// Opens parcels.
pub struct Opener(Derived);

struct Header {
    seal: Seal,
    /// One for each ID of the seal.
    generations: [u64; 2],
    salt: Salt,
    counter: u64,
    contents: Contents,
}

impl Header {
    fn read(r: &mut Reader) -> Result<Header, DecodeError> {
        let (seal, generations) = match r.u64()? {
            TWO_KEYS => {
                let (everywhere, first) = (SubjectId(r.u64()?), r.varint()?);
                (Seal { everywhere, in_namespace: Some(SubjectId(r.u64()?)) }, [first, r.varint()?])
            }
            id => (Seal { everywhere: SubjectId(id), in_namespace: None }, [r.varint()?, 0]),
        };
        let salt = Salt(r.take(size_of::<Salt>())?[..].try_into().expect("as many bytes as a salt has"));
        Ok(Header { seal, generations, salt, counter: r.varint()?, contents: Contents::read(r)? })
    }
}

impl Opener {
    pub fn new(keys: SubjectKeys) -> Opener {
        Opener(Derived { keys, cache: BTreeMap::new() })
    }

    pub fn open(&mut self, parcel: Bytes) -> Result<Opened, Error> {
        let damaged = |why: DecodeError| Error::damaged("with a subject's records", why);
        let mut r = Reader::new(parcel.clone());
        let header = Header::read(&mut r).map_err(damaged)?;
        if header.seal.ids().zip(header.generations).any(|(id, generation)| generation < self.0.generation(id)) {
            return Ok(Opened::Shredded(header.contents));
        }
        let (context, sealed) = parcel.split_at(parcel.len() - r.remaining());
        let plain =
            decrypt(&self.0.cipher(header.seal, &header.salt), header.counter, context, sealed).ok_or_else(|| {
                Error::SubjectKeys(
                    "these subject keys do not open the backup: they are others, or an outdated copy".into(),
                )
            })?;
        decompress(plain).map(Opened::Changes).map_err(damaged)
    }
}

fn decrypt(cipher: &Cipher, counter: u64, context: &[u8], sealed: &[u8]) -> Option<Bytes> {
    let mut data = sealed.to_vec();
    let length = cipher.open(counter, context, &mut data).ok()?.len();
    data.truncate(length);
    Some(data.into())
}

fn decompress(plain: Bytes) -> Result<Batch, DecodeError> {
    let mut r = Reader::new(plain);
    if r.u8()? != 0 {
        let (length, block) = (r.varint()?, r.take(r.remaining())?);
        let is_possible = length <= block.len() as u64 * EXPANSION_MAX;
        let raw = is_possible.then(|| lz4_flex::block::decompress(&block, length as usize).ok()).flatten();
        r = Reader::new(raw.ok_or(DecodeError::Malformed("an LZ4 block"))?.into());
    }
    Batch::decode(&mut r)
}
