//! Reads which key, collection or session a record belongs to.

use bytes::Bytes;
use state::cross_shard::owner_of_copy;
use state::records::coordination::{Current, Former, current_key, former_key, user_key};
use state::records::privacy::tag_key;
use state::records::{Garbage, Kind, Part, Record, user_key_of_meta};
use std::ops::ControlFlow;
use storage::{EngineError, Op, View};

/// Keyspace, home slot and version: what the keys of a collection's Sub records have after their kind.
pub type Collection = [u8; COLLECTION_BYTES];
pub const COLLECTION_BYTES: usize = 14;
pub const KEYSPACE_BYTES: usize = 4;

pub fn is(record: &[u8], kind: Kind) -> bool {
    record.first() == Some(&(kind as u8))
}

/// The keyspace of a Meta, Sub or Tag record.
pub fn keyspace_of(record: &[u8]) -> Option<u32> {
    record.get(1..)?.first_chunk().map(|keyspace| u32::from_be_bytes(*keyspace))
}

pub fn collection_of_sub(record: &[u8]) -> Option<Collection> {
    record.get(1..=COLLECTION_BYTES).filter(|_| is(record, Kind::Sub))?.try_into().ok()
}

/// The collection whose Sub record a change writes.
pub fn collection_of(op: &Op) -> Option<Collection> {
    let (Op::Put(record, _) | Op::Delete(record)) = op else { return None };
    collection_of_sub(record)
}

/// Whether a change deletes a Fragment of a string. Its key has only numbers, and so belongs to no subject.
pub fn deletes_fragment(op: &Op) -> bool {
    matches!(op, Op::Delete(key) if is(key, Kind::Sub) && key.get(1 + COLLECTION_BYTES) == Some(&(Part::Fragment as u8)))
}

/// The collection that a Meta record points to.
pub fn collection_of_meta(record: &[u8], value: &Bytes) -> Option<Collection> {
    let keyspace = record.get(1..=KEYSPACE_BYTES).filter(|_| is(record, Kind::Meta))?;
    let home = Record::decode(value).ok()?.home().ok()??;
    [keyspace, &home.encode()].concat().try_into().ok()
}

/// For each collection that a conversion is moving to another slot: its unfinished copy, and the original.
pub fn unfinished_copies(view: &dyn View) -> Result<Vec<(Collection, Collection)>, EngineError> {
    let mut copies = Vec::new();
    view.scan(&[Kind::Garbage as u8], &[Kind::Garbage as u8 + 1], &mut |key, value| {
        if let Some(Garbage::Collection(prefix)) = Garbage::of_key(key) {
            copies.extend(collection_of_sub(&prefix).zip(collection_of_sub(value)));
        }
        ControlFlow::Continue(())
    })?;
    Ok(copies)
}

/// The copy that a transaction is staging and its future Meta key, if this is its Garbage record.
pub fn staged_copy<'a>(record: &[u8], value: &'a [u8]) -> Option<(Collection, &'a [u8])> {
    let owner = owner_of_copy(record, value)?;
    let Garbage::Collection(prefix) = Garbage::of_key(record)? else { return None };
    Some((collection_of_sub(&prefix)?, owner))
}

/// All such copies.
pub fn staged_copies(view: &dyn View) -> Result<Vec<(Collection, Vec<u8>)>, EngineError> {
    let mut copies = Vec::new();
    view.scan(&[Kind::Garbage as u8], &[Kind::Garbage as u8 + 1], &mut |key, value| {
        copies.extend(staged_copy(key, value).map(|(copy, owner)| (copy, owner.to_vec())));
        ControlFlow::Continue(())
    })?;
    Ok(copies)
}

/// The etcd key of a Current or a Former record.
fn etcd_key(record: &[u8]) -> Option<&[u8]> {
    if is(record, Kind::Former) {
        return record.get(1 + size_of::<u32>()..record.len().checked_sub(size_of::<i64>())?);
    }
    is(record, Kind::Current).then(|| user_key(record))
}

/// The client's key in a Meta, Current or Former record.
pub fn key_of(record: &[u8]) -> Option<&[u8]> {
    if is(record, Kind::Meta) { Some(user_key_of_meta(record)) } else { etcd_key(record) }
}

/// Where the tag of a Meta, Current or Former record's key is, if it has one.
pub fn tag_of(record: &[u8]) -> Option<Bytes> {
    let keyspace = if is(record, Kind::Meta) { keyspace_of(record)? } else { 0 };
    Some(tag_key(keyspace, key_of(record)?))
}

pub fn has_tags(view: &dyn View) -> Result<bool, EngineError> {
    let mut is_found = false;
    view.scan(&[Kind::Tag as u8], &[Kind::Tag as u8 + 1], &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found)
}

/// The etcd keys of a session's record and data, if this Current or Former record holds one of them.
pub fn session_of(record: &[u8]) -> Option<[String; 2]> {
    sessions::keys_of_session(etcd_key(record)?)
}

/// The etcd value in a Current or a Former record, if it holds one.
pub fn etcd_value(record: &[u8], value: &Bytes) -> Option<Bytes> {
    if is(record, Kind::Former) {
        return Some(Former::decode(value).ok()?.stored?.value);
    }
    if let Ok(Current::Inline(stored)) = Current::decode(value) { Some(stored.value) } else { None }
}

/// The present value of an etcd key.
pub fn read_etcd_value(view: &dyn View, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
    Ok(match view.get(&current_key(key))?.as_ref().map(Current::decode).transpose()? {
        Some(Current::Inline(stored)) => Some(stored.value),
        Some(Current::Outside(stored, _)) => {
            let former = former_key(key, stored.modified);
            view.get(&former)?.and_then(|value| etcd_value(&former, &value))
        }
        None => None,
    })
}
