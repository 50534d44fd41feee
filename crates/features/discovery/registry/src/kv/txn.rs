//! KV transactions: read what the operations name, evaluate them here, and commit if none of it has changed.

#[cfg(test)]
mod tests;

use super::{Entry, KEY_BYTES_MAX, Record};
use crate::{ATTEMPTS_MAX, Error, Registry, keys};
use bytes::Bytes;
use layer::{KeyValue, Permissions, Span, Txn};
use std::collections::{BTreeMap, BTreeSet};
use stdx::WallMs;

/// The operations of one transaction.
pub const OPERATIONS_MAX: usize = 128;
/// The start of the error for a session that does not exist. Patroni matches it.
pub(super) const INVALID_SESSION: &str = "invalid session";
/// The operations of one nested transaction in the namespace.
const GROUP_OPERATIONS: usize = 32;
/// Stands for the revision of the commit until that is known.
const PENDING: i64 = i64::MAX;

/// What an operation does, by its name in Consul's API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of Consul's verbs")]
pub enum Verb {
    Set,
    Cas,
    Lock,
    Unlock,
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex,
    CheckSession,
    CheckNotExists,
    Delete,
    DeleteTree,
    DeleteCas,
}

impl Verb {
    /// Whether it may change something.
    #[must_use]
    pub fn writes(self) -> bool {
        use Verb::*;
        !matches!(self, Get | GetOrEmpty | GetTree | CheckIndex | CheckSession | CheckNotExists)
    }

    /// Whether its key is a prefix.
    #[must_use]
    pub fn is_tree(self) -> bool {
        matches!(self, Verb::GetTree | Verb::DeleteTree)
    }
}

/// One operation. Fields that its verb does not use are ignored.
#[derive(Clone, PartialEq, Debug)]
pub struct Operation {
    /// What it does.
    pub verb: Verb,
    /// The key or prefix.
    pub key: String,
    /// The value to write.
    pub value: Bytes,
    /// The flags to write.
    pub flags: u64,
    /// The `modify_index` to compare with. For `Cas`, 0 means that the key must not exist.
    pub index: u64,
    /// The ID of a lock session.
    pub session: String,
}

/// How a transaction ended.
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    /// The entries that its operations return. Only reads include values.
    Done(Vec<Entry>),
    /// The failed operations by position, with Consul's texts. Nothing was written.
    Failed(Vec<(usize, String)>),
}

impl Operation {
    /// An operation with only a verb and a key.
    pub fn new(verb: Verb, key: impl Into<String>) -> Operation {
        Operation { verb, key: key.into(), value: Bytes::new(), flags: 0, index: 0, session: String::new() }
    }

    pub(super) fn check(&self, permissions: &Permissions) -> Result<(), Error> {
        if self.key.is_empty() && !self.verb.is_tree() {
            return Err(Error::Invalid("Missing key name".to_owned()));
        }
        if self.key.len().max(self.session.len()) > KEY_BYTES_MAX {
            return Err(Error::Invalid(format!("The key or session exceeds {KEY_BYTES_MAX} bytes")));
        }
        let resource = keys::kv(&self.key);
        let is_permitted = match self.verb {
            // Its result is filtered.
            Verb::GetTree => true,
            Verb::DeleteTree => permissions.may_write_all(&resource),
            verb if verb.writes() => permissions.may_write(&resource),
            _ => permissions.may_read(&resource),
        };
        if is_permitted { Ok(()) } else { Err(Error::Denied(resource)) }
    }
}

/// Stored keys as of one revision.
type Snapshot = BTreeMap<Bytes, KeyValue>;

fn snapshot_of(reads: Vec<Vec<KeyValue>>) -> Snapshot {
    reads.into_iter().flatten().map(|stored| (stored.key.clone(), stored)).collect()
}

/// A transaction that reads what the operations need.
fn reads(operations: &[Operation]) -> Txn {
    let (mut single, mut txn) = (BTreeSet::new(), Txn::default());
    for Operation { verb, key, session, .. } in operations {
        match verb {
            Verb::GetTree => drop(txn.read(Span::prefix(&keys::kv(key)))),
            Verb::DeleteTree => {}
            Verb::Lock => single.extend([keys::kv(key), keys::lock_delay(key), keys::session_alive(session)]),
            _ => single.extend([keys::kv(key)]),
        }
    }
    for key in single {
        txn.read(Span::key(key));
    }
    txn
}

/// The operations' effects on a snapshot.
struct Evaluation<'a> {
    snapshot: &'a Snapshot,
    wall: WallMs,
    entries: BTreeMap<String, Entry>,
    written: BTreeSet<String>,
    deleted_trees: BTreeSet<String>,
    results: Vec<Entry>,
    errors: Vec<(usize, String)>,
}

impl<'a> Evaluation<'a> {
    fn run(operations: &[Operation], snapshot: &'a Snapshot, wall: WallMs) -> Evaluation<'a> {
        let entries =
            snapshot.values().cloned().filter_map(Entry::of).map(|entry| (entry.key.clone(), entry)).collect();
        let (written, deleted_trees) = Default::default();
        let mut run = Evaluation { snapshot, wall, entries, written, deleted_trees, results: vec![], errors: vec![] };
        for (position, operation) in operations.iter().enumerate() {
            if let Err(what) = run.apply(operation) {
                run.errors.push((position, what));
            }
        }
        run
    }

    fn apply(&mut self, operation: &Operation) -> Result<(), String> {
        let Operation { verb, key, index, session, .. } = operation;
        let known = self.entries.get(key).cloned();
        let current = known.as_ref().map_or(0, |known| known.modify_index.unsigned_abs());
        let Record { lock_index, session: holder, .. } =
            known.as_ref().map(|known| known.record.clone()).unwrap_or_default();
        match verb {
            Verb::Cas if current != *index => return Err(format!("failed to set key {key:?}, index is stale")),
            Verb::Set | Verb::Cas => self.write(operation, 0, &holder),
            Verb::Lock => {
                self.require_lockable(operation, &holder)?;
                self.write(operation, lock_index + u64::from(holder != *session), session);
            }
            Verb::Unlock if holder.is_empty() || holder != *session => {
                return Err(format!("failed to unlock key {key:?}, lock isn't held, or is held by another session"));
            }
            Verb::Unlock => self.write(operation, lock_index, ""),
            Verb::Get => self.results.push(known.ok_or_else(|| format!("key {key:?} doesn't exist"))?),
            Verb::GetOrEmpty => {
                let empty = || Entry { key: key.clone(), record: Record::default(), create_index: 0, modify_index: 0 };
                self.results.push(known.unwrap_or_else(empty));
            }
            Verb::GetTree => self.results.extend(self.entries.values().filter(|e| e.key.starts_with(key)).cloned()),
            Verb::CheckIndex | Verb::CheckSession => self.results.push(check(operation, known)?),
            Verb::CheckNotExists if known.is_some() => return Err(format!("key {key:?} exists")),
            Verb::CheckNotExists => {}
            Verb::DeleteCas if known.is_some() && current != *index => {
                return Err(format!("failed to delete key {key:?}, index is stale"));
            }
            Verb::Delete | Verb::DeleteCas => self.written.extend(self.entries.remove(key).map(|entry| entry.key)),
            Verb::DeleteTree => {
                self.entries.retain(|known, _| !known.starts_with(key));
                self.deleted_trees.insert(key.clone());
            }
        }
        Ok(())
    }

    fn require_lockable(&self, Operation { key, session, .. }: &Operation, holder: &str) -> Result<(), String> {
        if !self.snapshot.contains_key(keys::session_alive(session).as_bytes()) {
            return Err(format!("{INVALID_SESSION} {session:?}"));
        }
        let delay = self.snapshot.get(keys::lock_delay(key).as_bytes());
        let delayed_until = delay.and_then(|delay| str::from_utf8(&delay.value).ok()?.parse().ok());
        if delayed_until.is_some_and(|until| self.wall < WallMs(until)) {
            return Err(format!("failed to lock key {key:?} due to lock delay"));
        }
        if !holder.is_empty() && holder != session {
            return Err(format!("failed to lock key {key:?}, lock is already held"));
        }
        Ok(())
    }

    fn write(&mut self, Operation { key, value, flags, .. }: &Operation, lock_index: u64, session: &str) {
        let record = Record { value: value.clone(), flags: *flags, lock_index, session: session.to_owned() };
        if self.entries.get(key).is_none_or(|known| known.record != record) {
            let create_index = self.stored(key).map_or(PENDING, |stored| stored.create_revision);
            self.entries.insert(key.clone(), Entry { key: key.clone(), record, create_index, modify_index: PENDING });
            self.written.insert(key.clone());
        }
        self.results.push(without_value(self.entries[key].clone()));
    }

    fn stored(&self, key: &str) -> Option<&KeyValue> {
        self.snapshot.get(keys::kv(key).as_bytes())
    }

    /// The transaction that commits the effects. It reads the trees again, since no condition can cover them.
    fn commit(&self, operations: &[Operation]) -> Txn {
        let (mut txn, mut guarded) = (Txn::default(), BTreeSet::new());
        for Operation { verb, key, session, .. } in operations {
            match verb {
                Verb::GetTree => drop(txn.read(Span::prefix(&keys::kv(key)))),
                Verb::DeleteTree => {}
                Verb::Lock => guarded.extend([keys::kv(key), keys::session_alive(session)]),
                _ => guarded.extend([keys::kv(key)]),
            }
        }
        for key in guarded {
            let revision = self.snapshot.get(key.as_bytes()).map_or(0, |stored| stored.mod_revision);
            txn.if_revision(key, revision);
        }
        self.deleted_trees.iter().for_each(|prefix| self.delete_tree(prefix, &mut txn));
        self.written.iter().for_each(|key| self.store(key, &mut txn));
        txn.group(GROUP_OPERATIONS);
        txn
    }

    /// Deletes a tree around the keys that are written after it: the namespace refuses a put within a deleted span.
    fn delete_tree(&self, prefix: &str, txn: &mut Txn) {
        let Span { mut start, end } = Span::prefix(&keys::kv(prefix));
        for key in self.entries.keys().filter(|key| key.starts_with(prefix)).map(|key| Bytes::from(keys::kv(key))) {
            if start < key {
                txn.delete(Span::between(start, key.clone()));
            }
            start = Span::after(&key);
        }
        txn.delete(Span::between(start, end));
    }

    /// Writes or deletes a key, and keeps its sessions' lists of locks up to date.
    fn store(&self, key: &str, txn: &mut Txn) {
        let record = self.entries.get(key).map(|entry| &entry.record);
        match record {
            Some(record) => txn.put(keys::kv(key), record.to_stored()),
            None => txn.delete(Span::key(keys::kv(key))),
        };
        let before =
            self.stored(key).map(|stored| Record::from_stored(stored.value.clone()).session).unwrap_or_default();
        let after = record.map_or("", |record| &record.session);
        if before != after && !before.is_empty() {
            txn.delete(Span::key(keys::held(&before, key)));
        }
        if before != after && !after.is_empty() {
            txn.put(keys::held(after, key), Bytes::new());
        }
    }

    fn outcome(self, permissions: &Permissions, operations: &[Operation], revision: i64) -> Outcome {
        if !self.errors.is_empty() {
            return Outcome::Failed(self.errors);
        }
        let is_named = |key: &str| operations.iter().any(|operation| !operation.verb.is_tree() && operation.key == key);
        let mut results = self.results;
        for entry in &mut results {
            entry.create_index = entry.create_index.min(revision);
            entry.modify_index = entry.modify_index.min(revision);
        }
        results.retain(|entry| {
            permissions.may_read(&keys::kv(&entry.key)) || (entry.record.value.is_empty() && is_named(&entry.key))
        });
        Outcome::Done(results)
    }
}

fn without_value(mut entry: Entry) -> Entry {
    entry.record.value = Bytes::new();
    entry
}

fn check(Operation { verb, key, index, session, .. }: &Operation, known: Option<Entry>) -> Result<Entry, String> {
    let what = if *verb == Verb::CheckIndex { "index" } else { "session" };
    let known = known.ok_or_else(|| format!("failed to check {what}, key {key:?} doesn't exist"))?;
    let (current, holder) = (known.modify_index.unsigned_abs(), &known.record.session);
    match verb {
        Verb::CheckIndex if current != *index => {
            Err(format!("failed index check for key {key:?}, current modify index {current} != {index}"))
        }
        Verb::CheckSession if holder != session => {
            Err(format!("failed session check for key {key:?}, current session {holder:?} != {session:?}"))
        }
        _ => Ok(without_value(known)),
    }
}

impl Registry {
    /// Runs operations atomically and linearizably.
    ///
    /// # Errors
    /// One is invalid or not permitted, they exceed a limit, or the namespace fails.
    pub async fn kv_txn(&self, permissions: &Permissions, operations: &[Operation]) -> Result<Outcome, Error> {
        if operations.len() > OPERATIONS_MAX {
            let count = operations.len();
            return Err(Error::TooLarge(format!(
                "Transaction contains too many operations ({count} > {OPERATIONS_MAX})"
            )));
        }
        operations.iter().try_for_each(|operation| operation.check(permissions))?;
        let mut reads = reads(operations);
        reads.group(GROUP_OPERATIONS);
        for _ in 0..ATTEMPTS_MAX {
            let read = if reads.is_empty() { Default::default() } else { self.keyspace.commit(reads.clone()).await? };
            let (mut snapshot, wall) = (snapshot_of(read.reads), self.keyspace.time().await?);
            let planned = Evaluation::run(operations, &snapshot, wall);
            if !planned.errors.is_empty() || (planned.written.is_empty() && planned.deleted_trees.is_empty()) {
                return Ok(planned.outcome(permissions, operations, read.revision));
            }
            let committed = self.keyspace.commit(planned.commit(operations)).await?;
            if committed.succeeded {
                for tree in operations.iter().filter(|operation| operation.verb == Verb::GetTree) {
                    let prefix = keys::kv(&tree.key);
                    snapshot.retain(|key, _| !key.starts_with(prefix.as_bytes()));
                }
                snapshot.extend(snapshot_of(committed.reads));
                let done = Evaluation::run(operations, &snapshot, wall);
                assert!(
                    done.errors.is_empty(),
                    "the commit's conditions cover everything that an operation can fail on"
                );
                return Ok(done.outcome(permissions, operations, committed.revision));
            }
        }
        Err(layer::Error::Contended.into())
    }
}
