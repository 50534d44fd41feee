//! HashKV: a checksum of the readable keys. Members with equal checksums hold the same keys.

use super::keyspace::Keyspace;
use super::range::revision_at;
use super::span::Span;
use super::{header, key_value, refuse};
use crate::reply::Outcome;
use bytes::Bytes;
use etcd::etcdserverpb::{HashKvRequest, HashKvResponse};
use etcd::mvccpb::KeyValue;
use std::ops::ControlFlow;
use xxhash_rust::xxh3::Xxh3;

/// A running checksum of keys, which are added in key order.
#[derive(Default)]
pub struct KeyHash(Xxh3);

impl KeyHash {
    /// Adds a key with its value and metadata.
    pub fn add(&mut self, kv: &KeyValue) {
        for number in [kv.key.len() as i64, kv.mod_revision, kv.create_revision, kv.version, kv.lease] {
            self.0.update(&number.to_le_bytes());
        }
        self.0.update(&kv.key);
        self.0.update(&kv.value);
    }

    /// The checksum of the keys added so far.
    #[must_use]
    pub fn sum(&self) -> u32 {
        self.0.digest() as u32
    }
}

/// Hashes every key as of a revision, so that neither later writes nor the progress of compaction affect the result.
pub(crate) fn hash_kv(space: &Keyspace<'_>, request: &HashKvRequest) -> Outcome<HashKvResponse> {
    let revision = revision_at(space, request.revision).or_else(refuse)?;
    let mut hash = KeyHash::default();
    space.walk(&Span::Range { start: Bytes::new(), end: None }, revision, &mut |key, stored| {
        hash.add(&key_value(Bytes::copy_from_slice(key), stored));
        ControlFlow::Continue(())
    })?;
    Ok(HashKvResponse {
        header: header(space.head.revision),
        hash: hash.sum(),
        compact_revision: space.head.compacted,
        hash_revision: revision,
    })
}
