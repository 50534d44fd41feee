//! What etcd puts into its buckets.
//!
//! ```text
//! key        revision i64 | '_' | place in the revision i64 | 't' if the key was deleted     ─▶ KeyValue, of which a deletion has the key alone
//! lease      number i64                                                                      ─▶ Lease
//! meta       "finishedCompactRev", "scheduledCompactRev"                                     ─▶ revision i64 | '_' | 0 i64
//! auth       "authEnabled"                                                                   ─▶ 1 if only users may do anything, else 0
//!            "authRevision"                                                                  ─▶ how often users and roles have changed u64
//! authRoles  name                                                                            ─▶ authpb.Role
//! authUsers  name                                                                            ─▶ authpb.User, whose password is a bcrypt hash
//! ```
//!
//! All numbers are big-endian, so that they are in order.

use bytes::Bytes;
use etcd::mvccpb::KeyValue;
use prost::Message;

/// The bucket of keys, by revision.
pub const KEY: &str = "key";
/// The bucket of leases.
pub const LEASE: &str = "lease";
/// The bucket of what concerns everything.
pub const META: &str = "meta";
/// The bucket of what concerns all users.
pub const AUTH: &str = "auth";
/// The bucket of roles.
pub const ROLES: &str = "authRoles";
/// The bucket of users.
pub const USERS: &str = "authUsers";
/// Buckets that a database has, too. Its members are replaced when it is restored.
pub const OTHERS: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];
/// What in [`META`] says up to which revision the history is compacted, in their order.
pub const COMPACTED: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];
/// What in [`AUTH`] says whether only users may do anything.
pub const AUTH_ENABLED: &str = "authEnabled";
/// What in [`AUTH`] says how often users and roles have changed.
pub const AUTH_REVISION: &str = "authRevision";

/// Bytes of a place in the history.
const PLACE_BYTES: usize = 17;
const DELETED: u8 = b't';

/// When something was written: the order of the history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Place {
    /// The revision.
    pub revision: i64,
    /// Which change of that revision it was, from 0.
    pub part: i64,
}

impl Place {
    /// The revision in the key of a version, or of a deletion.
    #[must_use]
    pub fn revision_of(encoded: &[u8]) -> Option<i64> {
        encoded.first_chunk().copied().map(i64::from_be_bytes)
    }

    /// The key of a version, or of a deletion.
    #[must_use]
    pub fn encode(self, deleted: bool) -> Vec<u8> {
        let mut out = Vec::with_capacity(PLACE_BYTES + 1);
        out.extend(self.revision.to_be_bytes());
        out.push(b'_');
        out.extend(self.part.to_be_bytes());
        out.extend(deleted.then_some(DELETED));
        out
    }
}

/// One change of a key.
#[derive(Clone, PartialEq, Debug)]
pub enum Version {
    /// What was written.
    Put(KeyValue),
    /// The key was deleted.
    Deleted(Bytes),
}

impl Version {
    /// Reads a pair of [`KEY`]; `None` when it is none.
    #[must_use]
    pub fn decode(place: &[u8], record: &[u8]) -> Option<Version> {
        let kv = KeyValue::decode(Bytes::copy_from_slice(record)).ok()?;
        match place.get(PLACE_BYTES..)? {
            [] => Some(Version::Put(kv)),
            [DELETED] => Some(Version::Deleted(kv.key)),
            _ => None,
        }
    }

    /// The record of a deletion.
    #[must_use]
    pub fn deleted(key: Bytes) -> Vec<u8> {
        KeyValue { key, ..KeyValue::default() }.encode_to_vec()
    }
}

/// A record of [`LEASE`]; its key is its number.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Its number.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// How long it lives without being renewed, in seconds.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// What was left of that at the last checkpoint; 0 for all.
    #[prost(int64, tag = "3")]
    pub remaining: i64,
}
