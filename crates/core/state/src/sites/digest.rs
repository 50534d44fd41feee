//! A digest of a shard's visible data, by which sites are compared.
//!
//! It is a wrapping sum of hashes, so it depends on neither order nor encoding, and a site's digest is the sum of its shards'.
//! Expired keys count until they are swept or lapse, so it does not depend on a clock. Memory is bounded by the largest value.

use super::progress::{Numbering, Progress, decode};
use super::records::{COLLECTIONS, NUMBERING_KEY};
use super::visible;
use crate::ctx::Ctx;
use crate::directory::Directory;
use crate::env::{Env, Layout};
use crate::export::each_record;
use crate::read::reader;
use crate::records::{Kind, Name, Record, Type, damaged, meta_of_locator, slots_range};
use crate::reply::{Outcome, Stop};
use crate::strings;
use command::SlotRange;
use std::ops::ControlFlow;
use stdx::Rng;
use storage::{EngineError, View};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The members that are read at a time.
const PAGE_MEMBERS: usize = 512;

/// The digest of the keys in `slots`. `None` unless the snapshot has these slots, and its feed ends at `last`.
///
/// # Errors
/// When the engine cannot read.
pub fn digest(snapshot: &dyn View, slots: SlotRange, last: u64) -> Result<Option<u64>, EngineError> {
    let numbering: Numbering = decode(snapshot.get(&NUMBERING_KEY)?)?.unwrap_or_default();
    let has_slots = Progress::read(snapshot)?.is_some_and(|progress| progress.membership.slots.covers(slots.into()));
    if numbering.last != last || !has_slots {
        return Ok(None);
    }
    let (directory, rng) = (Directory::new(), &mut Rng::new(0));
    directory.load(snapshot)?;
    let ctx = &mut reader(snapshot, &directory, Env::at(0, Layout::Colocated), rng);
    sum_keys(ctx, slots).map(Some).map_err(|stop| match stop {
        Stop::Engine(error) => error,
        Stop::Reply(_) => damaged("a site holds a key that cannot merge"),
    })
}

fn sum_keys(ctx: &mut Ctx<'_>, slots: SlotRange) -> Outcome<u64> {
    let mut sum = 0_u64;
    for db in ctx.databases()? {
        let range = slots_range(Kind::Meta, ctx.keyspace(db)?, slots);
        let _ = each_record(ctx, range, |key, value| {
            sum = sum.wrapping_add(hash_key(ctx, &meta_of_locator(db, &key[1..]), Record::decode(value)?)?);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(sum)
}

fn hash_key(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<u64> {
    let (kind, deadline) = (record.head.kind, record.head.expire_ms.unwrap_or(u64::MAX));
    let contents = if COLLECTIONS.contains(&kind) {
        sum_members(ctx, name, &record)?
    } else {
        xxh3_64(&strings::load(ctx, name, record)?)
    };
    let parts = [name.db().into(), xxh3_64(name.user()), kind as u64, deadline, contents];
    Ok(xxh3_64(parts.map(u64::to_be_bytes).as_flattened()))
}

fn sum_members(ctx: &Ctx<'_>, name: &Name, record: &Record) -> Outcome<u64> {
    let (mut sum, mut position) = (0_u64, Some(0));
    while let Some(from) = position {
        let (members, next) = visible::members(ctx, name, record, from, PAGE_MEMBERS)?;
        for (member, value) in members {
            let value: &[u8] = match record.head.kind {
                Type::Hash => &value,
                Type::Set => &[],
                // The scores 0 and -0 are equal, so a write of one may leave the other.
                _ if *value == (-0.0_f64).to_be_bytes() => &[0; 8],
                _ => &value,
            };
            sum = sum.wrapping_add(xxh3_64_with_seed(value, xxh3_64(&member)));
        }
        position = next;
    }
    Ok(sum)
}
