//! Writing an etcd namespace: all changes of one request become one revision.

use super::keyspace::Keyspace;
use crate::records::coordination::{
    Change, Current, Former, HEAD_KEY, Head, INLINE_BYTES_MAX, Stored, attached_key, current_key, deleted_key,
    former_key, revision_key,
};
use crate::staging::Staging;
use bytes::Bytes;
use storage::EngineError;

/// The revision that a request is building. A revision without changes writes nothing.
pub(crate) struct Revision<'t, 'a> {
    staging: &'t mut Staging<'a>,
    /// The head before this revision, except for the byte count.
    head: Head,
    /// The value of the revision's record.
    changes: Vec<u8>,
}

/// A key's Current record.
pub(crate) struct Present {
    record: Bytes,
    /// The version, without its value if that is stored outside the record.
    head: Stored,
    outside: Option<u64>,
}

impl<'t, 'a> Revision<'t, 'a> {
    /// The revision after the last one proposed.
    pub(crate) fn begin(staging: &'t mut Staging<'a>) -> Result<Revision<'t, 'a>, EngineError> {
        let head = Keyspace::open(staging)?.head;
        Ok(Revision::after(staging, head))
    }

    /// Like `begin`, with a head that is already read.
    pub(crate) fn after(staging: &'t mut Staging<'a>, head: Head) -> Revision<'t, 'a> {
        Revision { staging, head, changes: Vec::new() }
    }

    /// This revision's number.
    fn number(&self) -> i64 {
        self.head.revision + 1
    }

    /// The revision for a response header: this one if it has changes, else the previous one.
    pub(crate) fn reached(&self) -> i64 {
        if self.changes.is_empty() { self.head.revision } else { self.number() }
    }

    /// The keyspace including the changes so far.
    pub(crate) fn keyspace(&self) -> Keyspace<'_> {
        let head = Head { revision: self.reached(), ..self.head };
        Keyspace::at(&*self.staging, head)
    }

    /// Bytes of effects of the entry under construction.
    pub(crate) fn effects_bytes(&self) -> usize {
        self.staging.draft.size() + self.changes.len()
    }

    /// A key's Current record, if it exists.
    pub(crate) fn present(&self, key: &[u8]) -> Result<Option<Present>, EngineError> {
        let Some(record) = self.staging.get(&current_key(key))? else { return Ok(None) };
        let (head, outside) = match Current::decode(&record)? {
            Current::Inline(stored) => (stored, None),
            Current::Outside(stored, bytes) => (stored, Some(bytes)),
        };
        Ok(Some(Present { record, head, outside }))
    }

    /// A key's version with its value, wherever that is stored.
    pub(crate) fn with_value(&self, key: &[u8], present: &Present) -> Result<Stored, EngineError> {
        self.keyspace().resolve(key, &present.record)
    }

    /// Sets a key that holds `before`.
    pub(crate) fn put(&mut self, key: &Bytes, value: Bytes, lease: i64, before: Option<&Present>) {
        let number = self.number();
        let old = before.map(|b| &b.head);
        let stored = Stored {
            modified: number,
            created: old.map_or(number, |old| old.created),
            version: old.map_or(1, |old| old.version + 1),
            lease,
            value,
        };
        self.put_version(key, stored, before);
    }

    /// Like `put`, for a version of this revision that another store has numbered.
    pub(crate) fn put_version(&mut self, key: &Bytes, stored: Stored, before: Option<&Present>) {
        debug_assert_eq!(stored.modified, self.number(), "a version belongs to the revision that writes it");
        let (replaced, freed) = before.map_or((0, 0), |before| self.retire(key, before));
        Change { key: key.clone(), deleted: false, replaced, freed }.encode(&mut self.changes);
        self.attach(key, before.map_or(0, |before| before.head.lease), stored.lease);
        self.store_version(key, &stored);
    }

    /// Replaces or deletes a key's version without any history. The keyspace must have none.
    pub(crate) fn overwrite(&mut self, key: &[u8], stored: Option<Stored>) -> Result<(), EngineError> {
        assert_eq!(self.head.collected, self.head.revision, "no history names a version that is overwritten");
        let before = self.present(key)?;
        if let Some(Present { record, head, outside }) = &before {
            let at = former_key(key, head.modified);
            let freed = size(&current_key(key), record) + outside.map_or(0, |bytes| size(&at, &head.encode()) + bytes);
            self.head.bytes = self.head.bytes.saturating_sub(freed);
            outside.iter().for_each(|_| self.staging.delete(at.clone()));
        }
        self.attach(key, before.map_or(0, |before| before.head.lease), stored.as_ref().map_or(0, |new| new.lease));
        match stored {
            Some(stored) => self.store_version(key, &stored),
            None => self.staging.delete(current_key(key)),
        }
        Ok(())
    }

    fn store_version(&mut self, key: &[u8], stored: &Stored) {
        if stored.value.len() > INLINE_BYTES_MAX {
            self.store(former_key(key, stored.modified), stored.encode());
            self.store(current_key(key), stored.encode_outside());
        } else {
            self.store(current_key(key), stored.encode());
        }
    }

    /// Deletes a key that holds `before`.
    pub(crate) fn delete(&mut self, key: &Bytes, before: &Present) -> Result<(), EngineError> {
        let number = self.number();
        let (replaced, mut freed) = self.retire(key, before);
        let at = former_key(key, number);
        if replaced == number {
            // A nested transaction wrote the key in this same revision, and watchers must see that put, too.
            let record = Former::encode_deleted(self.staging.get(&at)?.as_ref());
            self.staging.put(at, record);
        } else {
            let record = Former::encode_deleted(None);
            freed += size(&at, &record);
            self.store(at, record);
        }
        Change { key: key.clone(), deleted: true, replaced, freed }.encode(&mut self.changes);
        self.attach(key, before.head.lease, 0);
        self.staging.delete(current_key(key));
        self.staging.put(deleted_key(key), Bytes::copy_from_slice(&number.to_be_bytes()));
        Ok(())
    }

    /// Moves a key's version into history. Returns its revision, and the bytes that compacting it will free.
    fn retire(&mut self, key: &[u8], before: &Present) -> (i64, u64) {
        let at = former_key(key, before.head.modified);
        self.head.bytes = self.head.bytes.saturating_sub(size(&current_key(key), &before.record));
        let freed = match before.outside {
            // A large value already has its Former record.
            Some(bytes) => size(&at, &before.head.encode()) + bytes,
            None => {
                let freed = size(&at, &before.record);
                self.store(at, before.record.clone());
                freed
            }
        };
        (before.head.modified, freed)
    }

    fn store(&mut self, key: Bytes, record: Bytes) {
        self.head.bytes += size(&key, &record);
        self.staging.put(key, record);
    }

    fn attach(&mut self, key: &[u8], old: i64, new: i64) {
        if old == new {
            return;
        }
        if old != 0 {
            self.staging.delete(attached_key(old, key));
        }
        if new != 0 {
            self.staging.put(attached_key(new, key), Bytes::new());
        }
    }

    /// Writes the revision if it has changes, and returns the keyspace's revision.
    pub(crate) fn commit(self) -> i64 {
        let reached = self.reached();
        if !self.changes.is_empty() {
            self.commit_always();
        }
        reached
    }

    /// Writes the revision, even without changes.
    pub(crate) fn commit_always(mut self) {
        let changes = Bytes::from(std::mem::take(&mut self.changes));
        self.head.revision = self.number();
        self.store(Bytes::copy_from_slice(&revision_key(self.head.revision)), changes);
        self.commit_head();
    }

    /// Writes the size after `overwrite`, and no revision.
    pub(crate) fn commit_head(self) {
        self.staging.put(Bytes::from_static(&HEAD_KEY), self.head.encode());
    }
}

/// A record's size for the quota, in bytes.
pub(crate) fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}
