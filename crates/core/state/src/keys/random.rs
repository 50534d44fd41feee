//! RANDOMKEY.

use crate::ctx::Ctx;
use crate::records::{self, Record};
use crate::reply::{Outcome, Stop};
use crate::sampler::{Population, scan_around};
use bytes::Bytes;
use command::{Command, Reply, SLOT_COUNT};
use std::ops::ControlFlow;
use stdx::Rng;

/// Live keys in a row among which one is chosen.
const CANDIDATES: u64 = 32;
/// In a database with more keys than this, each cursor yields several keys, so few candidates give uniform draws.
const LARGE_KEYS: u64 = 4096;
const LARGE_CANDIDATES: u64 = 4;
/// After this many keys, expired ones included, one candidate is enough.
const EXAMINED_MAX: usize = 4096;

pub(super) fn randomkey(ctx: &mut Ctx<'_>, _: &Command) -> Outcome {
    random_key(ctx, ctx.env.db)
}

pub(crate) fn random_key(ctx: &mut Ctx<'_>, db: u16) -> Outcome {
    let (keyspace, size) = (ctx.keyspace(db)?, ctx.size_hint(db)?);
    let (mut rng, mut sampler_rng) = (Rng::new(ctx.rng.next_u64()), Rng::new(ctx.rng.next_u64()));
    let anywhere = records::meta_range(keyspace, rng.below(u64::from(SLOT_COUNT) << 32)).0;
    let population = Population { range: ctx.keys_from(keyspace, 0)?, size, includes: &|_| true };
    let (mut live, mut examined, mut chosen, mut bad) = (0, 0, None, None);
    let mut samplers = ctx.accesses().samplers();
    let cursor = samplers.entry(db).or_default().draw(ctx, &population, &mut sampler_rng)?;
    let cursor = cursor.filter(|cursor| cursor.is_even);
    let candidates = if cursor.is_some() && size > LARGE_KEYS { LARGE_CANDIDATES } else { CANDIDATES };
    let visit = |key: &[u8], value: &Bytes| {
        examined += 1;
        match Record::decode(value) {
            Ok(record) if ctx.is_gone(&record) => {}
            Ok(_) => {
                live += 1;
                if rng.below(live) == 0 {
                    chosen = Some(Reply::bulk(records::user_key_of_meta(key)));
                }
            }
            Err(error) => bad = Some(error),
        }
        let is_enough = live >= candidates || (examined >= EXAMINED_MAX && live > 0) || bad.is_some();
        if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    match cursor {
        Some(cursor) => cursor.advance(ctx, visit)?,
        None => scan_around(ctx, &population.range, &anywhere, visit)?,
    }
    bad.map_or(Ok(chosen.unwrap_or(Reply::Null)), |error| Err(Stop::Engine(error)))
}
