//! Reads a consistent shard out of the records that could be opened.
//!
//! Counts, the expiry index and the keys of leases are derived from the keys that are left. A collection or a session comes whole or
//! not at all, and etcd's history is left out, which a restore compacts anyway.

use crate::owners::{Collection, collection_of_meta, collection_of_sub};
use crate::redact::{DERIVED, is};
use bytes::Bytes;
use state::records::coordination::{Current, HEAD_KEY, Head, attached_key, current_key, former_key, user_key};
use state::records::{self, Kind, Record};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::ShardId;
use storage::{Applied, Batch, EngineError, Op, Replica, Store, View};

/// Kinds that exist only in the temporary store. Each is followed by a collection.
const LIVE: u8 = 0xfd;
const INCOMPLETE: u8 = 0xfe;
/// The records that are read for one batch.
const PAGE_BYTES: usize = 1 << 20;

fn mark(kind: u8, collection: &Collection) -> Bytes {
    [&[kind], &collection[..]].concat().into()
}

/// Notes that a collection lacks records.
pub fn mark_incomplete(collection: &Collection) -> Op {
    Op::Put(mark(INCOMPLETE, collection), Bytes::new())
}

fn replica(scratch: &Store, shard: ShardId) -> Arc<Replica> {
    scratch.replica(shard).expect("the temporary store has every shard of the plan")
}

/// Applies a batch to the temporary store.
pub fn write(scratch: &Store, shard: ShardId, batch: Batch) -> Result<(), EngineError> {
    let replica = replica(scratch, shard);
    replica.apply(&[batch], Applied { index: replica.applied().index + 1, ..Applied::default() })?;
    if scratch.needs_flush() {
        scratch.flush()?;
    }
    Ok(())
}

/// Reads one shard.
pub struct Rebuild<'a> {
    scratch: &'a Store,
    shard: ShardId,
    is_sharded: bool,
    /// `None` after the last batch.
    next: Option<Vec<u8>>,
    counts: BTreeMap<[u8; 7], u64>,
    /// What an etcd namespace's quota counts.
    etcd_bytes: u64,
    pub incomplete_keys: u64,
}

impl<'a> Rebuild<'a> {
    pub fn new(scratch: &'a Store, shard: ShardId, is_sharded: bool) -> Rebuild<'a> {
        let (next, counts) = (Some(Vec::new()), BTreeMap::new());
        Rebuild { scratch, shard, is_sharded, next, counts, etcd_bytes: 0, incomplete_keys: 0 }
    }

    pub fn next_batch(&mut self) -> Result<Option<Batch>, EngineError> {
        let Some(start) = self.next.take() else { return Ok(None) };
        let replica = replica(self.scratch, self.shard);
        let (view, mut page, mut bytes) = (replica.read(), Vec::<(Bytes, Bytes)>::new(), 0);
        view.scan(&start, &[LIVE], &mut |key, value| {
            // A page has one kind, so the marks of live collections are written before their Sub records are read.
            if bytes >= PAGE_BYTES || page.first().is_some_and(|(first, _)| first.first() != key.first()) {
                self.next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len() + outside_bytes(key, value);
            page.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
        let (mut ops, mut marks) = (Vec::new(), Vec::new());
        for (key, value) in page {
            if is(&key, Kind::Meta) {
                self.add_key(&view, key, value, &mut ops, &mut marks)?;
            } else if is(&key, Kind::Current) {
                self.add_etcd_key(&view, key, value, &mut ops)?;
            } else if let Some(collection) = collection_of_sub(&key) {
                ops.extend(view.get(&mark(LIVE, &collection))?.map(|_| Op::Put(key, value)));
            } else if is(&key, Kind::Budget) {
                ops.push(Op::Put(key, state::restore::uncounted_budget(value)?));
            } else if is(&key, Kind::User) || is(&key, Kind::Role) {
                ops.push(self.counted(key, value));
            } else if !DERIVED.iter().chain(&[Kind::Former, Kind::Head]).any(|kind| is(&key, *kind)) {
                ops.push(Op::Put(key, value));
            }
        }
        if self.next.is_none() {
            self.add_totals(&view, &mut ops)?;
        }
        drop(view);
        write(self.scratch, self.shard, Batch { ops: marks })?;
        Ok(Some(Batch { ops }))
    }

    fn add_key(
        &mut self,
        view: &dyn View,
        key: Bytes,
        value: Bytes,
        ops: &mut Vec<Op>,
        marks: &mut Vec<Op>,
    ) -> Result<(), EngineError> {
        if let Some(collection) = collection_of_meta(&key, &value) {
            if view.get(&mark(INCOMPLETE, &collection))?.is_some() {
                self.incomplete_keys += 1;
                return Ok(());
            }
            marks.push(Op::Put(mark(LIVE, &collection), Bytes::new()));
        }
        let name = records::meta_of_locator(0, &key[1..]);
        *self.counts.entry(records::count_key(name.keyspace(), self.is_sharded.then(|| name.slot()))).or_default() += 1;
        let due_ms = Record::decode(&value)?.head.due_ms();
        ops.push(Op::Put(key, value));
        ops.extend(due_ms.map(|due_ms| Op::Put(Bytes::copy_from_slice(&name.expiry_key(due_ms)), Bytes::new())));
        Ok(())
    }

    fn add_etcd_key(
        &mut self,
        view: &dyn View,
        key: Bytes,
        value: Bytes,
        ops: &mut Vec<Op>,
    ) -> Result<(), EngineError> {
        let name = user_key(&key);
        for part in sessions::keys_of_session(name).into_iter().flatten() {
            if !is_whole(view, part.as_bytes())? {
                return Ok(());
            }
        }
        let stored = match Current::decode(&value)? {
            Current::Inline(stored) => stored,
            Current::Outside(stored, _) => {
                let at = former_key(name, stored.modified);
                let Some(former) = view.get(&at)? else {
                    self.incomplete_keys += 1;
                    return Ok(());
                };
                ops.push(self.counted(at, former));
                stored
            }
        };
        ops.extend((stored.lease != 0).then(|| Op::Put(attached_key(stored.lease, name), Bytes::new())));
        ops.push(self.counted(key, value));
        Ok(())
    }

    fn counted(&mut self, key: Bytes, value: Bytes) -> Op {
        self.etcd_bytes += (key.len() + value.len()) as u64;
        Op::Put(key, value)
    }

    fn add_totals(&self, view: &dyn View, ops: &mut Vec<Op>) -> Result<(), EngineError> {
        for (key, count) in &self.counts {
            ops.push(Op::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(&count.to_be_bytes())));
        }
        if let Some(head) = view.get(&HEAD_KEY)? {
            let head = Head { bytes: self.etcd_bytes, ..Head::decode(&head)? };
            ops.push(Op::Put(Bytes::from_static(&HEAD_KEY), head.encode()));
        }
        Ok(())
    }
}

/// The size of the value that a Current record keeps in a Former record.
fn outside_bytes(key: &[u8], value: &Bytes) -> usize {
    match is(key, Kind::Current).then(|| Current::decode(value)) {
        Some(Ok(Current::Outside(_, bytes))) => bytes as usize,
        _ => 0,
    }
}

/// Whether an etcd key exists, with its value.
fn is_whole(view: &dyn View, name: &[u8]) -> Result<bool, EngineError> {
    Ok(match view.get(&current_key(name))?.as_ref().map(Current::decode).transpose()? {
        Some(Current::Outside(stored, _)) => view.get(&former_key(name, stored.modified))?.is_some(),
        current => current.is_some(),
    })
}
