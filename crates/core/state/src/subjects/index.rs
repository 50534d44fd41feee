//! The index of Redis keys by subject. `Ctx` keeps it as keys are created and deleted. After a change of the rules, a backfill
//! first visits all Meta records, and then removes the index records that no rule accounts for.

use super::{Matcher, Policy, retention};
use crate::ctx::Ctx;
use crate::directory::read_directory;
use crate::records::privacy::{INDEX_HEADER, indexed_key, subject_key};
use crate::records::{Kind, Record, keyspace_of_record, meta_of_locator, slot_of_record, user_key_of_meta};
use crate::reply::Outcome;
use crate::split;
use crate::sweep::{living, weight};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// Keyspace, slot and hash. The stored position ends there, before the key's name.
const POSITION_BYTES: usize = 4 + 2 + 4;

impl Matcher {
    /// The index record that a Meta record must have.
    pub fn index_key(&self, meta_key: &[u8]) -> Option<Bytes> {
        self.subject_of(user_key_of_meta(meta_key)).map(|subject| subject_key(subject, meta_key))
    }
}

/// Visits about `max` records. Returns whether more are left.
pub(super) fn backfill(ctx: &mut Ctx<'_>, policy: &mut Policy, max: usize) -> Outcome<bool> {
    let Some(from) = policy.backfill.take() else { return Ok(false) };
    let is_adding = from.first() == Some(&(Kind::Meta as u8));
    let (kind, header) = if is_adding { (Kind::Meta, 1) } else { (Kind::Subject, INDEX_HEADER) };
    let (mut records, mut visited) = (Vec::<(Bytes, Bytes)>::new(), 0);
    ctx.scan(&from, &[kind as u8 + 1], &mut |key, value| {
        let position = key.get(..header + POSITION_BYTES).unwrap_or(key);
        if visited >= max && records.last().is_some_and(|(last, _)| !last.starts_with(position)) {
            policy.backfill = Some(position.to_vec());
            return ControlFlow::Break(());
        }
        visited += weight(key.len() + value.len());
        records.push((Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Continue(())
    })?;
    let is_locked = |(key, _): &(Bytes, Bytes)| ctx.is_locked(&meta_of_locator(0, &key[1..]));
    if is_adding && records.iter().any(is_locked) {
        ctx.staging()?.overlay.locks.has_stopped_backfill = true;
        policy.backfill = Some(from);
    } else if is_adding {
        records.iter().try_for_each(|(key, value)| apply_rules(ctx, key, value))?;
        policy.backfill.get_or_insert_with(|| vec![Kind::Subject as u8]);
    } else {
        records.into_iter().try_for_each(|(key, _)| remove_if_stale(ctx, key))?;
    }
    Ok(policy.backfill.is_some())
}

fn apply_rules(ctx: &mut Ctx<'_>, meta_key: &[u8], value: &Bytes) -> Outcome<()> {
    let matcher = ctx.staging()?.matcher()?;
    let (index_key, max_age_ms) = (matcher.index_key(meta_key), matcher.max_age_ms(user_key_of_meta(meta_key)));
    let record = Record::decode(value)?;
    if index_key.is_none() && max_age_ms.is_none() && record.head.cap.is_none() {
        return Ok(());
    }
    let Some(name) = living(ctx, &meta_key[1..])? else { return Ok(()) };
    if let Some(index_key) = index_key
        && ctx.get(&index_key)?.is_none()
    {
        ctx.staging()?.put(index_key, Bytes::new());
    }
    let head = retention::on_new_rule(record.head, max_age_ms, ctx.env.now_ms);
    // A key that has expired stays so, although its record may still be there.
    if !record.expired(ctx.env.now_ms) && (head.expire_ms != record.head.expire_ms || record.head.cap != head.cap) {
        ctx.store(&name, record.head.due_ms(), head, &[&record.body])?;
    }
    Ok(())
}

fn remove_if_stale(ctx: &mut Ctx<'_>, index_key: Bytes) -> Outcome<()> {
    let (staging, meta_key) = (ctx.staging()?, indexed_key(Kind::Meta, &index_key));
    if staging.matcher()?.index_key(&meta_key).as_ref() != Some(&index_key) || staging.get(&meta_key)?.is_none() {
        staging.delete(index_key);
    }
    Ok(())
}

/// Compares a shard's whole index with its keys, and their expiries at `now_ms` with the retention rules, unless a backfill is running. Returns the size of the index, or a
/// description of the mismatch.
///
/// # Errors
/// When the engine cannot read.
pub fn verify_index(view: &dyn View, now_ms: u64) -> Result<Result<usize, String>, EngineError> {
    let policy = Policy::read(view)?;
    if policy.backfill.is_some() {
        return Ok(Ok(0));
    }
    let (matcher, keyspaces, held) = (Matcher::new(&policy.rules)?, read_directory(view)?, split::held(view)?);
    let is_live = |key: &[u8]| {
        keyspace_of_record(key).is_some_and(|keyspace| keyspaces.contains(keyspace))
            && held.zip(slot_of_record(key)).is_none_or(|(held, slot)| held.contains(slot))
    };
    let (mut expected, mut size, mut fault) = (BTreeSet::new(), 0, None);
    view.scan(&[Kind::Meta as u8], &[Kind::Meta as u8 + 1], &mut |key, value| {
        expected.extend(matcher.index_key(key));
        let Some(record) = Record::decode(value).ok().filter(|_| is_live(key)) else {
            return ControlFlow::Continue(());
        };
        let (head, max_age_ms) = (record.head, matcher.max_age_ms(user_key_of_meta(key)));
        if max_age_ms.is_some() && head.expire_ms.is_none() {
            fault = Some(format!("{} is under a retention rule and never expires", key.escape_ascii()));
        } else if head.cap.is_some_and(|cap| Some(cap.max_age_ms.get()) != max_age_ms) && !record.expired(now_ms) {
            fault = Some(format!("{} keeps the expiry of a retention rule that has changed", key.escape_ascii()));
        }
        ControlFlow::Continue(())
    })?;
    view.scan(&[Kind::Subject as u8], &[Kind::Subject as u8 + 1], &mut |key, _| {
        size += 1;
        if !expected.remove(key) {
            fault = Some(format!("the index record {} has no key or no rule", key.escape_ascii()));
        }
        ControlFlow::Continue(())
    })?;
    let missing = expected.iter().find(|key| is_live(key));
    let missing = missing.map(|key| format!("the index record {} is missing", key.escape_ascii()));
    Ok(fault.or(missing).map_or(Ok(size), Err))
}
