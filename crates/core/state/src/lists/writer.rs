//! Changing a list: open, push, pop, replace, commit.

use super::body::Body;
use super::{INLINE_BYTES_MAX, LISTPACK_BYTES_MAX, LISTPACK_ELEMENT_BYTES, Side, Spilled};
use crate::ctx::{Ctx, EFFECT_BYTES, EFFECTS_LIMIT_BYTES, owned};
use crate::notifications::Event;
use crate::open_key::OpenKey;
use crate::packed;
use crate::records::{Flags, Type};
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, fail};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// A list that is being changed. Its META record is written by `commit`.
pub(super) struct Writer {
    key: OpenKey,
    pub(super) body: Body,
    /// Bytes of all elements.
    bytes: u64,
    changed: bool,
    /// Whether the list was rebuilt, which makes the old sub-records garbage.
    rebuilt: bool,
}

impl Writer {
    /// The list under `user`, empty when the key is absent.
    pub(super) fn open(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Writer> {
        let key = OpenKey::open(ctx, user, Type::List)?;
        let body = Body::of(&key.name, key.old.as_ref())?;
        let bytes = match &body {
            Body::Inline(items) => items.iter().map(|e| e.len() as u64).sum(),
            Body::Spilled(s) => s.bytes,
        };
        Ok(Writer { key, body, bytes, changed: false, rebuilt: false })
    }

    /// An empty list that will replace the value and expiry of `user`.
    pub(super) fn replacing(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Writer> {
        let key = OpenKey::replacing(ctx, user)?;
        let body = Body::of(&key.name, None)?;
        Ok(Writer { key, body, bytes: 0, changed: true, rebuilt: true })
    }

    pub(super) fn exists(&self) -> bool {
        self.key.old.is_some()
    }

    pub(super) fn len(&self) -> u64 {
        self.body.len()
    }

    /// Bytes of all elements.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn push(&mut self, ctx: &mut Ctx<'_>, side: Side, element: &Bytes) -> Outcome<()> {
        self.changed = true;
        self.bytes += element.len() as u64;
        match (&mut self.body, side) {
            (Body::Inline(items), Side::Left) => items.push_front(element.clone()),
            (Body::Inline(items), Side::Right) => items.push_back(element.clone()),
            (Body::Spilled(s), _) => s.push(ctx, side, element.clone())?,
        }
        self.spill_if_large(ctx)
    }

    /// Takes the element at an end; `None` when the list is empty.
    pub(super) fn pop(&mut self, ctx: &mut Ctx<'_>, side: Side) -> Outcome<Option<Bytes>> {
        if self.len() == 0 {
            return Ok(None);
        }
        let (at, rest) = match side {
            Side::Left => (0, 1..self.len()),
            Side::Right => (self.len() - 1, 0..self.len() - 1),
        };
        let element = self.body.get(ctx, at)?;
        self.trim(ctx, rest, element.len() as u64)?;
        Ok(Some(element))
    }

    /// Replaces the element at a position inside the list.
    pub(super) fn set(&mut self, ctx: &mut Ctx<'_>, at: u64, element: &Bytes) -> Outcome<()> {
        let old = self.body.get(ctx, at)?;
        self.changed = true;
        self.bytes = self.bytes - old.len() as u64 + element.len() as u64;
        match &mut self.body {
            Body::Inline(items) => items[at as usize] = element.clone(),
            Body::Spilled(s) => ctx.staging()?.put(owned(&s.key(s.runs.index(at)?)), element.clone()),
        }
        self.spill_if_large(ctx)
    }

    /// Keeps only the elements in `keep`; the others total `dropped` bytes. Either deletes each dropped element or
    /// rebuilds the list from the kept ones, whichever logs less.
    pub(super) fn trim(&mut self, ctx: &mut Ctx<'_>, keep: Range<u64>, dropped: u64) -> Outcome<()> {
        let (len, kept) = (self.len(), keep.end.saturating_sub(keep.start));
        if kept == len {
            return Ok(());
        }
        let Body::Spilled(s) = &mut self.body else {
            return self.retain_inline(|at| keep.contains(&at));
        };
        if kept > 0 {
            let deletions = (len - kept).saturating_mul(EFFECT_BYTES);
            let rebuilding = kept.saturating_mul(EFFECT_BYTES).saturating_add(self.bytes.saturating_sub(dropped));
            if deletions.min(rebuilding) > EFFECTS_LIMIT_BYTES as u64 {
                return fail(EFFECTS_TOO_LARGE);
            }
            if rebuilding < deletions {
                let elements = self.body.elements(ctx, keep, false)?;
                return self.rebuild(ctx, elements);
            }
            let (left, right) = (s.runs.slice(0..keep.start), s.runs.slice(keep.end..len));
            s.delete(ctx, left.iter().chain(right.iter()).flatten())?;
        }
        // An emptied list's key is deleted, and its sub-records become garbage.
        s.runs = s.runs.slice(keep);
        self.bytes -= dropped.min(self.bytes);
        self.changed = true;
        Ok(())
    }

    /// Inserts an element before position `at`, which may be the end.
    pub(super) fn insert(&mut self, ctx: &mut Ctx<'_>, at: u64, element: &Bytes) -> Outcome<()> {
        match &mut self.body {
            Body::Inline(items) => items.insert(at as usize, element.clone()),
            Body::Spilled(s) => s.insert(ctx, at, element)?,
        }
        self.bytes += element.len() as u64;
        self.changed = true;
        self.spill_if_large(ctx)
    }

    /// Removes the elements at some positions, ascending; each has `size` bytes.
    pub(super) fn remove(&mut self, ctx: &mut Ctx<'_>, positions: &[u64], size: u64) -> Outcome<()> {
        debug_assert!(positions.is_sorted_by(|a, b| a < b), "the positions to remove strictly ascend");
        if positions.is_empty() {
            return Ok(());
        }
        let Body::Spilled(s) = &mut self.body else {
            return self.retain_inline(|at| positions.binary_search(&at).is_err());
        };
        s.remove(ctx, positions)?;
        self.bytes -= (positions.len() as u64 * size).min(self.bytes);
        self.changed = true;
        Ok(())
    }

    fn retain_inline(&mut self, stays: impl Fn(u64) -> bool) -> Outcome<()> {
        if let Body::Inline(items) = &mut self.body {
            let mut at = 0..;
            items.retain(|_| at.next().is_some_and(&stays));
            self.bytes = items.iter().map(|e| e.len() as u64).sum();
            self.changed = true;
        }
        Ok(())
    }

    /// Makes a new list of `elements`; the sub-records of the old one become garbage.
    fn rebuild(&mut self, ctx: &mut Ctx<'_>, elements: Vec<Bytes>) -> Outcome<()> {
        self.bytes = elements.iter().map(|e| e.len() as u64).sum();
        self.body = Body::Inline(VecDeque::from(elements));
        (self.changed, self.rebuilt) = (true, true);
        self.spill_if_large(ctx)
    }

    /// Moves the elements into sub-records once they exceed `INLINE_BYTES_MAX`.
    fn spill_if_large(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let Body::Inline(items) = &mut self.body else { return Ok(()) };
        if items.iter().map(packed::cost).sum::<usize>() <= INLINE_BYTES_MAX {
            return Ok(());
        }
        let home = self.key.new_home(ctx)?;
        let mut spilled = Spilled::new(&self.key.name, home);
        for element in std::mem::take(items) {
            spilled.push(ctx, Side::Right, element)?;
        }
        self.body = Body::Spilled(spilled);
        Ok(())
    }

    /// Whether OBJECT ENCODING says `quicklist`. As in Redis, a shrinking list reverts at half the threshold.
    fn grew(&self) -> bool {
        let size = self.bytes.saturating_add(self.len().saturating_mul(LISTPACK_ELEMENT_BYTES));
        size > if self.key.grew() { LISTPACK_BYTES_MAX / 2 } else { LISTPACK_BYTES_MAX }
    }

    /// Writes the META record, or deletes the key if the list is empty, and publishes `event`.
    pub(super) fn commit(mut self, ctx: &mut Ctx<'_>, event: Event) -> Outcome<()> {
        if !self.changed {
            return Ok(());
        }
        if self.len() > 0 {
            self.write(ctx)?;
            return ctx.notify(event, &self.key.name);
        }
        self.key.delete(ctx, event)
    }

    fn write(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let mut flags = if self.grew() { Flags::GREW } else { Flags::NONE };
        let body = match &mut self.body {
            Body::Inline(items) => packed::encode(items.iter()),
            Body::Spilled(s) => {
                flags = flags.with(Flags::SPILLED);
                s.bytes = self.bytes;
                s.encode()
            }
        };
        let head = self.key.head(Type::List, flags);
        if self.rebuilt {
            return ctx.replace(&self.key.name, self.key.old.as_ref(), head, &[&body]);
        }
        self.key.write(ctx, head, &body)
    }
}

/// Stores `elements` under `user`, replacing any value. Returns their number.
pub(crate) fn store(ctx: &mut Ctx<'_>, user: &[u8], elements: Vec<Bytes>, event: Event) -> Outcome<i64> {
    let bytes: usize = elements.iter().map(|e| e.len() + EFFECT_BYTES as usize).sum();
    if bytes > EFFECTS_LIMIT_BYTES {
        return fail(EFFECTS_TOO_LARGE);
    }
    let count = elements.len();
    let mut list = Writer::replacing(ctx, user)?;
    list.rebuild(ctx, elements)?;
    list.commit(ctx, event)?;
    Ok(count as i64)
}
