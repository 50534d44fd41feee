//! The records that assign keys to data subjects.
//!
//! ```text
//!   0d                                                  the shard's rules, and how far they are applied
//!   0e | keyspace u32 | slot u16 | hash of key u128     a tag: length varint | subject | key
//!   31 | hash of subject u64 | Meta key without kind    empty: a key that a rule gives to the subject
//!   32 | hash of subject u64 | Tag key without kind     empty: a tag of the subject
//! ```
//!
//! Hashes are XXH3. Readers compare the names, so a collision mixes up no subjects.

use super::{KeyBuf, Kind, damaged};
use bytes::Bytes;
use command::slot_of;
use stdx::codec::{DecodeError, Put, Reader};
use storage::EngineError;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// The key of the shard's rules.
pub const POLICY_KEY: [u8; 1] = [Kind::Privacy as u8];
/// The kind and the subject's hash, which begin the key of a Subject or Tagged record.
pub const INDEX_HEADER: usize = 1 + 8;

/// Assigns the name of a key to a subject.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tag {
    /// The subject.
    pub subject: Bytes,
    /// The key, as clients name it.
    pub key: Bytes,
}

impl Tag {
    /// The value of its record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut value = Vec::new();
        value.put_varint(self.subject.len() as u64);
        [&value[..], &self.subject, &self.key].concat().into()
    }

    /// Reads the value of a record.
    ///
    /// # Errors
    /// It is damaged.
    pub fn decode(value: &Bytes) -> Result<Tag, EngineError> {
        let read = |r: &mut Reader| -> Result<Tag, DecodeError> {
            let length = r.varint()? as usize;
            Ok(Tag { subject: r.take(length)?, key: r.take(r.remaining())? })
        };
        read(&mut Reader::new(value.clone())).map_err(|_| damaged("a tag does not decode"))
    }
}

/// The key prefix of a subject's Subject or Tagged records.
#[must_use]
pub fn index_prefix(kind: Kind, subject: &[u8]) -> [u8; INDEX_HEADER] {
    let mut prefix = [kind as u8; INDEX_HEADER];
    prefix[1..].copy_from_slice(&xxh3_64(subject).to_be_bytes());
    prefix
}

/// The Subject record of the key with this Meta record.
#[must_use]
pub fn subject_key(subject: &[u8], meta_key: &[u8]) -> Bytes {
    [&index_prefix(Kind::Subject, subject), &meta_key[1..]].concat().into()
}

/// The Tag record of a key. It holds no name, so neither does its deletion in a log or a backup.
#[must_use]
pub fn tag_key(keyspace: u32, key: &[u8]) -> Bytes {
    let (slot, hash) = (slot_of(key).0.to_be_bytes(), xxh3_128(key).to_be_bytes());
    [&[Kind::Tag as u8][..], &keyspace.to_be_bytes(), &slot, &hash].concat().into()
}

/// The Tagged record of a Tag record.
#[must_use]
pub fn tagged_key(subject: &[u8], tag_key: &[u8]) -> Bytes {
    [&index_prefix(Kind::Tagged, subject), &tag_key[1..]].concat().into()
}

/// The key of the record of this kind that a Subject or Tagged record points to.
#[must_use]
pub fn indexed_key(kind: Kind, index_key: &[u8]) -> KeyBuf {
    let mut key = KeyBuf::from_slice(&[kind as u8]);
    key.extend_from_slice(index_key.get(INDEX_HEADER..).unwrap_or_default());
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{Name, keyspace_of_record, slot_of_record};

    #[test]
    fn golden_bytes() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        // XXH3 specifies its hashes of the empty input.
        let indexed = subject_key(b"", Name::new(0, 1024, b"foo").record());
        assert_eq!(hex(&indexed), "312d06800538d394c2000004002f9653fc2b4c666f6f");
        let tag = tag_key(1024, b"");
        assert_eq!(hex(&tag), "0e00000400000099aa06d3014798d86001c324468d497f");
        assert_eq!(hex(&tagged_key(b"", &tag)), format!("322d06800538d394c2{}", hex(&tag[1..])));
        let value = Tag { subject: "ada".into(), key: "k".into() };
        assert_eq!(value.encode(), b"\x03adak"[..]);
        assert_eq!(Tag::decode(&value.encode()).unwrap(), value);
        for key in [indexed, tag_key(1024, b"foo"), tagged_key(b"ada", &tag_key(1024, b"foo"))] {
            assert_eq!((keyspace_of_record(&key), slot_of_record(&key)), (Some(1024), Some(slot_of(b"foo"))));
        }
    }
}
