//! The KV store. Its entries are read from the namespace, not from the view, so they need not fit into memory.
//!
//! An entry's indexes are the revisions of its key. A value without flags or a lock is stored as it is, so etcd clients can read it:
//!
//! ```text
//!   VALUE                       it does not begin with a byte from 0xf8 on
//!   0xf8 protobuf(Record)       not locked
//!   0xf9 protobuf(Record)       locked
//! ```

mod import;
mod txn;

pub use import::{Import, Omissions};
pub use txn::{OPERATIONS_MAX, Operation, Outcome, Verb};

use crate::query::Indexed;
use crate::view::Topic;
use crate::{Error, Registry, keys};
use bytes::Bytes;
use etcd::etcdserverpb::RangeRequest;
use layer::{Consistency, KeyValue, Page, Permissions, Span, Txn};
use prost::Message;

/// The longest key.
pub const KEY_BYTES_MAX: usize = 4096;
/// The most that one listing holds, unless its caller sets another limit.
pub const LIST_BYTES_MAX: usize = 64 << 20;
/// The largest value that is set in one request, which holds it twice.
const DIRECT_BYTES_MAX: usize = 512 << 10;
const UNLOCKED: u8 = 0xf8;
const LOCKED: u8 = 0xf9;

/// What is stored under a key.
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    /// The value.
    #[prost(bytes = "bytes", tag = "1")]
    pub value: Bytes,
    /// A number for the client.
    #[prost(uint64, tag = "2")]
    pub flags: u64,
    /// The acquisitions since the last plain write.
    #[prost(uint64, tag = "3")]
    pub lock_index: u64,
    /// The session that holds the lock, or empty.
    #[prost(string, tag = "4")]
    pub session: String,
}

impl Record {
    pub(crate) fn to_stored(&self) -> Bytes {
        let is_plain = self.flags == 0 && self.lock_index == 0 && self.session.is_empty();
        if is_plain && self.value.first().is_none_or(|first| *first < UNLOCKED) {
            return self.value.clone();
        }
        [&[if self.session.is_empty() { UNLOCKED } else { LOCKED }][..], &self.encode_to_vec()].concat().into()
    }

    pub(crate) fn from_stored(value: Bytes) -> Record {
        let has_header = matches!(value.first(), Some(&(UNLOCKED | LOCKED)));
        let decoded = has_header.then(|| Record::decode(value.slice(1..)).ok()).flatten();
        decoded.unwrap_or(Record { value, ..Record::default() })
    }
}

/// A key with its record.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// What it holds.
    pub record: Record,
    /// The revision that created it.
    pub create_index: i64,
    /// The revision that last wrote it.
    pub modify_index: i64,
}

impl Entry {
    /// `None` for a key that is no text, which only an etcd client can write.
    fn of(stored: KeyValue) -> Option<Entry> {
        let key = str::from_utf8(&stored.key).ok()?.strip_prefix(keys::KV)?.to_owned();
        let record = Record::from_stored(stored.value);
        Some(Entry { key, record, create_index: stored.create_revision, modify_index: stored.mod_revision })
    }
}

impl Registry {
    /// Reads keys at a revision that is at least the view's, so that a read after a wake-up sees its cause.
    async fn read_keys(
        &self,
        request: RangeRequest,
        bytes_max: usize,
        consistency: Consistency,
    ) -> Result<Page, Error> {
        let known = self.view().revision();
        let mut page = self.keyspace.scan(request.clone(), bytes_max, consistency).await?;
        if page.revision < known {
            self.confirm(known).await?;
            page = self.keyspace.scan(request, bytes_max, Consistency::Linearizable).await?;
        }
        if page.rest.is_some() {
            return Err(Error::TooLarge(format!(
                "The listing is too large: it exceeds {} MiB. Ask for a longer prefix, or raise registry.kv.max_list_size",
                bytes_max >> 20
            )));
        }
        Ok(page)
    }

    /// The last deletion in a topic, as of a revision.
    async fn deletion_index(&self, topic: &Topic, revision: i64) -> Result<i64, Error> {
        self.reach(revision).await?;
        Ok(self.view().index(topic).min(revision))
    }

    /// Reads one key. Its topic is [`Topic::Key`], and while it exists its index is its `modify_index`.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn kv_get(
        &self,
        permissions: &Permissions,
        key: &str,
        consistency: Consistency,
    ) -> Result<Indexed<Option<Entry>>, Error> {
        if !permissions.may_read(&keys::kv(key)) {
            return Err(Error::Denied(keys::kv(key)));
        }
        let Page { mut entries, revision, .. } =
            self.read_keys(Span::key(keys::kv(key)).request(), LIST_BYTES_MAX, consistency).await?;
        let value = entries.pop().and_then(Entry::of);
        let index = match &value {
            Some(entry) => entry.modify_index,
            None => self.deletion_index(&Topic::Key(key.to_owned()), revision).await?,
        };
        Ok(Indexed { value, index, revision })
    }

    /// Reads the keys with a prefix that the caller may read, in key order. Its topic is [`Topic::Prefix`].
    ///
    /// # Errors
    /// They are too many, or the namespace fails.
    pub async fn kv_list(
        &self,
        permissions: &Permissions,
        prefix: &str,
        keys_only: bool,
        consistency: Consistency,
    ) -> Result<Indexed<Vec<Entry>>, Error> {
        self.kv_list_within(LIST_BYTES_MAX, permissions, prefix, keys_only, consistency).await
    }

    /// The same with another limit.
    ///
    /// # Errors
    /// The keys and values exceed `bytes_max`, or the namespace fails.
    pub async fn kv_list_within(
        &self,
        bytes_max: usize,
        permissions: &Permissions,
        prefix: &str,
        keys_only: bool,
        consistency: Consistency,
    ) -> Result<Indexed<Vec<Entry>>, Error> {
        let request = RangeRequest { keys_only, ..Span::prefix(&keys::kv(prefix)).request() };
        let Page { entries, revision, .. } = self.read_keys(request, bytes_max, consistency).await?;
        let deleted = self.deletion_index(&Topic::Prefix(prefix.to_owned()), revision).await?;
        let mut value: Vec<_> = entries.into_iter().filter_map(Entry::of).collect();
        if !permissions.may_read_all(&keys::kv(prefix)) {
            value.retain(|entry| permissions.may_read(&keys::kv(&entry.key)));
        }
        let index = value.iter().fold(deleted, |index, entry| index.max(entry.modify_index));
        Ok(Indexed { value, index, revision })
    }

    /// Runs one operation that writes. Returns whether its condition held.
    ///
    /// # Errors
    /// Those of [`Registry::kv_txn`], and [`Error::Refused`] for an invalid session.
    pub async fn kv_write(&self, permissions: &Permissions, operation: Operation) -> Result<bool, Error> {
        operation.check(permissions)?;
        let is_direct = matches!(operation.verb, Verb::Set | Verb::Delete) && operation.value.len() <= DIRECT_BYTES_MAX;
        if is_direct && self.write_unlocked(&operation).await? {
            return Ok(true);
        }
        match self.kv_txn(permissions, &[operation]).await? {
            Outcome::Done(_) => Ok(true),
            Outcome::Failed(errors) => {
                match errors.into_iter().find(|(_, what)| what.starts_with(txn::INVALID_SESSION)) {
                    Some((_, what)) => Err(Error::Refused(what)),
                    None => Ok(false),
                }
            }
        }
    }

    /// Sets or deletes a key in one request, unless it is locked.
    async fn write_unlocked(&self, operation: &Operation) -> Result<bool, Error> {
        let (key, mut write) = (Bytes::from(keys::kv(&operation.key)), Txn::default());
        if operation.verb == Verb::Delete {
            write.delete(Span::key(key.clone()));
        } else {
            let value =
                Record { value: operation.value.clone(), flags: operation.flags, ..Record::default() }.to_stored();
            let mut put = Txn::default();
            put.put(key.clone(), value.clone());
            write.if_value(key.clone(), value).or_else(put);
        }
        let mut txn = Txn::default();
        txn.if_value_above(key, Bytes::from_static(&[LOCKED])).or_else(write);
        Ok(!self.keyspace.commit(txn).await?.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locked_records_sort_above_the_marker() {
        let plain = |value: &'static [u8]| Record { value: Bytes::from_static(value), ..Record::default() };
        for (record, stored) in [
            (plain(b""), &b""[..]),
            (plain(b"text"), b"text"),
            (plain(b"\xff"), b"\xf8\x0a\x01\xff"),
            (Record { flags: 7, ..plain(b"") }, b"\xf8\x10\x07"),
            (Record { lock_index: 1, session: "s".into(), ..plain(b"") }, b"\xf9\x18\x01\x22\x01s"),
        ] {
            assert_eq!(record.to_stored(), stored);
            assert_eq!(stored > &[LOCKED][..], !record.session.is_empty());
            assert_eq!(Record::from_stored(record.to_stored()), record);
        }
    }
}
