//! Writing a whole string, in the form that suits its length.

use super::PLAIN_BYTES_MAX;
use super::chunked::Chunked;
use super::detached::{self, Detached};
use super::spilled::spilled_head;
use super::value::Value;
use crate::ctx::Ctx;
use crate::env::Formats;
use crate::records::{Flags, Head, Name, Record, Type};
use crate::reply::Outcome;

/// Whether a string of this length is detached.
fn is_detached(ctx: &Ctx<'_>, len: usize) -> bool {
    (PLAIN_BYTES_MAX + 1..=detached::BYTES_MAX).contains(&len) && ctx.env.allows(Formats::DetachedStrings)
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
    if is_detached(ctx, value.len()) {
        let body = Detached::create(ctx, name, value)?.encode();
        return ctx.replace(name, old, spilled_head(head.expire_ms), &[&body]);
    }
    if value.len() <= detached::BYTES_MAX || !ctx.env.allows(Formats::LargeValues) {
        return ctx.replace(name, old, head, &[value]);
    }
    let head = spilled_head(head.expire_ms);
    let old_string = old.filter(|old| old.head.kind == Type::String).map(|old| Value::of(name, old.clone()));
    if let Some(Value::Chunked(mut string)) = old_string.transpose()?
        && string.is_reusable(value.len())
    {
        string.overwrite(ctx, value)?;
        ctx.journal.rewritten(name);
        return ctx.update(name, old, head, &[&string.encode()]);
    }
    let string = Chunked::holding(ctx, name, value)?;
    ctx.replace(name, old, head, &[&string.encode()])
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
