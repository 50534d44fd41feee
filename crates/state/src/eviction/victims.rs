//! Which key goes first: the least worth one of a few that are drawn.

use super::budget::Budget;
use super::policy::Policy;
use crate::ctx::Ctx;
use crate::directory::DATABASES;
use crate::env::Layout;
use crate::records::{self, KeyBuf, Name, Record};
use crate::reply::{Outcome, Stop};
use crate::sweep::living;
use bytes::Bytes;
use std::ops::ControlFlow;

/// The key that goes next. `None` when the policy lets none go, or when `left` keys that do not expire were passed by and none that does was
/// found: then `left` is 0.
pub(super) fn choose(ctx: &mut Ctx<'_>, budget: &Budget, left: &mut usize) -> Outcome<Option<(Name, Record)>> {
    let drawn = match budget.policy {
        Policy::NoEviction => return Ok(None),
        policy if policy.is_volatile() => that_expire(ctx, budget, left)?,
        _ => any(ctx, budget)?,
    };
    Ok(drawn.into_iter().min_by_key(|(name, record)| worth(ctx, budget.policy, name, record)))
}

/// The smaller, the sooner a key goes. Expired ones are worth nothing.
fn worth(ctx: &Ctx<'_>, policy: Policy, name: &Name, record: &Record) -> (u64, u64) {
    if record.expired(ctx.env.now_ms) {
        return (0, 0);
    }
    let usage = || ctx.accesses().usage(name.keyspace(), records::meta_position(name.record()) as u32, ctx.env.now_ms);
    match policy {
        Policy::AllKeysLru | Policy::VolatileLru => (1, u64::MAX - usage().idle_s),
        Policy::AllKeysLfu | Policy::VolatileLfu => (1 + usage().frequency, u64::MAX - usage().idle_s),
        Policy::VolatileTtl => (1, record.head.expire_ms.unwrap_or(u64::MAX)),
        Policy::NoEviction | Policy::AllKeysRandom | Policy::VolatileRandom => (1, 0),
    }
}

/// A database, drawn by its number of keys.
fn any_database(ctx: &mut Ctx<'_>) -> Outcome<u16> {
    if ctx.env.layout == Layout::Sharded {
        // There is one, whose keys are counted by slot.
        return Ok(0);
    }
    let counts = (0..DATABASES).map(|db| ctx.count_keys(db)).collect::<Outcome<Vec<u64>>>()?;
    let mut at = ctx.rng.below(counts.iter().sum::<u64>().max(1));
    for (db, count) in (0..).zip(counts) {
        if at < count {
            return Ok(db);
        }
        at -= count;
    }
    Ok(0)
}

/// Some keys from a random place on.
fn any(ctx: &mut Ctx<'_>, budget: &Budget) -> Outcome<Vec<(Name, Record)>> {
    let db = any_database(ctx)?;
    let keyspace = ctx.keyspace(db)?;
    let (start, end) = ctx.keys_from(keyspace, 0)?;
    let from = random_place(ctx, &start, &end, records::meta_position)?;
    let from = ctx.keys_from(keyspace, from)?.0;
    let mut found = Vec::new();
    let mut bad = None;
    for (from, to) in [(&from, &end), (&start, &from)] {
        ctx.scan(from, to, &mut |key, value| {
            if found.len() >= usize::from(budget.samples) {
                return ControlFlow::Break(());
            }
            match Record::decode(value) {
                Ok(record) => found.push((records::meta_of_locator(db, &key[1..]), record)),
                Err(error) => bad = Some(error),
            }
            ControlFlow::Continue(())
        })?;
    }
    bad.map_or(Ok(found), |error| Err(Stop::Engine(error)))
}

/// Some keys that expire, from a random time on, or from where the last search ended without any; for `volatile-ttl` the next ones,
/// unless too many others stand before them.
fn that_expire(ctx: &mut Ctx<'_>, budget: &Budget, left: &mut usize) -> Outcome<Vec<(Name, Record)>> {
    let (start, end) = (records::expiry_start(0), records::expiry_start(u64::MAX));
    let samples = usize::from(budget.samples);
    if budget.policy == Policy::VolatileTtl {
        let mut half = *left / 2;
        *left -= half;
        let next = expiring(ctx, &mut start.clone(), &end, samples, &mut half)?;
        *left += half;
        if half > 0 || !next.is_empty() {
            return Ok(next);
        }
    }
    let time = |key: &[u8]| records::locator_of_expiry(key).map_or(0, |(at, _)| at);
    let from = match ctx.txn()?.overlay.numbers.eviction_place.take() {
        Some(place) => place,
        None => records::expiry_start(random_place(ctx, &start, &end, time)?),
    };
    let mut at = from.clone();
    let mut found = expiring(ctx, &mut at, &end, samples, left)?;
    if at == end {
        at = start;
        found.extend(expiring(ctx, &mut at, &from, samples - found.len(), left)?);
    }
    if found.is_empty() && *left == 0 {
        ctx.txn()?.overlay.numbers.eviction_place = Some(at);
    }
    Ok(found)
}

/// The first keys in a part of the expiry index that expire themselves, at most `max`; of the others at most about `left` are passed by.
/// Moves `from` to where it ends.
fn expiring(
    ctx: &mut Ctx<'_>,
    from: &mut KeyBuf,
    to: &KeyBuf,
    max: usize,
    left: &mut usize,
) -> Outcome<Vec<(Name, Record)>> {
    let (mut found, mut passed) = (Vec::new(), 0);
    while found.len() < max && *left > 0 {
        // The more were passed by, the more are read at once.
        let wanted = max - found.len() + passed;
        let keys = first_keys(ctx, from, to, wanted)?;
        for key in &keys {
            match expiring_key(ctx, key)? {
                Some(key) if found.len() < max => found.push(key),
                Some(_) => break,
                None => {
                    passed += 1;
                    *left = left.saturating_sub(1);
                }
            }
        }
        let Some(last) = keys.last().filter(|_| keys.len() == wanted) else {
            from.clone_from(to);
            break;
        };
        *from = KeyBuf::from_slice(last);
        from.push(0);
    }
    Ok(found)
}

/// The key that a record of the expiry index stands for, if it expires itself.
fn expiring_key(ctx: &mut Ctx<'_>, index: &[u8]) -> Outcome<Option<(Name, Record)>> {
    let Some((_, locator)) = records::locator_of_expiry(index) else { return Ok(None) };
    let Some(value) = ctx.get(records::meta_of_locator(0, locator).record())? else { return Ok(None) };
    let record = Record::decode(&value)?;
    // A hash may stand there for a field of it.
    if record.head.expire_ms.is_none() {
        return Ok(None);
    }
    Ok(living(ctx, locator)?.map(|name| (name, record)))
}

fn first_keys(ctx: &Ctx<'_>, from: &KeyBuf, to: &KeyBuf, max: usize) -> Outcome<Vec<Bytes>> {
    let mut keys = Vec::new();
    ctx.scan(from, to, &mut |key, _| {
        keys.push(Bytes::copy_from_slice(key));
        if keys.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(keys)
}

/// A number between those of the first and the last key of a range.
fn random_place(ctx: &mut Ctx<'_>, start: &KeyBuf, end: &KeyBuf, number: impl Fn(&[u8]) -> u64) -> Outcome<u64> {
    let (mut first, mut last) = (None, None);
    let visit = |place: &mut Option<u64>, key: &[u8]| {
        *place = Some(number(key));
        ControlFlow::Break(())
    };
    ctx.scan(start, end, &mut |key, _| visit(&mut first, key))?;
    ctx.scan_reverse(start, end, &mut |key, _| visit(&mut last, key))?;
    let (first, last) = (first.unwrap_or(0), last.unwrap_or(0));
    Ok(first + ctx.rng.below(last.saturating_sub(first).saturating_add(1)))
}
