//! Writing a whole string, in the form that suits its length.

use super::chunked::Chunked;
use super::detached::{self, Detached};
use super::spilled::spilled_head;
use super::value::Value;
use crate::ctx::Ctx;
use crate::env::Formats;
use crate::records::{Flags, Head, Name, Record, Type};
use crate::reply::Outcome;
use crate::subjects;

/// A longer string leaves the META record, which every change of its expiry logs again.
const PLAIN_BYTES_MAX: usize = 6 * 1024;

/// Whether a string of this length is detached. A site's cells need the plain record of an expired string.
fn is_detached(ctx: &Ctx<'_>, len: usize) -> bool {
    (PLAIN_BYTES_MAX + 1..=detached::BYTES_MAX).contains(&len)
        && ctx.env.allows(Formats::DetachedStrings)
        && ctx.journal.is_off()
}

/// Whether a new value may take the home of the old one. A backup that has shredded one value of a home restores no later one, and a
/// transaction's run does not know the subjects of other shards.
fn may_reuse_home(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    Ok(ctx.speculation.is_none() && !subjects::are_in_use(ctx)?)
}

/// Writes a whole string, replacing `old` of any type.
#[inline(always)]
pub(crate) fn put(ctx: &mut Ctx<'_>, name: &Name, old: Option<&Record>, head: Head, value: &[u8]) -> Outcome<()> {
    if value.len() <= PLAIN_BYTES_MAX {
        return ctx.replace(name, old, head, &[value]);
    }
    put_large(ctx, name, old, head, value)
}

fn put_large(ctx: &mut Ctx<'_>, name: &Name, old: Option<&Record>, head: Head, value: &[u8]) -> Outcome<()> {
    let is_chunked = value.len() > detached::BYTES_MAX && ctx.env.allows(Formats::LargeValues);
    if !is_chunked && !is_detached(ctx, value.len()) {
        return ctx.replace(name, old, head, &[value]);
    }
    let head = spilled_head(head.expire_ms);
    let old_string = old.filter(|old| old.head.kind == Type::String).map(|old| Value::of(name, old.clone()));
    match old_string.transpose()? {
        Some(Value::Detached(string)) if !is_chunked && may_reuse_home(ctx)? => {
            let body = string.overwrite(ctx, value)?.encode();
            ctx.update(name, old, head, &[&body])
        }
        Some(Value::Chunked(mut string)) if is_chunked && string.is_reusable(value.len()) => {
            string.overwrite(ctx, value)?;
            ctx.journal.rewritten(name);
            ctx.update(name, old, head, &[&string.encode()])
        }
        _ if is_chunked => {
            let mut string = Chunked::create(ctx, name)?;
            string.overwrite(ctx, value)?;
            ctx.replace(name, old, head, &[&string.encode()])
        }
        _ => {
            let body = Detached::create(ctx, name, value)?.encode();
            ctx.replace(name, old, head, &[&body])
        }
    }
}

/// As `put`, for a `value` that may differ from the key's `old_value` in only a few bytes. A detached string logs only those.
pub(crate) fn put_changed(
    ctx: &mut Ctx<'_>,
    name: &Name,
    old: Option<&Record>,
    head: Head,
    (old_value, value): (&[u8], &[u8]),
) -> Outcome<()> {
    let string = old.filter(|_| ctx.journal.is_off()).map(|old| Detached::decode(name, old)).transpose()?.flatten();
    match string.and_then(|string| string.patched(old_value, value)) {
        Some(string) => ctx.update(name, old, spilled_head(head.expire_ms), &[&string.encode()]),
        None => put(ctx, name, old, head, value),
    }
}

/// Writes a key of any type again with another head. A large plain string, as earlier releases wrote it, is detached on the way.
pub(crate) fn put_head(ctx: &mut Ctx<'_>, name: &Name, old: &Record, head: Head) -> Outcome<()> {
    if head.kind != Type::String || head.flags.has(Flags::SPILLED) || !is_detached(ctx, old.body.len()) {
        return ctx.update(name, Some(old), head, &[&old.body]);
    }
    let body = Detached::create(ctx, name, &old.body)?.encode();
    ctx.update(name, Some(old), Head { cap: head.cap, ..spilled_head(head.expire_ms) }, &[&body])
}
