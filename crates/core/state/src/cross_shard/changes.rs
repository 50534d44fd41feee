//! Divides the effects of a run among its shards. Counts, indexes and budgets are left out: each shard derives its own when it installs.

use super::Key;
use super::fetch::Entry;
use super::transfer::{self, Original, StagedCopy, Transfer};
use super::view::{Fetched, SUB_PREFIX_BYTES};
use crate::DATABASES_MAX;
use crate::ctx::Ctx;
use crate::directory::Keyspaces;
use crate::records::{Kind, Name, in_keyspace, keyspace_of_record};
use crate::reply::Outcome;
use bytes::Bytes;
use command::{Command, SessionId};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;
use stdx::NodeId;
use storage::{Batch, EngineError, Op};

/// A flush, a swap of databases or a change of settings, which every shard repeats.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Operation {
    #[prost(uint32, tag = 1)]
    pub db: u32,
    #[prost(bytes = "bytes", repeated, tag = 2)]
    pub args: Vec<Bytes>,
}

impl Operation {
    pub fn replaces_keys(&self) -> bool {
        self.args
            .first()
            .is_some_and(|name| ["flushall", "flushdb", "swapdb"].iter().any(|word| crate::parse::is(name, word)))
    }

    /// Notes a command as a record of the run's overlay, so that a savepoint undoes it too.
    pub fn record(ctx: &mut Ctx<'_>, command: &Command) -> Outcome<()> {
        let operation = Operation { db: ctx.env.db.into(), args: command.args.to_vec() };
        let staging = ctx.staging()?;
        let key = [&[Kind::Transaction as u8][..], &staging.draft.writes.to_be_bytes()].concat();
        staging.put(key.into(), operation.encode_to_vec().into());
        Ok(())
    }
}

/// What a transaction changes on one shard. Its tags are persisted in prepare records.
#[derive(Clone, PartialEq, Message)]
pub struct Changes {
    /// They come first.
    #[prost(message, repeated, tag = 1)]
    pub(super) operations: Vec<Operation>,
    /// Garbage, Script, Library, Meta and Sub records, in that order. Databases are those after the operations.
    #[prost(message, repeated, tag = 2)]
    pub(super) entries: Vec<Entry>,
    /// Collections from this version on are new, and get a version of their shard.
    #[prost(uint64, tag = 3)]
    pub(super) first_version: u64,
    /// A bound for the numbers of the stream groups in `entries`.
    #[prost(uint64, tag = 4)]
    pub(super) next_version: u64,
    /// The writing connection, for `CLIENT TRACKING NOLOOP`.
    #[prost(uint64, tag = 5)]
    node: u64,
    #[prost(uint64, tag = 6)]
    client: u64,
    /// The written keys without a Meta record in `entries`, for `WATCH`. Earlier releases skip the field.
    #[prost(message, repeated, tag = 7)]
    pub(super) touched: Vec<Key>,
    /// The collections in `entries` that the shard has a copy of. Needs cluster version 26.
    #[prost(message, repeated, tag = 8)]
    pub(super) copies: Vec<StagedCopy>,
    /// The collections of which another shard or slot has such a copy.
    #[prost(message, repeated, tag = 9)]
    pub(super) originals: Vec<Original>,
}

impl Changes {
    /// Attributes them to one connection.
    pub fn set_writer(&mut self, session: SessionId) {
        (self.node, self.client) = (session.node.0, session.client);
    }

    pub(super) fn writer(&self) -> SessionId {
        SessionId { node: NodeId(self.node), client: self.client }
    }
}

/// The changes by the first slot of their shard, and the transfers that they need. `own` is the coordinator's, which caches the scripts.
pub(super) fn divide(
    batch: Batch,
    touched: Vec<Key>,
    fetched: &Fetched,
    own: u16,
    keyspaces: &Keyspaces,
    mut versions: Range<u64>,
) -> Result<(BTreeMap<u16, Changes>, Vec<Transfer>), EngineError> {
    // A keyspace without a database was flushed.
    let database_of = |key: &[u8]| {
        let keyspace = keyspace_of_record(key);
        (0..DATABASES_MAX).find(|db| Some(keyspaces.get(*db)) == keyspace)
    };
    let mut records = final_records(batch, fetched);
    let transfers = transfer::plan(&mut records, &mut versions.end, database_of)?;
    let mut divided: BTreeMap<u16, Changes> = BTreeMap::new();
    let empty = Changes { first_version: versions.start, next_version: versions.end, ..Changes::default() };
    let mut change =
        |shard: u16, change: &dyn Fn(&mut Changes)| change(divided.entry(shard).or_insert_with(|| empty.clone()));
    let without_record = |key: Key| {
        let name = Name::new(key.db(), keyspaces.get(key.db()), &key.name);
        (!records.contains_key(name.record())).then(|| (Bytes::copy_from_slice(name.record()), key))
    };
    let touched = BTreeMap::from_iter(touched.into_iter().filter_map(without_record));
    for (key, value) in records {
        let is = |kind: Kind| key[0] == kind as u8;
        let as_it_is = |changes: &mut Changes| changes.entries.push(Entry { key: key.clone(), value: value.clone() });
        if is(Kind::Script) {
            change(own, &as_it_is);
        } else if is(Kind::Library) {
            fetched.shards.keys().for_each(|shard| change(*shard, &as_it_is));
        } else if is(Kind::Transaction) {
            let operation = value.and_then(|value| Operation::decode(value).ok()).expect("the run has encoded it");
            fetched
                .shards
                .keys()
                .for_each(|shard| change(*shard, &|changes| changes.operations.push(operation.clone())));
        } else if is(Kind::Meta) || is(Kind::Sub) || is(Kind::Garbage) {
            let Some(db) = database_of(&key) else { continue };
            let shard = fetched.shard_of(&key).expect("a run changes only keys that it has locked");
            let key = if keyspace_of_record(&key) == Some(db.into()) { key } else { in_keyspace(&key, db.into()) };
            change(shard.slots.start, &|changes| {
                changes.entries.push(Entry { key: key.clone(), value: value.clone() })
            });
        }
    }
    for (record, key) in touched {
        let shard = fetched.shard_of(&record).expect("a run writes only keys that it has locked");
        change(shard.slots.start, &|changes| changes.touched.push(key.clone()));
    }
    Ok((divided, transfers))
}

/// The last value of each changed record. Adds the owners of changed Sub records, and the scripts that other shards have supplied.
fn final_records(batch: Batch, fetched: &Fetched) -> BTreeMap<Bytes, Option<Bytes>> {
    let mut records = BTreeMap::new();
    for op in batch.ops {
        let (key, value) = match op {
            Op::Put(key, value) => (key, Some(value)),
            Op::Delete(key) => (key, None),
            Op::DeleteRange(..) => unreachable!("commands leave ranges to garbage collection"),
        };
        if let Some(shard) = fetched.shard_of(&key).filter(|_| key[0] == Kind::Sub as u8)
            && let Some(owner) = shard.owners.get(&key[..SUB_PREFIX_BYTES])
        {
            records.entry(owner.clone()).or_insert_with(|| shard.entries[owner].clone());
        }
        records.insert(key, value);
    }
    // A run that locks everything may have flushed the scripts.
    let keeps_scripts = !fetched.is_whole();
    for shard in fetched.shards.values().filter(|_| keeps_scripts) {
        let scripts =
            shard.entries.range(Bytes::from_static(&[Kind::Script as u8])..Bytes::from_static(&[Kind::Library as u8]));
        records.extend(scripts.filter(|(_, value)| value.is_some()).map(|(key, value)| (key.clone(), value.clone())));
    }
    records
}
