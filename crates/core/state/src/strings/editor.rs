//! Changing parts of a string: open, grow, write, commit.

use super::chunked::Chunked;
use super::{PLAIN_BYTES_MAX, Value, edited, max_len, open_string, spilled_head};
use crate::ctx::Ctx;
use crate::env::Formats;
use crate::notifications::Event;
use crate::records::{Name, Record};
use crate::reply::{Outcome, STRING_TOO_LONG, fail};
use std::ops::Range;

/// A string that is being changed. Its META record is written by `commit`.
pub(crate) struct Editor {
    name: Name,
    old: Option<Record>,
    body: Body,
    old_len: usize,
    /// Whether the old value has a fragment, which the new one does not use.
    is_detached: bool,
    changed: bool,
}

enum Body {
    Whole(Vec<u8>),
    Chunked(Chunked),
}

/// Whether an edited string of this length is stored in chunks.
fn is_chunked(ctx: &Ctx<'_>, len: usize) -> bool {
    len > PLAIN_BYTES_MAX && ctx.env.allows(Formats::LargeValues)
}

impl Editor {
    /// Opens the string under `user`, which is empty if the key is absent, and pads it with zeros to at least `len` bytes.
    pub(crate) fn open(ctx: &mut Ctx<'_>, user: &[u8], len: usize) -> Outcome<Editor> {
        let name = ctx.name(user)?;
        let old = open_string(ctx, &name)?;
        Editor::of(ctx, name, old, len)
    }

    /// As `open`, for a key that was already looked up. A large string becomes chunked when it grows or changes.
    pub(crate) fn of(ctx: &mut Ctx<'_>, name: Name, old: Option<Record>, len: usize) -> Outcome<Editor> {
        let value = old.clone().map(|old| Value::of(&name, old)).transpose()?.unwrap_or_default();
        let (old_len, is_detached) = (value.len(), matches!(value, Value::Detached(_)));
        if len > max_len(ctx.env).max(old_len) {
            return fail(STRING_TOO_LONG);
        }
        let len = len.max(old_len);
        let body = match value {
            Value::Chunked(chunked) => Body::Chunked(chunked.resized(len)),
            whole if len > old_len && is_chunked(ctx, len) => {
                let bytes = whole.into_bytes(ctx)?;
                Body::Chunked(Chunked::holding(ctx, &name, &bytes)?.resized(len))
            }
            whole => {
                let mut bytes = Vec::with_capacity(len);
                bytes.extend_from_slice(&whole.into_bytes(ctx)?);
                bytes.resize(len, 0);
                Body::Whole(bytes)
            }
        };
        Ok(Editor { name, old, body, old_len, is_detached, changed: len > old_len })
    }

    /// Writes `patch` at an offset, inside the string. That counts as a change even if the bytes were the same.
    pub(crate) fn write(&mut self, ctx: &mut Ctx<'_>, at: usize, patch: &[u8]) -> Outcome<()> {
        self.changed = true;
        match &mut self.body {
            Body::Whole(bytes) => bytes[at..][..patch.len()].copy_from_slice(patch),
            Body::Chunked(chunked) => chunked.write(ctx, at, patch, self.old_len)?,
        }
        Ok(())
    }

    /// Lets `change` edit a short range, clipped to the string's length.
    pub(crate) fn edit(
        &mut self,
        ctx: &mut Ctx<'_>,
        range: Range<usize>,
        change: impl FnOnce(&mut [u8]),
    ) -> Outcome<()> {
        let inside = |len: usize| range.start.min(len)..range.end.min(len);
        match &mut self.body {
            Body::Whole(bytes) => {
                let range = inside(bytes.len());
                let part = &mut bytes[range];
                let before = part.to_vec();
                change(part);
                self.changed |= *part != *before;
            }
            Body::Chunked(chunked) => self.changed |= chunked.edit(ctx, inside(chunked.len), change)?,
        }
        Ok(())
    }

    /// Writes the META record, and publishes `event` if the string changed.
    pub(crate) fn commit(self, ctx: &mut Ctx<'_>, event: Event) -> Outcome<()> {
        let Editor { name, old, body, is_detached, mut changed, .. } = self;
        let expire_ms = old.as_ref().and_then(|old| old.head.expire_ms);
        let (head, body) = match body {
            Body::Whole(bytes) => {
                changed |= old.is_none();
                if !changed {
                    return Ok(());
                }
                if is_chunked(ctx, bytes.len()) {
                    (spilled_head(expire_ms), Chunked::holding(ctx, &name, &bytes)?.encode())
                } else {
                    (edited(expire_ms), bytes)
                }
            }
            Body::Chunked(chunked) => (spilled_head(expire_ms), chunked.encode()),
        };
        if let Some(old) = old.as_ref().filter(|_| is_detached) {
            ctx.discard(&name, old)?;
        }
        if old.as_ref().is_none_or(|old| old.head != head || old.body != body) {
            ctx.update(&name, old.as_ref(), head, &[&body])?;
        } else if changed {
            ctx.touch(&name)?;
        }
        if changed { ctx.notify(event, &name) } else { Ok(()) }
    }
}
